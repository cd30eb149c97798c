//! A payment provider in memory, for trying and testing the shop. It declines the card `empty`.

use std::{collections::BTreeMap, io, sync::Arc};

use actix_web::{
    web::{post, Bytes, Json},
    App, HttpRequest, HttpResponse, HttpServer,
};
use parking_lot::Mutex;

use crate::payments::Payment;

/// The accepted payments, by their idempotency keys.
#[derive(Default)]
pub struct Ledger(Mutex<BTreeMap<String, Payment>>);

impl Ledger {
    pub fn pay(&self, key: String, payment: Payment) -> bool {
        let is_accepted = payment.card != "empty";
        if is_accepted {
            self.0.lock().entry(key).or_insert(payment);
        }
        is_accepted
    }

    pub fn payments(&self) -> Vec<Payment> {
        self.0.lock().values().cloned().collect()
    }
}

/// Answers one request for a payment.
fn respond(ledger: &Ledger, failure_percent: u32, request: &HttpRequest, payment: Payment) -> HttpResponse {
    let fails = || fastrand::u32(..100) < failure_percent;
    let Some(key) = request.headers().get("idempotency-key").and_then(|key| key.to_str().ok()) else {
        return HttpResponse::BadRequest().body("the header Idempotency-Key is missing");
    };
    if fails() {
        return HttpResponse::ServiceUnavailable().finish();
    }
    let is_accepted = ledger.pay(key.to_owned(), payment);
    if fails() {
        let broken_body = futures::stream::iter([Err::<Bytes, _>("hang up")]);
        return HttpResponse::Ok().streaming(broken_body);
    }
    HttpResponse::Ok().json(is_accepted)
}

/// Serves a ledger on a free port, and returns the URL. The server refuses `failure_percent` percent of the requests, and loses the
/// same share of its answers.
pub fn serve(ledger: Arc<Ledger>, failure_percent: u32) -> io::Result<String> {
    let pay = move |request: HttpRequest, Json(payment): Json<Payment>| {
        std::future::ready(respond(&ledger, failure_percent, &request, payment))
    };
    let server = HttpServer::new(move || App::new().route("/payments", post().to(pay.clone())));
    let server = server.workers(1).disable_signals().bind("127.0.0.1:0")?;
    let url = format!("http://{}/payments", server.addrs()[0]);
    actix_web::rt::spawn(server.run());
    Ok(url)
}
