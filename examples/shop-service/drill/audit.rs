//! What the clients buy, and the check of the shop against their receipts. The drill and the simulated tests share both.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use actinic::workflow::Status;
use actix_web::http::Method;
use futures::{stream, StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;
use serde_json::{json, Value};
use shop_service::{
    books::Books,
    customer::Wish,
    order::{Event, Stage},
    payments::Payment,
    stock::{Product, Stock, PRODUCTS},
};
use tokio::time::{sleep, Instant};

use crate::Outcome;

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) idempotency_key: String,
    pub(crate) body: Value,
}

/// A way to reach the shop.
pub(crate) trait Client {
    /// The longest wait for the shop to reach a state.
    const PATIENCE: Duration;

    /// Repeats a request after a lost connection, and after the statuses 502 to 504.
    /// Returns the body, or fails unless the status is a success.
    async fn send(&self, request: Request) -> Outcome<Value>;

    /// All events of the topic.
    async fn events(&self) -> Outcome<Vec<Event>>;

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        let request =
            Request { method: Method::GET, path: path.to_owned(), idempotency_key: String::new(), body: Value::Null };
        let body = self.send(request).await?;
        Ok(serde_json::from_value(body)?)
    }
}

/// What a client has ordered.
pub(crate) struct Receipt {
    id: String,
    product: &'static Product,
    count: u32,
    /// The stage in which the order must end, unless its product is sold out.
    expected: Stage,
}

/// What happens to an order whose product is in stock.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Packed,
    NeverPacked,
    Cancelled,
    EmptyCard,
}

/// Places the order with this number. Of seven orders, one has an empty card, one is never packed, and one is cancelled.
/// One of nine is for teapots, which sell out.
pub(crate) async fn buy(client: &impl Client, number: usize, wait_seconds: Option<u32>) -> Outcome<Receipt> {
    let [tea, coffee, teapot] = &PRODUCTS;
    let product = match number % 9 {
        0..4 => tea,
        4..8 => coffee,
        _ => teapot,
    };
    let count = 1 + number as u32 % 4;
    let fate = match number % 7 {
        1 => Fate::NeverPacked,
        3 => Fate::EmptyCard,
        5 => Fate::Cancelled,
        _ => Fate::Packed,
    };
    let expected = match fate {
        Fate::Packed => Stage::Shipped,
        Fate::NeverPacked | Fate::Cancelled => Stage::Refunded,
        Fate::EmptyCard => Stage::Declined,
    };
    let card = if fate == Fate::EmptyCard { "empty" } else { "4242" };
    let wait_seconds = if fate == Fate::NeverPacked { wait_seconds } else { None };
    let post = |path, body| Request { method: Method::POST, path, idempotency_key: format!("order {number}"), body };
    let wish = Wish { product: product.name.to_owned(), count, card: card.to_owned(), wait_seconds };
    let id = client.send(post(format!("/customers/c{}/orders", number % 101), json!(wish))).await?;
    let id: String = serde_json::from_value(id)?;
    if matches!(fate, Fate::Packed | Fate::Cancelled) {
        let state = wait_for_status(client, &id, is_paid_or_ended).await?;
        if !has_ended(&state) {
            let action = if fate == Fate::Packed { "packed" } else { "cancel" };
            client.send(post(format!("/orders/{id}/{action}"), Value::Null)).await?;
        }
    }
    Ok(Receipt { id, product, count, expected })
}

pub(crate) async fn subscribe(client: &impl Client, customer: &str, card: &str) -> Outcome {
    let path = format!("/customers/{customer}/subscription");
    let request = Request { method: Method::POST, path, idempotency_key: card.to_owned(), body: json!(card) };
    client.send(request).await?;
    Ok(())
}

fn has_ended(status: &Status<Stage>) -> bool {
    matches!(status, Status::Done(_) | Status::Failed(_))
}

/// A paid order waits for the signal `packed`, so its current step has that name.
fn is_paid_or_ended(status: &Status<Stage>) -> bool {
    has_ended(status) || matches!(status, Status::Running { step, .. } if step == "packed")
}

/// Repeats an attempt, with growing pauses, until it succeeds or `C::PATIENCE` has passed.
async fn eventually<C: Client, T>(_client: &C, attempt: impl AsyncFn() -> Outcome<T>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < C::PATIENCE => sleep(Duration::from_millis(200) + began.elapsed() / 2).await,
            outcome => return outcome,
        }
    }
}

async fn wait_for_status(
    client: &impl Client,
    id: &str,
    is_awaited: fn(&Status<Stage>) -> bool,
) -> Outcome<Status<Stage>> {
    eventually(client, async || {
        let status = client.get(&format!("/orders/{id}")).await?;
        if !is_awaited(&status) {
            return Err(format!("the order {id} remains {status:?}").into());
        }
        Ok(status)
    })
    .await
}

/// What the shop and the provider must contain after all orders have ended.
#[derive(Default)]
pub(crate) struct Totals {
    /// The stages of each order.
    pub(crate) stages: BTreeMap<String, Vec<Stage>>,
    /// The cents of each charge and refund, by order.
    pub(crate) payments: BTreeMap<String, Vec<i64>>,
    /// The items, by product.
    pub(crate) shipped: BTreeMap<&'static str, u32>,
    pub(crate) charged_cents: i64,
    pub(crate) refunded_cents: i64,
}

impl Totals {
    fn add(&mut self, receipt: &Receipt, end: Stage) -> Outcome {
        let Receipt { id, product, count, expected } = receipt;
        let is_sold_out_teapot = end == Stage::SoldOut && product.name == "teapot";
        if !is_sold_out_teapot {
            same(&format!("the end of the order {id}"), &end, expected)?;
        }
        let cents = i64::from(product.cents * count);
        let (stages, payments) = match end {
            Stage::Shipped => (vec![Stage::Paid, end], vec![cents]),
            Stage::Refunded => (vec![Stage::Paid, end], vec![cents, -cents]),
            _ => (vec![end], Vec::new()),
        };
        if matches!(end, Stage::Shipped | Stage::Refunded) {
            self.charged_cents += cents;
        }
        if end == Stage::Refunded {
            self.refunded_cents += cents;
        }
        let shipped = self.shipped.entry(product.name).or_default();
        if end == Stage::Shipped {
            *shipped += count;
        }
        if !payments.is_empty() {
            self.payments.insert(id.clone(), payments);
        }
        let earlier = self.stages.insert(id.clone(), stages);
        if earlier.is_some() {
            return Err(format!("two orders have the id {id}").into());
        }
        Ok(())
    }

    fn check_provider(&self, mut payments: Vec<Payment>) -> Outcome {
        payments.retain(|payment| !payment.order.starts_with("invoice-"));
        // A refund is negative, so this sort puts each charge before its refund.
        payments.sort_by_key(|payment| std::cmp::Reverse(payment.cents));
        same_by_order("payments", payments.into_iter().map(|payment| (payment.order, payment.cents)), &self.payments)
    }

    async fn check_shop(&self, client: &impl Client) -> Outcome {
        let books: Books = client.get("/books").await?;
        same("the charges in the books", &books.charged_cents, &self.charged_cents)?;
        same("the refunds in the books", &books.refunded_cents, &self.refunded_cents)?;
        for Product { name, first_stock, .. } in &PRODUCTS {
            let shipped = self.shipped.get(name).copied().unwrap_or(0);
            let available = first_stock.checked_sub(shipped).ok_or(format!("{name} is oversold"))?;
            let stock = client.get(&format!("/stock/{name}")).await?;
            same(&format!("the stock of {name}"), &stock, &Stock { available, reserved: 0, shipped })?;
        }
        let events = client.events().await?;
        same_by_order("events", events.into_iter().map(|event| (event.order, event.stage)), &self.stages)
    }
}

/// Waits until the orders have ended. Then checks the payments of the provider, the books, the stock and the events.
pub(crate) async fn audit(
    client: &impl Client,
    receipts: &[Receipt],
    payments: impl Fn() -> Vec<Payment>,
) -> Outcome<Totals> {
    let ends = stream::iter(receipts).map(|receipt| wait_for_status(client, &receipt.id, has_ended));
    let ends: Vec<_> = ends.buffered(16).try_collect().await?;
    let mut totals = Totals::default();
    for (receipt, end) in receipts.iter().zip(ends) {
        let Status::Done(end) = end else { return Err(format!("the order {} is {end:?}", receipt.id).into()) };
        totals.add(receipt, end)?;
    }
    totals.check_provider(payments())?;
    // The last messages of an order arrive after its end.
    eventually(client, async || totals.check_shop(client).await).await?;
    Ok(totals)
}

fn same<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Outcome {
    if found != expected {
        return Err(format!("{what}: {found:?} instead of {expected:?}").into());
    }
    Ok(())
}

fn same_by_order<T: Debug + PartialEq>(
    what: &str,
    entries: impl Iterator<Item = (String, T)>,
    expected: &BTreeMap<String, Vec<T>>,
) -> Outcome {
    let mut found = BTreeMap::<_, Vec<T>>::new();
    for (order, value) in entries {
        found.entry(order).or_default().push(value);
    }
    let none = Vec::new();
    for id in found.keys().chain(expected.keys()) {
        let found = found.get(id).unwrap_or(&none);
        let expected = expected.get(id).unwrap_or(&none);
        same(&format!("the {what} of the order {id}"), found, expected)?;
    }
    Ok(())
}
