//! The workflow of an order: reserve, charge, wait until it is packed, and ship or refund.

use actinic::{
    prelude::*,
    workflow::{StepError, Steps},
};

use crate::{
    order::{record, Order, Stage},
    payments::{pay, Payment},
    stock::Stock,
};

/// A crash can repeat a step. So each step is idempotent, passes its idempotency key on, or only sends messages, which are stored with
/// the step's result.
#[remote(workflow, version = 1)]
pub async fn fulfil(mut steps: Steps, order: Order) -> Result<Stage, StepError> {
    // The retries outlast a four-hour outage of the provider. After that, the run fails, and waits for `retry()`.
    steps.retries(150, Duration::from_millis(100));
    // A cancel ends only the wait for the parcel, so that no order stops half-way.
    let cancellable = steps.clone();
    let steps = steps.shielded();

    let is_reserved = steps.run("reserve", |_| Stock::of(&order.product).reserve(order.count)).await?;
    if !is_reserved {
        return steps.run("sold out", |_| record(&order, Stage::SoldOut)).await;
    }

    let payment = |cents| Payment { order: order.id.clone(), card: order.card.clone(), cents };
    let is_charged = steps.run("charge", |key| pay(key, payment(order.cents))).await?;
    if !is_charged {
        return steps.run("declined", |_| record(&order, Stage::Declined)).await;
    }
    steps.run("paid", |_| record(&order, Stage::Paid)).await?;

    // A timeout is `Ok(None)`, and a cancel is an error. Both lead to the refund.
    if let Ok(Some(())) = cancellable.signal("packed", order.wait).await {
        return steps.run("ship", |_| record(&order, Stage::Shipped)).await;
    }

    let refund = async |key| {
        let is_accepted = pay(key, payment(-order.cents)).await?;
        if is_accepted {
            Ok(())
        } else {
            Err("it is declined".to_owned())
        }
    };
    let restock = |_| Stock::of(&order.product).tell().release(order.count);
    let (refunded, restocked) = futures::join!(steps.run("refund", refund), steps.run("restock", restock));
    refunded?;
    restocked?;
    steps.run("refunded", |_| record(&order, Stage::Refunded)).await
}
