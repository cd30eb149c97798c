//! A repeated request gets its first response.

use std::{cell::RefCell, rc::Rc};

use actinic::{entity::call_id, prelude::*, web::Requests};
use actix_web::{
    error::{ErrorBadGateway, ErrorInternalServerError},
    test::{self, TestRequest},
    web::{post, Path},
    App, HttpRequest, HttpResponse,
};
use serde::{Deserialize, Serialize};

use crate::{
    attempts::{cents_when_quiet, stderr_of, Pouch},
    modes::both,
};

fn user_of(request: &HttpRequest) -> String {
    request.headers().get("x-user").map_or("", |user| user.to_str().unwrap()).to_owned()
}

fn of_user(user: &str, path: &str, key: &str) -> TestRequest {
    TestRequest::post().uri(path).insert_header(("idempotency-key", key)).insert_header(("x-user", user))
}

/// Sends the requests one after the other. Returns the status and the body of each, and a star for a stored response.
fn responses<H, A>(requests: Requests, handler: H, sent: impl IntoIterator<Item = TestRequest>) -> Vec<String>
where
    H: actix_web::Handler<A, Output: actix_web::Responder + 'static>,
    A: actix_web::FromRequest + 'static,
{
    actix_web::rt::System::new().block_on(async {
        let app = App::new().wrap(requests).route("/{way}", post().to(handler));
        let app = test::init_service(app).await;
        let mut shown = Vec::new();
        for request in sent {
            let response = test::call_service(&app, request.to_request()).await;
            let mark = if response.headers().contains_key("idempotent-replayed") { "*" } else { "" };
            let status = response.status().as_u16();
            shown.push(format!("{mark}{status} {}", String::from_utf8_lossy(&test::read_body(response).await)));
        }
        shown
    })
}

fn per_user(rt: &Runtime) -> Requests {
    Requests::new(rt).keys_per_user(user_of)
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Disburser {}

#[remote]
impl Disburser {
    fn new(_key: u8) -> Self {
        Self {}
    }

    /// Gives its id as an error.
    fn pay(&mut self, _person: String) -> Result<(), String> {
        Err(call_id().unwrap())
    }

    fn connect(&mut self) -> anyhow::Result<()> {
        anyhow::bail!("db.internal is down")
    }
}

both! {
    // Guarantee: A repeated request gets its first response.
    // Also tested by `an_interrupted_request_sees_the_same_ids_times_and_reads`.
    fn a_refund_is_the_answer_to_each_repetition(rt: Runtime) {
        let runs = Rc::new(RefCell::new(0));
        let buy = move || {
            let is_provider_down = runs.replace_with(|runs| *runs + 1) == 0;
            async move {
                Pouch::of(1).add(-5).await?;
                if is_provider_down {
                    Pouch::of(1).add(5).await?;
                    return Err(ErrorBadGateway("refunded"));
                }
                Ok("ticket")
            }
        };
        let sent = [("ada", "a"), ("ada", "a"), ("bob", "a"), ("bob", "a")].map(|(user, key)| of_user(user, "/buy", key));
        let other_body = of_user("ada", "/buy", "a").set_payload("two tickets");
        let shown = responses(per_user(&rt), buy, sent.into_iter().chain([other_body]));
        assert_eq!(shown[..4], ["502 refunded", "*502 refunded", "200 ticket", "*200 ticket"]);
        assert!(shown[4].starts_with("422"), "{shown:?}");
        assert_eq!(cents_when_quiet(&rt, 1), -5);
    }

    fn an_interrupted_request_sees_the_same_ids_times_and_reads(rt: Runtime) {
        let seen = Rc::new(RefCell::new(Vec::new()));
        let all = seen.clone();
        let order = move || {
            let seen = seen.clone();
            async move {
                let read = Pouch::of(1).copies(1).await.unwrap();
                Pouch::of(1).add(7).await.unwrap();
                seen.borrow_mut().push((read, actinic::new_id(), actinic::new_id(), actinic::now()));
                match seen.borrow().len() {
                    1 => HttpResponse::ServiceUnavailable().insert_header(("retry-after", "1")).finish(),
                    _ => HttpResponse::Created().finish(),
                }
            }
        };
        let sent = [("a", "old"), ("a", "renewed"), ("a", "renewed"), ("b", "renewed")];
        let sent = sent.map(|(key, token)| of_user("ada", "/order", key).insert_header(("authorization", token)));
        assert_eq!(responses(per_user(&rt), order, sent), ["503 ", "201 ", "*201 ", "201 "]);
        let all = all.take();
        assert!(all[0] == all[1] && all[0].1 != all[0].2 && all[0].1 != all[2].1, "{all:?}");
        assert_eq!(cents_when_quiet(&rt, 1), 14);
    }

    fn calls_with_other_arguments_have_other_ids(rt: Runtime) {
        let pay = async || {
            let mut ids = Vec::new();
            for person in ["ada", "ada", "bob"] {
                let error = Disburser::of(0_u8).pay(person).await.unwrap_err().to_string();
                ids.push(error[error.len() - 32..].to_owned());
            }
            format!("{} {}", ids[0] == ids[1], ids[0] == ids[2])
        };
        assert_eq!(responses(per_user(&rt), pay, [of_user("ada", "/pay", "a")]), ["200 true false"]);
    }
}

#[test]
fn an_undone_error_is_hidden_and_not_stored() {
    let rt = crate::embedded();
    let connect = || actinic::web::json(Disburser::of(0_u8).connect());
    let shown = responses(per_user(&rt), connect, [(); 2].map(|()| of_user("ada", "/connect", "a")));
    assert_eq!(shown, [r#"500 {"error":"internal error"}"#; 2]);
}

// Guarantee: An idempotency key never gets the answer of another caller.
#[test]
fn a_key_without_a_user_belongs_to_its_headers() {
    let rt = crate::embedded();
    let from = |user, host: &str| {
        of_user(user, "/add", "a")
            .insert_header(("host", host))
            .insert_header(("x-request-id", host))
            .insert_header(("user-agent", host))
    };
    let sent =
        [from("ada", "shop:8081"), from("ada", "shop:8082"), from("bob", "shop:8081"), from("ada", "other:8081")];
    let shown = responses(Requests::new(&rt), || actinic::web::json(Pouch::of(1).add(1)), sent);
    assert_eq!(shown[..2], ["200 1", "*200 1"]);
    assert!(shown[2..].iter().all(|shown| shown.starts_with("422") && shown.contains("another user")), "{shown:?}");
    assert_eq!(cents_when_quiet(&rt, 1), 1);
}

#[actix_web::test]
async fn a_repetition_waits_for_the_first_request() {
    let rt = crate::embedded();
    let runs = Rc::new(RefCell::new(0));
    let slow = move || {
        let run = runs.replace_with(|runs| *runs + 1);
        async move {
            // Longer than the lease of a turn.
            tokio::time::sleep(Duration::from_secs(4)).await;
            format!("run {run}")
        }
    };
    let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", post().to(slow))).await;
    let send = || test::call_and_read_body(&app, of_user("ada", "/", "a").to_request());
    assert_eq!(<[_; 2]>::from(futures::join!(send(), send())), ["run 0"; 2]);
}

#[test]
fn an_error_after_an_unanswered_call_is_not_stored() {
    let rt = crate::embedded();
    let gate = tempfile::tempdir().unwrap();
    let opened = gate.path().join("open");
    let hasty = move || {
        let opened = opened.clone();
        async move {
            let patience = if opened.exists() { crate::processes::PATIENCE } else { Duration::from_millis(10) };
            let added = tokio::time::timeout(patience, Pouch::of(1).add_after(3, opened.clone())).await;
            std::fs::write(opened, "").unwrap();
            added.map(|cents| cents.unwrap().to_string()).map_err(|_| ErrorInternalServerError("late"))
        }
    };
    let shown = responses(per_user(&rt), hasty, [(); 3].map(|()| of_user("ada", "/add", "a")));
    assert_eq!(shown, ["500 late", "200 3", "*200 3"]);
}

#[test]
fn what_a_repetition_repeats_is_reported() {
    let Some(printed) = stderr_of("first_responses::what_a_repetition_repeats_is_reported") else {
        let rt = crate::embedded();
        let sized = async |bytes: Path<usize>| "x".repeat(*bytes);
        let sent = ["/60000", "/60000", "/70000", "/70000"].map(|path| of_user("ada", path, "a"));
        let are_stored: Vec<_> =
            responses(per_user(&rt), sized, sent).iter().map(|shown| shown.starts_with('*')).collect();
        assert_eq!(are_stored, [false, true, false, false]);
        return;
    };
    assert!(printed.contains("a response of the route `/{way}` is a stream or exceeds"), "{printed}");
}

type Outcome<E> = Result<u32, E>;

#[derive(Clone, Serialize, Deserialize)]
enum Outage {
    Database(String),
}

#[remote]
fn sells_out() -> Outcome<String> {
    Err("sold out".to_owned())
}

#[remote]
fn loses_database() -> Outcome<Outage> {
    Err(Outage::Database("postgres://shop:secret@db".to_owned()))
}

#[test]
fn the_error_of_an_alias_is_no_success_and_does_not_leak() {
    let rt = crate::embedded();
    let sent = || [TestRequest::post().uri("/buy")];
    let sold_out = responses(Requests::new(&rt), || actinic::web::json(sells_out.remote()), sent());
    let broken = responses(Requests::new(&rt), || actinic::web::json(loses_database.remote()), sent());
    assert_eq!([sold_out, broken].concat(), [r#"422 {"error":"sold out"}"#, r#"500 {"error":"internal error"}"#]);
}
