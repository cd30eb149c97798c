//! The shop on simulated replicas that crash, pause and lose their storage, with the clients and the audit of the drill.
#![allow(clippy::unwrap_used)]

#[path = "../../drill/audit.rs"]
mod audit;
mod planted;
mod shop;

use actinic::simulation::Simulation;
use futures::future::try_join_all;
use shop_service::books::{Books, DAY};
use tokio::time::sleep;

use crate::{
    audit::{audit, buy, Client},
    shop::Shop,
};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Four clients order at once. The orders that are not packed get their refunds a day later.
async fn a_day_of_orders(shop: Shop) -> Outcome {
    let first = shop.sim.random(0..1_000) as usize;
    let receipts = try_join_all((first..first + 4).map(|number| buy(&shop, number, None))).await?;
    sleep(DAY + DAY / 24).await;
    shop.sim.heal().await;
    audit(&shop, &receipts, || shop.payments()).await.map(drop)
}

#[actinic::test(seeds = 50)]
async fn each_cent_and_item_is_accounted_for(sim: Simulation) -> Outcome {
    a_day_of_orders(Shop::new(sim).with_failing_provider()).await
}

#[actinic::test(seeds = 3)]
async fn the_books_close_once_on_each_of_thirty_days(sim: Simulation) -> Outcome {
    let shop = Shop::new(sim);
    // The first use of the books sets their reminder.
    shop.get::<Books>("/books").await?;
    let mut noon = tokio::time::Instant::now() + DAY / 2;
    let mut receipts = Vec::new();
    let mut balances = Vec::new();
    for day in 0..30 {
        tokio::time::sleep_until(noon).await;
        receipts.push(buy(&shop, day, Some(3_600)).await?);
        sleep(DAY / 4).await;
        balances.push(shop.payments().iter().map(|payment| payment.cents).sum::<i64>());
        noon += DAY;
    }
    tokio::time::sleep_until(noon).await;
    shop.sim.heal().await;
    assert_eq!(shop.get::<Books>("/books").await?.closings, balances);
    audit(&shop, &receipts, || shop.payments()).await.map(drop)
}
