//! The methods of a trait's impl block need a receiver.

use actinic::prelude::*;

#[remote]
struct Counter;

#[remote]
impl Default for Counter {
    fn default() -> Self {
        Self
    }
}

fn main() {}
