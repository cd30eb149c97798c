//! An actor of a `SyncArbiter`.

use actinic::__private::actix::{Actor, SyncContext, Handler, Message};

struct Stock;

impl Actor for Stock {
    type Context = SyncContext<Self>;
}

struct Take;

impl Message for Take {
    type Result = ();
}

#[actinic::remote_message]
impl Handler<Take> for Stock {
    type Result = ();

    fn handle(&mut self, _: Take, _: &mut SyncContext<Self>) {}
}

fn main() {}
