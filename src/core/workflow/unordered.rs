//! Finds the values that have another order in each replay. A loop over such a value would mix up the results of its turns.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{
    entity::{from_stored, stored},
    Data,
};

/// Decodes a value of one type, and encodes it again.
type Recode = fn(&[u8]) -> Option<Bytes>;

fn recode<T: Data>(encoded: &[u8]) -> Option<Bytes> {
    let value = from_stored::<T>(encoded).ok()?;
    stored(&value).ok()
}

struct SeenValue {
    type_name: &'static str,
    recode: Recode,
    encoded: Bytes,
}

/// The values that the function has got, in their order.
#[derive(Default)]
pub(super) struct SeenValues(Vec<SeenValue>);

impl SeenValues {
    pub(super) fn add<T: Data>(&mut self, value: &Bytes) {
        self.0.push(SeenValue { type_name: std::any::type_name::<T>(), recode: recode::<T>, encoded: value.clone() });
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// The type of a value that contains a `HashMap` or a `HashSet`, since each copy of such a value has a different order.
    /// Among the first `count` values, the latest one of each type is tested. Runs user code.
    pub(super) fn find_unordered(&self, count: usize) -> Option<&'static str> {
        const COPIES: usize = 16;
        let mut tested = BTreeSet::new();
        let mut latest = self.0[..count].iter().rev().filter(|seen| tested.insert(seen.type_name));
        let unordered = latest.find(|SeenValue { recode, encoded, .. }| {
            let first_copy = recode(encoded);
            (0..COPIES).any(|_| recode(encoded) != first_copy)
        });
        unordered.map(|seen| seen.type_name)
    }
}
