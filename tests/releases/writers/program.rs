//! A program with key-values, a task, a placement group and a named actor.

use actinic::prelude::*;

#[remote]
fn square(number: u64) -> u64 {
    println!("squaring {number}");
    number * number
}

#[remote]
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Tally(u64);

#[remote]
impl Tally {
    fn new(start: u64) -> Self {
        Self(start)
    }

    fn add(&mut self, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

pub(crate) fn run(rt: &Runtime) {
    rt.kv_put("colour", "green", true).unwrap();
    assert_eq!(rt.get(&square.remote(3)).unwrap(), 9);
    let group = rt.placement_group(vec![ResourceSet::new().with("CPU", 0.5)], PlacementStrategy::Pack).unwrap();
    rt.get(&group.ready()).unwrap();
    let tally = Tally::options().name("tally").max_restarts(2).checkpoint_every(1).remote(1);
    assert_eq!(rt.get(&tally.add(2)).unwrap(), 3);
    rt.kv_put([0, 255], [255, 0, 193], true).unwrap();
}
