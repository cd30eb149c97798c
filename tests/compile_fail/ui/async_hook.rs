//! The hook `started` cannot be `async`.

use actinic::prelude::*;

#[remote]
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
