//! Parts of the API of 61661cfb that neither its examples nor the listing of a10b2ba6 have.

use std::panic::catch_unwind;

use actinic::{
    __private::actix::Message,
    message::{RegisteredMessage, RemoteMessage},
    supervision::DeadLetterReason::{DroppedAtRestart, DroppedAtShutdown, DroppedByCaller, Expired},
    util::QueueError,
    AskError, TaskError,
};

#[derive(serde::Serialize, serde::Deserialize)]
struct Ping(u8);

impl Message for Ping {
    type Result = ();
}

const _: fn(&RegisteredMessage) -> [&str; 2] = |registered| [(registered.actor)(), (registered.message)()];
const _: fn((TaskError, AskError, QueueError)) -> bool = |errors| catch_unwind(move || drop(errors)).is_ok();

#[test]
fn messages_and_reasons_of_the_first_release_are_encoded() {
    fn encoded<M: RemoteMessage>(message: &M) -> String {
        serde_json::to_string(message).unwrap()
    }
    assert_eq!(encoded(&Ping(7)), "7");
    let reasons = serde_json::to_string(&[DroppedAtRestart, DroppedAtShutdown, DroppedByCaller, Expired]).unwrap();
    assert_eq!(reasons, r#"["DroppedAtRestart","DroppedAtShutdown","DroppedByCaller","Expired"]"#);
}
