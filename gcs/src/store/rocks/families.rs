//! Maps columns to column families of RocksDB.
//!
//! A replica's own column has one family. A shared column has a family in each of two generations, such as `nodes@0` and `nodes@1`.
//! Readers see the current generation; the other generation is the stage. So installing a stage changes only one key, however many rows
//! the stage has. A missing family counts as empty.
//!
//! Invariant: only [`Families::switch`] changes the current generation, and only after the key of the generation is durable.

use rocksdb::properties;

use super::{super::Column, Db};

/// The columns that have generations.
pub(super) fn shared_columns() -> impl Iterator<Item = Column> {
    Column::ALL.iter().copied().filter(|column| column.is_shared())
}

/// One of the two generations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Generation {
    Even,
    Odd,
}

impl Generation {
    pub(super) fn other(self) -> Self {
        match self {
            Self::Even => Self::Odd,
            Self::Odd => Self::Even,
        }
    }

    /// The encoded form in the store.
    pub(crate) fn encoded(self) -> [u8; 1] {
        [self as u8]
    }

    /// Decodes the form of [`Generation::encoded`].
    pub(crate) fn decoded(bytes: &[u8]) -> Option<Self> {
        [Self::Even, Self::Odd].into_iter().find(|generation| generation.encoded() == bytes)
    }

    /// The name of the family of `column` in this generation.
    pub(super) fn family(self, column: Column) -> String {
        if column.is_shared() {
            format!("{column}@{}", self as u8)
        } else {
            column.name().to_owned()
        }
    }
}

/// The names of all families, and the current generation. Names are cached, since every read needs one.
pub(super) struct Families {
    generation: Generation,
    names: [Vec<String>; 2],
}

impl Families {
    pub(super) fn new(generation: Generation) -> Self {
        let names = |generation: Generation| Column::ALL.iter().map(|column| generation.family(*column)).collect();
        Self { generation, names: [names(Generation::Even), names(Generation::Odd)] }
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    pub(super) fn switch(&mut self) {
        self.generation = self.generation.other();
    }

    pub(super) fn name(&self, column: Column, generation: Generation) -> &str {
        &self.names[generation as usize][column as usize]
    }
}

/// Drops the family `name` if rows were written to it. An unused family is kept for reuse, since a drop takes a few milliseconds.
pub(super) fn drop_if_used(db: &mut Db, name: &str) -> Result<(), rocksdb::Error> {
    let Some(family) = db.cf_handle(name) else { return Ok(()) };
    for property in [
        properties::NUM_ENTRIES_ACTIVE_MEM_TABLE,
        properties::NUM_ENTRIES_IMM_MEM_TABLES,
        properties::TOTAL_SST_FILES_SIZE,
    ] {
        let amount = db.property_int_value_cf(family, property)?;
        // A family with an unknown amount counts as used.
        if amount != Some(0) {
            return db.drop_cf(name);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_shares_no_column_family_with_the_current_state() {
        let mut families = Families::new(Generation::Even);
        let names = |families: &Families, column| {
            let current = families.generation();
            (families.name(column, current).to_owned(), families.name(column, current.other()).to_owned())
        };
        assert_eq!(names(&families, Column::Nodes), ("nodes@0".to_owned(), "nodes@1".to_owned()));
        assert_eq!(names(&families, Column::Log), ("log".to_owned(), "log".to_owned()));
        families.switch();
        assert_eq!(names(&families, Column::Nodes), ("nodes@1".to_owned(), "nodes@0".to_owned()));
    }

    #[test]
    fn a_generation_round_trips_and_other_names_are_refused() {
        assert_eq!(Generation::decoded(&Generation::Odd.encoded()), Some(Generation::Odd));
        assert_eq!(Generation::decoded(b""), None);
        assert_eq!(Generation::decoded(&[2]), None);
    }
}
