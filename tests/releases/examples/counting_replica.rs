//! A replica that adds one to its 64 counters, round after round, and prints their common total. `make upgrade` builds it with a
//! release and with this checkout.
//!
//! Its arguments are the name of its counters, and a file. It drains once that file exists.

use std::{collections::BTreeSet, path::Path};

use actinic::prelude::*;

#[remote(durable)]
#[derive(serde::Serialize, serde::Deserialize)]
struct Counter(u64);

#[remote]
impl Counter {
    fn new(_key: String) -> Self {
        Self(0)
    }

    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

fn main() -> actinic::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [name, end] = &arguments[..] else {
        panic!("give the name of the counters, and the file that ends the replica")
    };
    let rt = Runtime::init()?;
    while !Path::new(end).exists() {
        let calls = Vec::from_iter((0..64).map(|number| Counter::of(format!("{name} {number}")).add(1)));
        for total in &BTreeSet::from_iter(rt.get(calls)?) {
            println!("{total}");
        }
    }
    assert!(rt.drain(Duration::from_secs(60)), "the drain has not ended");
    Ok(())
}
