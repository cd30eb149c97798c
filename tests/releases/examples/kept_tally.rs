//! Adds one to a detached actor, and prints its total. `make upgrade` builds it with a release and with this checkout.

use actinic::{options::Lifetime, prelude::*};

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
struct Tally(u64);

#[remote]
impl Tally {
    fn new() -> Self {
        Self(0)
    }

    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[remote]
fn one() -> u64 {
    1
}

fn main() -> actinic::Result<()> {
    let rt = Runtime::builder().address("auto").namespace("kept").init()?;
    let options = Tally::options().name("tally").lifetime(Lifetime::Detached).max_restarts(-1).checkpoint_every(1);
    let tally = rt.get_actor::<TallyHandle>("tally").unwrap_or_else(|_| options.remote());
    println!("{}", rt.get(tally.add(one.remote()))?);
    Ok(())
}
