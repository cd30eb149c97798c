//! The workflow of an order: reserve, charge, wait until it is packed, and ship or refund.

use actinic::{
    prelude::*,
    topic::DurableTopic,
    workflow::{StepError, Steps},
};
use serde::{Deserialize, Serialize};

use crate::{
    books::Books,
    payments::{pay, Payment},
    stock::Stock,
};

#[derive(Clone, Serialize, Deserialize)]
pub struct Order {
    pub id: String,
    pub product: String,
    pub count: u32,
    pub card: String,
    pub cents: i64,
    pub wait: Duration,
}

/// Each stage but `Paid` ends its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    SoldOut,
    Declined,
    Paid,
    Shipped,
    Refunded,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Event {
    pub order: String,
    pub stage: Stage,
}

pub fn events() -> DurableTopic<Event> {
    DurableTopic::new("orders")
}

/// A crash can repeat a step. So a step is idempotent, passes its key on, or only sends messages, which are stored with its result.
#[remote(workflow)]
pub async fn fulfil(mut steps: Steps, order: Order) -> Result<Stage, StepError> {
    // This outlasts four hours without the provider. After that, the run fails, and waits for `retry()`.
    steps.retries(150, Duration::from_millis(100));
    // A cancel ends only the wait for the parcel, so that no order stops half-way.
    let cancellable = steps.clone();
    let steps = steps.shielded();

    if !steps.idempotent().run("reserve", |_| Stock::of(&order.product).reserve(order.count)).await? {
        return steps.run("sold out", |_| record(&order, Stage::SoldOut)).await;
    }

    let payment = |cents| Payment { order: order.id.clone(), card: order.card.clone(), cents };
    if !steps.run("charge", |key| pay(key, payment(order.cents))).await? {
        return steps.run("declined", |_| record(&order, Stage::Declined)).await;
    }
    steps.run("paid", |_| record(&order, Stage::Paid)).await?;

    if let Ok(Some(())) = cancellable.signal("packed", order.wait).await {
        return steps.run("ship", |_| record(&order, Stage::Shipped)).await;
    }

    let refund = async |key| pay(key, payment(-order.cents)).await?.then_some(()).ok_or("it is declined".to_owned());
    let restock = |_| Stock::of(&order.product).tell().release(order.count);
    let (refunded, restocked) = futures::join!(steps.run("refund", refund), steps.run("restock", restock));
    refunded.and(restocked)?;
    steps.run("refunded", |_| record(&order, Stage::Refunded)).await
}

/// Tells the stock, the books and the subscribers about a stage.
async fn record(order: &Order, stage: Stage) -> Result<Stage, TaskError> {
    let stock = Stock::of(&order.product).tell();
    let books = Books::of(()).tell();
    match stage {
        Stage::SoldOut => {}
        Stage::Declined => stock.release(order.count).await?,
        Stage::Paid => books.charge(order.cents).await?,
        Stage::Shipped => stock.ship(order.count).await?,
        Stage::Refunded => books.refund(order.cents).await?,
    }
    events().publish(Event { order: order.id.clone(), stage }).await?;
    Ok(stage)
}
