//! The shop on simulated replicas that crash, pause and lose their storage, with the clients and the audit of the drill.
#![allow(clippy::unwrap_used)]

#[path = "../../drill/audit.rs"]
mod audit;
mod planted;
mod shop;

use actinic::simulation::Simulation;
use futures::future::try_join_all;
use shop_service::books::{Books, DAY};
use shop_service::subscription::Invoice;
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

#[actinic::test(seeds = 5)]
async fn a_year_has_twelve_bills_at_nine_in_berlin(sim: Simulation) -> Outcome {
    let shop = Shop::new(sim).with_failing_provider();
    // A run starts on the first of January 2030.
    sleep(DAY).await;
    let customers = [("a", "4242"), ("b", "4242"), ("c", "empty")];
    try_join_all(customers.map(|(name, card)| audit::subscribe(&shop, name, card))).await?;
    assert!(audit::subscribe(&shop, "a", "empty").await.unwrap_err().to_string().contains("422"));
    sleep(365 * DAY).await;
    shop.sim.heal().await;
    let days = [31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];
    let expected = days.map(|day| 24 * (21_915 + day) + if (90..=273).contains(&day) { 7 } else { 8 });
    for (name, card) in customers {
        let invoices: Vec<Invoice> = shop.get(&format!("/customers/{name}/invoices")).await?;
        let hours = invoices[1..]
            .iter()
            .map(|invoice| invoice.issued.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() / 3_600);
        assert_eq!(hours.collect::<Vec<_>>(), expected);
        assert!(invoices.iter().all(|invoice| invoice.is_paid == (card != "empty")));
    }
    assert_eq!(shop.payments().len(), 2 * 13);
    Ok(())
}
