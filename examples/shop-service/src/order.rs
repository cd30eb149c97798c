//! An order, its stages, and the messages that each stage sends.

use actinic::{prelude::*, topic::DurableTopic};
use serde::{Deserialize, Serialize};

use crate::{books::Books, stock::Stock};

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

/// Tells the stock, the books and the subscribers about a stage.
pub async fn record(order: &Order, stage: Stage) -> Result<Stage, TaskError> {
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
