//! The impl block of a generic class must list its types.

use actinic::prelude::*;

#[remote]
struct Cache<T> {
    values: Vec<T>,
}

#[remote]
impl<T: Send + Sync + 'static> Cache<T> {
    fn new() -> Self {
        Self { values: Vec::new() }
    }
}

fn main() {}
