//! Tests an application with injected faults: does a shop charge each order exactly once?
//!
//! A task charges an order, and is retried if its worker is lost. The plan kills workers after the code has run, but before its
//! result is sent. The first version of the shop then charges twice; the second one recognises repeated orders.
//!
//! `cargo run --release --example chaos`

use std::{collections::BTreeSet, error::Error};

use actinic::{
    chaos::{Chaos, Fault},
    cluster::Cluster,
    prelude::*,
};
use serde::{Deserialize, Serialize};

const ORDERS: u64 = 40;

#[remote]
#[derive(Serialize, Deserialize)]
struct Till {
    charges: u64,
    /// The charged orders, if the till recognises repeated ones.
    seen: Option<BTreeSet<u64>>,
}

#[remote]
impl Till {
    fn new(is_idempotent: bool) -> Self {
        let seen = if is_idempotent { Some(BTreeSet::new()) } else { None };
        Self { charges: 0, seen }
    }

    fn charge(&mut self, order: u64) {
        let is_new = match &mut self.seen {
            Some(seen) => seen.insert(order),
            None => true,
        };
        if is_new {
            self.charges += 1;
        }
    }

    fn charges(&self) -> u64 {
        self.charges
    }
}

#[remote(max_retries = 10)]
fn check_out(till: TillHandle, order: u64) -> Result<(), TaskError> {
    till.charge(order).get()
}

/// Runs the shop with faults. Returns the number of charges.
fn run_shop(cluster: &Cluster, is_idempotent: bool) -> Result<u64, Box<dyn Error>> {
    let plan = Chaos::with_seed(1)
        .with_probability("check_out", 0.1, Fault::LoseResult)
        .at_call("Till.charge", 20, Fault::LoseWorker)
        .every("Till.charge", 7, Fault::Delay(Duration::from_millis(20)));
    let rt = Runtime::builder().address(cluster.address()).chaos(&plan).init()?;
    let till = Till::options().max_restarts(-1).max_task_retries(-1).checkpoint_every(1).remote(is_idempotent);
    for order in 0..ORDERS {
        rt.get(&check_out.remote(till.clone(), order))?;
    }
    let charges = rt.get(&till.charges())?;
    let faults = plan.injected(&rt)?;
    let lost_results = faults.iter().filter(|injection| injection.fault == Fault::LoseResult).count();
    println!("{} faults, {lost_results} of them lost results: {charges} charges for {ORDERS} orders", faults.len());
    Ok(charges)
}

fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::local(1)?;
    println!("a till that charges every request:");
    let charges = run_shop(&cluster, false)?;
    assert!(charges > ORDERS, "the test finds the fault");
    println!("a till that recognises repeated orders:");
    let charges = run_shop(&cluster, true)?;
    assert_eq!(charges, ORDERS);
    Ok(())
}
