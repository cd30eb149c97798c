//! A repeated HTTP request takes the way of the first one, also after a failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::SystemTime,
};

use actinic::{
    entity::call_id,
    prelude::*,
    web::{Of, Requests},
};
use actix_web::{
    dev::ServiceResponse,
    rt::System,
    test::{self, TestRequest},
    web::{post, scope, Json, Path, PayloadConfig},
    App, HttpRequest,
};
use serde::{Deserialize, Serialize};

use crate::{
    append,
    attempts::{cents_when_quiet, Pouch, PouchHandle},
    lines,
    modes::both,
};

/// Each method fails until its log has more than `refusals` lines.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Seller {
    orders: i64,
}

#[remote]
impl Seller {
    fn new(_key: u32) -> Self {
        Self { orders: 0 }
    }

    async fn order(&mut self, log: PathBuf, refusals: usize) -> Result<i64, String> {
        self.orders += 1;
        self.quote(log, refusals)
    }

    fn order_many(&mut self, count: usize) -> Vec<i64> {
        self.orders += 1;
        vec![self.orders; count]
    }

    fn quote(&self, log: PathBuf, refusals: usize) -> Result<i64, String> {
        append(&log, &call_id().unwrap());
        (lines(&log).len() > refusals).then_some(self.orders).ok_or("sold out".to_owned())
    }
}

#[remote]
fn five() -> i64 {
    5
}

fn keyed(path: &str, key: &str, log: &std::path::Path) -> TestRequest {
    TestRequest::post().uri(path).insert_header(("idempotency-key", key)).set_json(log)
}

async fn shown(response: ServiceResponse) -> String {
    format!("{} {}", response.status().as_u16(), String::from_utf8_lossy(&test::read_body(response).await))
}

const SOLD_OUT: &str = r#"422 {"error":"sold out"}"#;

both! {
    fn a_failure_that_was_refunded_stays(rt: Runtime) {
        let buy = async |way: Path<String>, log: Json<PathBuf>| {
            let (pouch, seller) = (Pouch::of(1), Seller::of(1));
            pouch.add(-5).await?;
            let ordered = if *way == "read" { seller.quote(log.0, 1) } else { seller.order(log.0, 1) }.await;
            match &**way {
                _ if ordered.is_ok() => {}
                "message" => pouch.tell().add_at(5, SystemTime::now()).await?,
                "reference" => assert_eq!(futures::join!(pouch.add(five.remote()), pouch.copies(1)), (Ok(0), Ok(vec![0]))),
                "none" => {}
                _ => assert_eq!(pouch.add(5).await?, 0),
            }
            ordered.map(Json)
        };
        let logs = tempfile::tempdir().unwrap();
        let system = System::new();
        let app = App::new().wrap(Requests::new(&rt)).route("/{way}", post().to(buy));
        let app = system.block_on(test::init_service(app));
        let send = |way: &str, key| {
            let request = keyed(&format!("/{way}"), key, &logs.path().join(way)).to_request();
            system.block_on(async { shown(test::call_service(&app, request).await).await })
        };
        for way in ["call", "message", "read", "reference"] {
            assert_eq!([(); 3].map(|()| send(way, "a")), [SOLD_OUT; 3], "{way}");
            assert_eq!((cents_when_quiet(&rt, 1), lines(&logs.path().join(way)).len()), (0, 1), "{way}");
        }
        assert_eq!([(); 3].map(|()| send("none", "a")), [SOLD_OUT, "200 1", "200 1"]);
        assert_eq!((send("call", "b"), cents_when_quiet(&rt, 1)), ("200 2".to_owned(), -10));
    }

    fn a_retry_after_another_change_keeps_its_call_id(rt: Runtime) {
        let insist = async |log: Json<PathBuf>, failures: Of<PouchHandle>| loop {
            match Seller::of(1).order(log.clone(), 2).await {
                Ok(orders) => break failures.add(0).await.map(|failures| Json((orders, failures))),
                Err(_) => failures.add(1).await?,
            };
        };
        let log = tempfile::NamedTempFile::new().unwrap();
        System::new().block_on(async {
            let app = App::new().wrap(Requests::new(&rt)).route("/{key}", post().to(insist));
            let app = test::init_service(app).await;
            for _ in 0..2 {
                let response = test::call_service(&app, keyed("/1", "a", log.path()).to_request()).await;
                assert_eq!(shown(response).await, "200 [1,2]");
            }
        });
        let ids = lines(log.path());
        assert_eq!(ids, [(); 3].map(|()| ids[0].clone()));
    }

    fn a_key_with_another_body_changes_no_entity(rt: Runtime) {
        let transfer = async |accounts: Json<BTreeMap<String, u32>>| {
            Pouch::of(accounts["from"]).add(-5).await?;
            Pouch::of(accounts["to"]).add(5).await.map(Json)
        };
        let length = async |body: String| Pouch::of(9).add(body.len() as i64).await.map(Json);
        System::new().block_on(async {
            let app = App::new().wrap(Requests::new(&rt)).app_data(PayloadConfig::new(4 << 20));
            let app = test::init_service(app.route("/", post().to(transfer)).route("/length", post().to(length))).await;
            let send = async |path: &str, key: &str, kind: &str, body: &str| {
                let request = TestRequest::post().uri(path).insert_header(("idempotency-key", key));
                let request = request.insert_header(("content-type", kind)).set_payload(body.to_owned());
                shown(test::call_service(&app, request.to_request()).await).await
            };
            let json = async |path, key, body| send(path, key, "application/json", body).await;
            assert_eq!(json("/", "a", r#"{"from":1,"to":2}"#).await, "200 5");
            assert_eq!(json("/", "a", r#"{"to": 2, "from": 1}"#).await, "200 5");
            for (path, body) in [("/", r#"{"from":1,"to":3}"#), ("/", r#"{"from":3,"to":2}"#), ("/?b", r#"{"from":1,"to":2}"#)] {
                assert!(json(path, "a", body).await.starts_with(r#"422 {"error":"this idempotency key was used"#), "{body}");
            }
            let (one, other) = futures::join!(json("/", "b", r#"{"from":4,"to":5}"#), json("/", "b", r#"{"from":4,"to":6}"#));
            assert_eq!(BTreeSet::from([&one[..3], &other[..3]]), ["200", "422"].into());
            for boundary in ["x1", "y2"] {
                let kind = format!("multipart/form-data; boundary={boundary}");
                assert_eq!(send("/length", "c", &kind, &format!("--{boundary}\r\n")).await, "200 6");
            }
            assert_eq!(send("/length", "d", "text/plain", "").await, "200 6");
            assert_eq!(send("/length", "e", "text/plain", &"x".repeat(3_000_000)).await, "200 3000006");
        });
        assert_eq!([1, 2, 3, 4].map(|key| cents_when_quiet(&rt, key)), [-5, 5, 0, -5]);
    }

    fn a_twin_request_gets_the_refund_of_the_first_one(rt: Runtime) {
        let buy = async |log: Json<PathBuf>| {
            Pouch::of(1).add(-5).await?;
            let ordered = Seller::of(1).order(log.clone(), 1).await;
            if ordered.is_err() {
                Pouch::of(1).add(5).await?;
            }
            ordered.map(Json)
        };
        let log = tempfile::NamedTempFile::new().unwrap();
        System::new().block_on(async {
            let app = test::init_service(App::new().wrap(Requests::new(&rt)).route("/", post().to(buy))).await;
            let send = async || shown(test::call_service(&app, keyed("/", "a", log.path()).to_request()).await).await;
            assert_eq!(<[_; 2]>::from(futures::join!(send(), send())), [SOLD_OUT; 2]);
        });
        assert_eq!((cents_when_quiet(&rt, 1), lines(log.path()).len()), (0, 1));
    }
}

#[actix_web::test]
async fn each_user_can_have_own_keys() {
    let rt = crate::embedded();
    let user = |request: &HttpRequest| request.headers().get("x-user").unwrap().to_str().unwrap().to_owned();
    let app = App::new().wrap(Requests::new(&rt).keys_per_user(user)).service(
        scope("")
            .wrap(Requests::new(&rt))
            .route("/", post().to(async || Pouch::of(1).add(1).await.map(Json)))
            .route("/{key}", post().to(async |pouch: Of<PouchHandle>| pouch.add(1).await.map(Json))),
    );
    let app = test::init_service(app).await;
    for path in ["/", "/2"] {
        for (user, expected) in [("a", 1), ("b", 2), ("a", 1), ("b", 2)] {
            let request = TestRequest::post().uri(path).insert_header(("idempotency-key", "1"));
            let request = request.insert_header(("x-user", user)).to_request();
            assert_eq!(test::call_and_read_body_json::<_, _, i64>(&app, request).await, expected, "{path} {user}");
        }
    }
}

#[test]
fn a_repetition_gets_a_large_answer_from_a_database() {
    let folder = tempfile::tempdir().unwrap();
    let _rt = crate::in_folder(folder.path());
    let order = |key, count| Seller::of(1).idempotent(key).order_many(count).get();
    assert_eq!([(); 2].map(|()| order("a", 100_000) == Ok(vec![1; 100_000])), [true; 2]);
    assert_eq!(order("b", 5_000_000).unwrap()[0], 2);
    assert!(order("b", 5_000_000).unwrap_err().to_string().contains("too large to be stored"));
}
