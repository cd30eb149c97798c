//! A hook cannot be `async` in a class with an arbiter.

use actinic::prelude::*;

#[remote(arbiter)]
struct Counter;

#[remote]
impl Counter {
    fn new() -> Self {
        Self
    }

    #[hook]
    async fn started(&mut self) {}
}

fn main() {}
