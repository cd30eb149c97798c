//! A durable class with a table in SQL, a reminder that follows a calendar, and a web request with an idempotency key.

use std::time::{SystemTime, UNIX_EPOCH};

use actinic::{
    entity::{Schedule, Table},
    prelude::*,
    web::Requests,
};
use actix_web::{
    rt::System,
    test::{self, TestRequest},
    web::{self, Json},
    App,
};
use serde::{Deserialize, Serialize};

#[remote(durable, table = table())]
#[derive(Serialize, Deserialize)]
pub(crate) struct Member {
    name: String,
    cents: i64,
    paid: Option<SystemTime>,
}

/// It has a column of each type.
fn table() -> Table<Member> {
    Table::<Member>::new("members")
        .column("name", |own| own.name.to_uppercase())
        .column("cents", |own| own.cents)
        .column("euros", |own| own.cents as f64 / 100.0)
        .column("owes", |own| own.cents > 0)
        .column("paid", |own| own.paid)
}

#[remote]
impl Member {
    fn new(name: String) -> Self {
        Self { name, cents: 0, paid: None }
    }

    fn bill(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }

    fn pay(&mut self, unix_ms: u64) {
        self.cents = 0;
        self.paid = Some(UNIX_EPOCH + Duration::from_millis(unix_ms));
    }

    fn cents(&self) -> i64 {
        self.cents
    }
}

/// 3:30 in UTC on each first of July, since this zone has no daylight saving time.
pub(crate) fn yearly() -> Schedule {
    Schedule::new("0 9 1 7 *", "Asia/Kolkata").unwrap()
}

#[derive(Deserialize)]
struct Bill {
    member: String,
    cents: i64,
}

/// Sends a request for a bill to a service within this process. Returns the status and the body of the response.
pub(crate) fn post(rt: &Runtime, path: &str, key: &str, json: &'static str) -> (u16, String) {
    let bill = async |bill: Json<Bill>| Member::of(&bill.member).bill(bill.cents).await.map(Json);
    System::new().block_on(async {
        let app = App::new().wrap(Requests::new(rt)).route("/bills", web::post().to(bill));
        let app = test::init_service(app).await;
        let request = TestRequest::post().uri(path).insert_header(("idempotency-key", key));
        let request = request.insert_header(("content-type", "application/json")).set_payload(json);
        let response = test::call_service(&app, request.to_request()).await;
        (response.status().as_u16(), String::from_utf8(test::read_body(response).await.to_vec()).unwrap())
    })
}

/// Leaves three members: `ada` has a request, `bob` has paid, and `cy` has a reminder.
pub(crate) fn write(rt: &Runtime) {
    assert_eq!(post(rt, "/bills?via=app", "first", r#"{"member":"ada","cents":250}"#), (200, "250".to_owned()));
    rt.get(Member::of("bob").pay(1_000_000_000_123)).unwrap();
    rt.get(Member::of("cy").bill(-50)).unwrap();
    rt.get(Member::of("cy").remind_on("fee", &yearly()).bill(1_200)).unwrap();
}
