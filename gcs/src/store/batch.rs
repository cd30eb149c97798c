//! Batches: changes that are applied together, in order.

use bytes::Bytes;

use super::Column;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Replaces the value of a key.
    Put { column: Column, key: Bytes, value: Bytes },
    /// Deletes a key, if it exists.
    Delete { column: Column, key: Bytes },
}

impl Op {
    #[must_use]
    pub fn column(&self) -> Column {
        match self {
            Self::Put { column, .. } | Self::Delete { column, .. } => *column,
        }
    }

    pub(crate) fn key(&self) -> &Bytes {
        match self {
            Self::Put { key, .. } | Self::Delete { key, .. } => key,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    ops: Vec<Op>,
}

impl Batch {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub fn put(&mut self, column: Column, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.ops.push(Op::Put { column, key: key.into(), value: value.into() });
    }

    pub fn delete(&mut self, column: Column, key: impl Into<Bytes>) {
        self.ops.push(Op::Delete { column, key: key.into() });
    }

    /// Appends all changes of another batch.
    pub fn append(&mut self, other: Self) {
        self.ops.extend(other.ops);
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    #[must_use]
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    #[must_use]
    pub fn into_ops(self) -> Vec<Op> {
        self.ops
    }
}
