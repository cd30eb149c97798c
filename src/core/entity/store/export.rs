//! Writes rows as lines of JSON. An export has either only some entities, or is *whole*: a namespace between a header and an end line.

use std::{
    io::{BufWriter, Write},
    iter::Peekable,
    ops::Range,
};

use actinic_actors::entities::export::json::Json;
use xxhash_rust::xxh3::Xxh3;

use super::{all_keys, lines::Record, of_class, Store, StoredAddress, TABLES_OF_ENTITIES};
use crate::{
    entity::record::rows::{self, FORMAT_MARK, PARTITIONS, STATE},
    error::Result,
    storage::Row,
};

/// The version of the records.
pub(super) const FORMAT: u32 = 1;

/// A hash of the rows of a namespace. An import uses it to check that the rows have not changed since the export.
#[derive(Default)]
struct Digest(Xxh3);

impl Digest {
    fn add(&mut self, record: &Record) {
        for part in record.rows.iter().flat_map(|(key, value)| [key, value]) {
            let header = [u64::from(record.partition), part.len() as u64];
            self.0.update(&header.map(u64::to_be_bytes).concat());
            self.0.update(part);
        }
    }

    fn finish(&self) -> Vec<u8> {
        self.0.digest128().to_be_bytes().to_vec()
    }
}

/// Writes the records, and adds them to `digest` if there is one. Returns the number of lines.
fn write_records(
    records: impl Iterator<Item = Result<Record>>,
    output: impl Write,
    mut digest: Option<&mut Digest>,
) -> Result<u64> {
    let mut output = BufWriter::new(output);
    let mut count = 0;
    for record in records {
        let record = record?;
        if let Some(digest) = &mut digest {
            digest.add(&record);
        }
        for line in record.to_lines() {
            writeln!(output, "{line}")?;
            count += 1;
        }
    }
    output.flush()?;
    Ok(count)
}

fn is_mark(row: &Result<(u16, Row)>) -> bool {
    let Ok((_, (key, _))) = row else { return false };
    key == FORMAT_MARK || key == rows::TABLES_MARK
}

/// The record that begins with the row `first`. If `first` is a snapshot, the events of its entity are taken from `rest`.
fn read_record(
    first: Result<(u16, Row)>,
    rest: &mut Peekable<impl Iterator<Item = Result<(u16, Row)>>>,
) -> Result<Record> {
    let (partition, first_row) = first?;
    let (first_key, _) = &first_row;
    let is_event_or_error = |row: &Result<(u16, Row)>| {
        let Ok((row_partition, (key, _))) = row else { return true };
        *row_partition == partition && key.starts_with(STATE) && rows::owner_of(key) == rows::owner_of(first_key)
    };
    let mut events = Vec::new();
    while let Some(row) = rest.next_if(is_event_or_error) {
        let (_, event) = row?;
        // An export has no checks, since its state may be edited.
        let (key, mut value) = event;
        crate::entity::record::rows::remove_check(&mut value);
        events.push((key, value));
    }
    Ok(Record { partition, rows: [first_row].into_iter().chain(events).collect() })
}

impl Store {
    fn records(&self, partitions: Range<u16>, keys: Range<Vec<u8>>) -> impl Iterator<Item = Result<Record>> + '_ {
        let mut rows = self.rows(partitions, keys).filter(|row| !is_mark(row)).peekable();
        std::iter::from_fn(move || {
            let first = rows.next()?;
            Some(read_record(first, &mut rows))
        })
    }

    pub(super) fn digest(&self) -> Result<Vec<u8>> {
        let mut digest = Digest::default();
        for record in self.records(0..PARTITIONS, all_keys()) {
            let record = record?;
            digest.add(&record);
        }
        Ok(digest.finish())
    }

    /// Writes the whole namespace of a stopped service as lines of JSON, for [`Store::import`]. Returns the number of records.
    ///
    /// # Errors
    /// If this store is not from [`Store::open_stopped`], or the storage or the output fails.
    pub fn export(&self, mut output: impl Write) -> Result<u64> {
        self.require_stopped()?;
        let mut digest = Digest::default();
        let first_line = Json::object([("kind", Json::text("namespace")), ("format", Json::number(FORMAT))]);
        writeln!(output, "{first_line}")?;
        let count = write_records(self.records(0..PARTITIONS, all_keys()), &mut output, Some(&mut digest))?;
        let last_line = Json::object([("kind", Json::text("end")), ("digest", Json::hex(&digest.finish()))]);
        writeln!(output, "{last_line}")?;
        output.flush()?;
        Ok(count)
    }

    /// Writes the states, reminders and publications of a class as lines of JSON, for [`Store::import`]. Returns the number of records.
    ///
    /// # Errors
    /// If the storage or the output fails.
    pub fn export_class(&self, class: &str, output: impl Write) -> Result<u64> {
        let records_in = |table| self.records(0..PARTITIONS, rows::starting_with(&of_class(table, class)));
        write_records(TABLES_OF_ENTITIES.into_iter().flat_map(records_in), output, None)
    }

    /// As [`Store::export_class`], for one entity. [`Store::import`] has an example.
    ///
    /// # Errors
    /// If the storage or the output fails.
    pub fn export_entity(&self, entity: &StoredAddress, output: impl Write) -> Result<u64> {
        let records_in = |table| self.records(entity.partitions(), entity.keys_in(table));
        write_records(TABLES_OF_ENTITIES.into_iter().flat_map(records_in), output, None)
    }
}
