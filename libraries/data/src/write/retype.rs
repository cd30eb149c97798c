//! Gives all files of one write the same types before the commit, since other tools take the types of all files from the first file.

use std::{collections::HashSet, sync::Arc};

use actinic::Runtime;
use arrow::datatypes::{Field, Schema, SchemaRef};

use super::{encode::for_parquet, Part};
use crate::{
    execute::Limits,
    read::parquet_schema,
    store::{concurrently, Location, Stamp},
    tasks::retype_file,
    types::{plain_type, wider},
    unite::first_difference,
    RecordBatch, Result, Table,
};

/// Widens `columns` to also hold the types `found` in `file`, which an earlier run has written.
fn widened(columns: &Schema, file: &Stamp, found: &Schema) -> Result<SchemaRef> {
    let mut fields: Vec<Field> = columns.fields().iter().map(|field| Field::clone(field)).collect();
    for stored in found.fields() {
        let stored_type = plain_type(stored.data_type());
        let name = stored.name();
        let misfit =
            || file.error(format!("its column `{name}` of the type {stored_type} does not fit the later files"));
        let field = fields.iter_mut().find(|field| field.name() == name).ok_or_else(misfit)?;
        let both = wider(&plain_type(field.data_type()), &stored_type).ok_or_else(misfit)?;
        field.set_data_type(both);
    }
    Ok(Arc::new(Schema::new(fields)))
}

/// The files of a Parquet write, by their paths below the folder.
pub(super) struct OwnFiles<'a> {
    pub(super) folder: &'a Location,
    pub(super) all: &'a [String],
    /// The number of files at the start of `all` that an earlier run has written.
    pub(super) resumed: usize,
}

/// Rewrites the files that lack the common column types, and returns an empty table with those types. `columns` has the types of this run's
/// blocks; resumed files can widen them.
pub(super) fn retype(files: OwnFiles<'_>, part: &Part, columns: &Table, limits: Limits) -> Result<Table> {
    let own_paths: HashSet<&String> = files.all.iter().collect();
    let resumed: HashSet<&String> = files.all[..files.resumed].iter().collect();
    let mut entries = files.folder.list()?;
    entries.retain(|entry| own_paths.contains(&entry.name));
    let schemas = concurrently(&entries, |entry| parquet_schema(&entry.stamp))?;

    let mut schema = for_parquet(columns)?.schema();
    for (entry, found) in entries.iter().zip(&schemas) {
        if resumed.contains(&entry.name) {
            schema = widened(&schema, &entry.stamp, found)?;
        }
    }
    let columns = Table::new_empty(schema);
    let stored = part.stored(&columns)?;
    let differing =
        entries.into_iter().zip(schemas).filter(|(_, found)| first_difference(found, stored.schema_ref()).is_some());
    let stamps: Vec<Stamp> = differing.map(|(entry, _)| entry.stamp).collect();

    let rt = Runtime::current()?;
    for batch in stamps.chunks(limits.blocks_max(&rt)) {
        let mut tasks = Vec::with_capacity(batch.len());
        for stamp in batch {
            let options = retype_file.options().num_cpus(limits.task_cpus());
            tasks.push(options.remote(part.clone(), stamp.clone(), RecordBatch::from(stored.clone())));
        }
        // All tasks are awaited before the first error is returned, so that no file is written after the run has returned.
        let results: Vec<_> = tasks.iter().map(|task| task.get()).collect();
        for result in results {
            result?;
        }
    }
    Ok(columns)
}
