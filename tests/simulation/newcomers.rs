//! A shop as a newcomer writes it, without any option. Its books must be right, or its work must be refused before an effect.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
};

use actinic::{
    prelude::*,
    simulation::{shared, Simulation},
    web::{self, Requests},
    workflow::{Status, StepError, Steps},
};
use actix_web::{
    test::{init_service, read_body, try_call_service, TestRequest},
    web::post,
    App, HttpRequest,
};
use futures::{future::join_all, join};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::program::DAY;

const FUNDS: i64 = 100;
const PRICE: i64 = 7;
const ITEMS: u64 = 12;

type Outcome<T> = Result<T, String>;

/// Fails the first `failures` requests for each purpose.
fn provider(purpose: String, failures: u64) -> Outcome<()> {
    let requests = shared::<Mutex<BTreeMap<String, u64>>>().unwrap();
    let mut requests = requests.lock().unwrap();
    let count = requests.entry(purpose).or_default();
    *count += 1;
    if *count <= failures {
        return Err("the provider is down".to_owned());
    }
    Ok(())
}

#[remote(durable)]
#[derive(Clone, Serialize, Deserialize)]
struct Wallet {
    cents: i64,
    /// The numbers of the payments that it has received, in the order of their effect.
    received: Vec<u64>,
}

#[remote]
impl Wallet {
    fn new(_owner: String) -> Self {
        Self { cents: FUNDS, received: Vec::new() }
    }

    fn pay(&mut self, number: u64, cents: i64, failures: u64) -> Result<i64, String> {
        self.cents -= cents;
        Wallet::of("payee").tell().receive(number, cents, failures);
        if self.cents < 0 {
            return Err("insufficient funds".to_owned());
        }
        Ok(self.cents)
    }

    fn pay_by_alias(&mut self, number: u64, cents: i64, failures: u64) -> Outcome<i64> {
        self.pay(number, cents, failures)
    }

    async fn receive(&mut self, number: u64, cents: i64, failures: u64) -> Outcome<()> {
        self.cents += cents;
        self.received.push(number);
        provider(format!("payment {number}"), failures)
    }

    fn add(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }

    fn state(&self) -> Wallet {
        self.clone()
    }
}

async fn wallet(sim: &Simulation, owner: &str) -> Wallet {
    sim.until_ok(|| async { Wallet::of(owner).state().await }).await
}

/// Returns the payer's rest, and the numbers of the payments that it can afford.
async fn pay(sim: &Simulation) -> (i64, Vec<u64>) {
    let (mut rest, mut paid) = (FUNDS, Vec::new());
    for number in 0..8 {
        let [cents, failures, is_alias] = [1..50, 0..3, 0..2].map(|range| sim.random(range));
        let cents = cents.cast_signed();
        let send = || async {
            let payer = Wallet::of("payer").idempotent(number.to_string());
            if is_alias == 1 {
                return payer.pay_by_alias(number, cents, failures).await.map(Result::ok);
            }
            match payer.pay(number, cents, failures).await {
                Err(error) if error.is_exception() => Ok(None),
                result => result.map(Some),
            }
        };
        let expected = (cents <= rest).then_some(rest - cents);
        assert_eq!(sim.until_ok(send).await, expected, "the answer of payment {number}");
        if let Some(left) = expected {
            rest = left;
            paid.push(number);
        }
    }
    (rest, paid)
}

/// Two users send one key.
async fn buy_tickets(sim: &Simulation) {
    let buy = |request: HttpRequest| {
        let user = request.headers().get("x-user").unwrap().to_str().unwrap();
        web::json(Wallet::of(user).add(-PRICE))
    };
    let send = async |user: &'static str| {
        let app =
            init_service(App::new().wrap(Requests::new(&Runtime::current().unwrap())).route("/", post().to(buy))).await;
        let request = TestRequest::post().insert_header(("idempotency-key", "1")).insert_header(("x-user", user));
        let response = try_call_service(&app, request.to_request()).await.map_err(|error| error.to_string())?;
        match response.status().as_u16() {
            200 => Ok(Some(read_body(response).await)),
            422 => Ok(None),
            status => Err(status.to_string()),
        }
    };
    let twins = join_all([(); 2].map(|()| sim.until_ok(|| send("ada")))).await;
    assert_eq!(twins, vec![Some((FUNDS - PRICE).to_string().into()); 2]);
    assert_eq!(sim.until_ok(|| send("bob")).await, None, "a user has got the answer of another");
}

// Guarantee: Under faults, durable classes and handlers without any option keep exact books.
#[actinic::test(seeds = 40)]
async fn entities_keep_their_rules_without_options(sim: Simulation) {
    let ((rest, paid), ()) = join!(pay(&sim), buy_tickets(&sim));
    sim.heal().await;
    sleep(Duration::from_secs(600)).await;

    let payee = wallet(&sim, "payee").await;
    assert_eq!(payee.received, paid, "messages take effect once, and in their order");
    assert_eq!([wallet(&sim, "payer").await.cents, payee.cents], [rest, 2 * FUNDS - rest]);
    assert_eq!([wallet(&sim, "ada").await.cents, wallet(&sim, "bob").await.cents], [FUNDS - PRICE, FUNDS]);
}

#[derive(Clone, Serialize, Deserialize)]
struct Purchase {
    buyer: String,
    provider_failures: u64,
    /// The parcel takes two days.
    patience_days: u32,
}

#[remote(workflow)]
async fn delivery(steps: Steps, buyer: String) -> Result<(), StepError> {
    steps.sleep("pack", 2 * DAY).await?;
    steps.run("ship", |_| Wallet::of(format!("parcels of {buyer}")).add(1)).await.map(drop)
}

#[remote(workflow)]
async fn checkout(steps: Steps, purchase: Purchase) -> Result<bool, StepError> {
    let Purchase { buyer, provider_failures, patience_days } = purchase;
    let debit = async |_| {
        Wallet::of(&buyer).add(-PRICE).await.map_err(|error| error.to_string())?;
        provider(format!("order of {buyer}"), provider_failures)
    };
    steps.run("debit", debit).await?;
    tokio::select! {
        biased;
        shipped = steps.child(delivery(&buyer), buyer.clone()) => return shipped.map(|()| true),
        waited = steps.sleep("patience", patience_days * DAY) => waited?,
    }
    steps.run("refund", |_| Wallet::of(&buyer).add(PRICE)).await?;
    Ok(false)
}

#[remote(workflow)]
async fn restock(steps: Steps, items: HashMap<u64, i64>) -> Result<(), StepError> {
    // The order of the map must not reach the trace, so all turns change one entity alike.
    for _ in &items {
        steps.run("reserve", |_| Wallet::of("stock").add(1)).await?;
        steps.sleep("pause", Duration::from_secs(1)).await?;
    }
    Ok(())
}

// Guarantee: Under faults, a workflow without any option does what its code says, or stops before the effect.
#[actinic::test(seeds = 30)]
async fn workflows_need_no_options(sim: Simulation) {
    sim.expect_panics("give each turn a key");
    let purchases = ["ada", "bob", "cy"].map(|buyer| Purchase {
        buyer: buyer.to_owned(),
        provider_failures: sim.random(0..3),
        patience_days: [1, 3][sim.random(0..2) as usize],
    });
    for one in &purchases {
        sim.until_ok(|| async { checkout(&one.buyer).start(one.clone()).await }).await;
    }
    sim.until_ok(|| async { restock("a").start((0..ITEMS).map(|item| (item, 1)).collect()).await }).await;
    sleep(DAY / 2).await;
    sim.heal().await;
    sleep(4 * DAY).await;

    // Each purchase must end, so that refusing cannot pass for mending. The loop is the only refusal.
    for Purchase { buyer, patience_days, .. } in &purchases {
        let is_shipped = *patience_days > 2;
        assert_eq!(sim.until_ok(|| async { checkout(buyer).status().await }).await, Status::Done(is_shipped));
        let books = [wallet(&sim, buyer).await.cents, wallet(&sim, &format!("parcels of {buyer}")).await.cents];
        assert_eq!(books, if is_shipped { [FUNDS - PRICE, FUNDS + 1] } else { [FUNDS; 2] }, "the books of {buyer}");
    }
    let restocked = sim.until_ok(|| async { restock("a").status().await }).await;
    assert!(matches!(restocked, Status::Stopped { .. }), "{restocked:?}");
    assert_eq!(wallet(&sim, "stock").await.cents, FUNDS + 1, "the loop has stopped before its second turn");
}
