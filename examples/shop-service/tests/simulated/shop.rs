//! The shop within a simulation: its real routes without a socket, and its payment provider in memory.

use std::sync::{
    atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    Arc, OnceLock,
};

use actinic::{
    prelude::*,
    simulation::{note, shared, Simulation},
};
use actix_web::{
    test::{init_service, read_body, try_call_service, TestRequest},
    web::ServiceConfig,
    App,
};
use futures::{future::BoxFuture, StreamExt, TryStreamExt};
use serde_json::Value;
use shop_service::{
    mock::Ledger,
    order::{events, Event},
    payments::{Payment, Provider, PROVIDER},
    server::{requests, routes},
};
use tokio::time::sleep;

use crate::{
    audit::{Client, Request},
    Outcome,
};

/// The time to the provider, and again that of its answer.
const LATENCY: Duration = Duration::from_millis(100);

/// The state of the provider in one run.
#[derive(Default)]
struct Bank {
    ledger: Ledger,
    calls: AtomicU32,
    is_failing: AtomicBool,
    change_key: OnceLock<fn(String) -> String>,
}

fn bank() -> Arc<Bank> {
    shared().unwrap()
}

struct InMemory;

impl Provider for InMemory {
    fn pay(&self, key: String, payment: Payment) -> BoxFuture<'static, Result<bool, String>> {
        let bank = bank();
        let key = bank.change_key.get().map_or(key.clone(), |change| change(key));
        let call = bank.calls.fetch_add(1, Relaxed);
        let fails = |turn| bank.is_failing.load(Relaxed) && call % 5 == turn;
        let [is_refused, is_lost] = [1, 3].map(fails);
        Box::pin(async move {
            sleep(LATENCY).await;
            if is_refused {
                return Err("503".to_owned());
            }
            note(format_args!("the provider gets {} cents for {} with the key {key}", payment.cents, payment.order));
            let is_accepted = bank.ledger.pay(key, payment);
            sleep(LATENCY).await;
            (!is_lost).then_some(is_accepted).ok_or("the answer is lost".to_owned())
        })
    }
}

pub(crate) struct Shop {
    pub(crate) sim: Simulation,
    first_routes: fn(&mut ServiceConfig),
    has_request_keys: bool,
}

impl Shop {
    pub(crate) fn new(sim: Simulation) -> Self {
        PROVIDER.get_or_init(|| Box::new(InMemory));
        Self { sim, first_routes: |_| {}, has_request_keys: true }
    }

    /// Of five payments, the provider refuses one, and loses the answer of another.
    pub(crate) fn with_failing_provider(self) -> Self {
        bank().is_failing.store(true, Relaxed);
        self
    }

    /// The provider gets `change(key)` instead of the key of a step.
    pub(crate) fn with_keys(self, change: fn(String) -> String) -> Self {
        bank().change_key.set(change).unwrap();
        self
    }

    pub(crate) fn without_request_keys(self) -> Self {
        Self { has_request_keys: false, ..self }
    }

    /// These routes precede those of the shop.
    pub(crate) fn with_routes(self, first_routes: fn(&mut ServiceConfig)) -> Self {
        Self { first_routes, ..self }
    }

    pub(crate) fn payments(&self) -> Vec<Payment> {
        bank().ledger.payments()
    }

    /// The outer error allows a retry.
    async fn attempt(&self, Request { method, path, idempotency_key, body }: Request) -> Outcome<Outcome<Value>> {
        let requests = requests(&Runtime::current()?);
        let app = init_service(App::new().wrap(requests).configure(self.first_routes).configure(routes)).await;
        let mut request = TestRequest::with_uri(&path).method(method);
        if self.has_request_keys && !idempotency_key.is_empty() {
            request = request.insert_header(("idempotency-key", idempotency_key));
        }
        let response = try_call_service(&app, request.set_json(body).to_request()).await?;
        let status = response.status();
        let body = read_body(response).await;
        let failure = || format!("{path}: {status} {}", String::from_utf8_lossy(&body)).into();
        match status.as_u16() {
            200..300 => Ok(serde_json::from_slice(&body).map_err(Into::into)),
            502..=504 => Err(failure()),
            _ => Ok(Err(failure())),
        }
    }
}

impl Client for Shop {
    const PATIENCE: Duration = Duration::from_secs(600);

    async fn send(&self, request: Request) -> Outcome<Value> {
        self.sim.until_ok(|| self.attempt(request.clone())).await
    }

    async fn events(&self) -> Outcome<Vec<Event>> {
        let read = async || {
            let count = events().end().await?.try_into()?;
            Outcome::Ok(events().replay(0)?.take(count).try_collect().await?)
        };
        Ok(self.sim.until_ok(read).await)
    }
}
