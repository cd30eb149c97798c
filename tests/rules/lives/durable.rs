//! The table of lives for durable entities. It is a module of `tests/services`, since a durable class makes each runtime open a store.

use actinic::prelude::*;

use self::table::{Kind, Lasting};

#[path = "table.rs"]
mod table;

table::class!(durable: durable, entity_name = "DurableLife");

crate::both! {
    fn a_durable_entity_has_the_same_life(rt: Runtime) {
        let kind = Kind { name: "durable", lasting: Lasting::KeyAndState, start: |key| Box::new(durable::Life::of(key)) };
        table::run(rt, &[kind]);
    }
}
