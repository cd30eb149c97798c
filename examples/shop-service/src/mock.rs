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

/// Serves a ledger on a free port, and returns the URL. It refuses `failure_percent` of the requests, and loses as many answers.
pub fn serve(ledger: Arc<Ledger>, failure_percent: u32) -> io::Result<String> {
    let pay = move |request: HttpRequest, payment: Json<Payment>| {
        let key = request.headers().get("idempotency-key").and_then(|key| key.to_str().ok());
        let fails = || fastrand::u32(..100) < failure_percent;
        std::future::ready(match key {
            None => HttpResponse::BadRequest().body("the header Idempotency-Key is missing"),
            Some(_) if fails() => HttpResponse::ServiceUnavailable().finish(),
            Some(key) => match ledger.pay(key.to_owned(), payment.0) {
                _ if fails() => HttpResponse::Ok().streaming(futures::stream::iter([Err::<Bytes, _>("hang up")])),
                is_accepted => HttpResponse::Ok().json(is_accepted),
            },
        })
    };
    let server = HttpServer::new(move || App::new().route("/payments", post().to(pay.clone())));
    let server = server.workers(1).disable_signals().bind("127.0.0.1:0")?;
    let url = format!("http://{}/payments", server.addrs()[0]);
    actix_web::rt::spawn(server.run());
    Ok(url)
}
