//! A generic function lists its types.

use actinic::prelude::*;

#[remote]
fn same<T: Data>(value: T) -> T {
    value
}

fn main() {}
