//! `Loans`: the memory of the object store that a Python process has mapped. `actinic_memory.py` has the other side.
//!
//! Invariant: lent memory stays pinned until Python has reported the end of its last array there, or the process has ended.

use std::collections::BTreeMap;

use actinic::Bytes;
use parking_lot::Mutex;

/// A smaller buffer is copied. That is about as fast as a mapping, and a process can have only 65,530 mappings by default.
pub(crate) const LENT_BYTES_MIN: usize = 1 << 20;
pub(crate) const NO_LOAN: u64 = 0;

#[derive(Default)]
pub(crate) struct Loans(Mutex<Table>);

#[derive(Default)]
struct Table {
    last_number: u64,
    lent: BTreeMap<u64, Bytes>,
}

impl Loans {
    /// Returns the number of the loan.
    pub(crate) fn lend(&self, bytes: Bytes) -> u64 {
        let mut table = self.0.lock();
        table.last_number += 1;
        let number = table.last_number;
        table.lent.insert(number, bytes);
        number
    }

    pub(crate) fn end(&self, number: u64) {
        let bytes = self.0.lock().lent.remove(&number);
        drop(bytes);
    }
}
