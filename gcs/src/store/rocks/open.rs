//! Opens a store: checks that the folder belongs to this replica, and removes an old stage, a partial installation and views.
//!
//! Invariants:
//! - If a store belongs to another replica or has a newer format, none of its files is changed.
//! - A store is raised to this build's format before this build writes a row, so older builds refuse the store.
//! - A folder with a damaged store is never treated as a new store.

use std::{fs, os::unix::fs::DirBuilderExt, path::Path};

use rocksdb::{Cache, ColumnFamilyDescriptor, IteratorMode, WriteBatch, WriteOptions, DEFAULT_COLUMN_FAMILY_NAME};

use super::{
    super::{Column, Unusable},
    failure::unusable,
    families::{drop_if_used, shared_columns, Families, Generation},
    identity::{format_encoded, FORMAT_KEY, IDENTITY_KEY},
    view, wal, Db, RocksOptions, RocksStore, StoreIdentity, GENERATION_KEY,
};

/// The file with the name of RocksDB's newest manifest. Every store has it.
const CURRENT_FILE: &str = "CURRENT";

pub(super) fn open(path: &Path, identity: StoreIdentity, options: RocksOptions) -> Result<RocksStore, Unusable> {
    // The rows contain data of programs, which other users must not read.
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Unusable::Folder)?;
    let cache = Cache::new_lru_cache(options.cache_bytes_max);
    let mut db_options = options.database().map_err(unusable)?;
    let has_store = path.join(CURRENT_FILE).try_exists().map_err(Unusable::Folder)?;
    let family_names: Vec<String> = if has_store {
        match identity_of(path) {
            Ok(found) => identity.check(found)?,
            Err(newer @ Unusable::Newer { .. }) => return Err(newer),
            // The store is in use, damaged or incomplete. The steps below tell these apart.
            Err(_) => {}
        }
        wal::check(path)?;
        Db::list_cf(&db_options, path).map_err(unusable)?
    } else {
        refuse_remains(path)?;
        db_options.create_if_missing(true);
        db_options.create_missing_column_families(true);
        // Creating all families at once is faster than creating them one by one. The default family is listed, too, because it would
        // otherwise get the unbounded default options of RocksDB.
        let columns = Column::ALL.iter().map(|column| Generation::Even.family(*column));
        columns.chain([DEFAULT_COLUMN_FAMILY_NAME.to_owned()]).collect()
    };
    let descriptors = family_names.into_iter().map(|name| ColumnFamilyDescriptor::new(name, options.family(&cache)));
    let mut db = Db::open_cf_descriptors(&db_options, path, descriptors).map_err(unusable)?;
    let generation = check_and_update_head(&db, identity)?;
    clear_generation(&mut db, generation.other())?;
    view::clear(path).map_err(Unusable::Folder)?;
    let families = Families::new(generation);
    Ok(RocksStore { db, path: path.to_owned(), options, cache, families, dirty: false, failed: None })
}

/// Reads the identity without running RocksDB's recovery, which rewrites files.
pub(super) fn identity_of(path: &Path) -> Result<StoreIdentity, Unusable> {
    // Check the folder first, since the bindings would create a missing folder.
    fs::metadata(path.join(CURRENT_FILE)).map_err(Unusable::Folder)?;
    let options = RocksOptions::default().database().map_err(unusable)?;
    let fails_if_log_exists = false;
    let db = Db::open_cf_for_read_only(&options, path, [DEFAULT_COLUMN_FAMILY_NAME], fails_if_log_exists)
        .map_err(unusable)?;
    let read = |key| {
        let value = db.get(key).map_err(unusable)?;
        value.ok_or_else(|| Unusable::Damaged("it has no identity".to_owned()))
    };
    let format = read(FORMAT_KEY)?;
    let identity = read(IDENTITY_KEY)?;
    StoreIdentity::stored(&format, &identity)
}

/// Refuses a folder with tables or logs, but without `CURRENT`: RocksDB would create a new store there.
fn refuse_remains(path: &Path) -> Result<(), Unusable> {
    for entry in fs::read_dir(path).map_err(Unusable::Folder)? {
        let name = entry.map_err(Unusable::Folder)?.file_name();
        let extension = Path::new(&name).extension();
        if wal::is_log(Path::new(&name)) || extension.is_some_and(|extension| extension == "sst") {
            return Err(Unusable::Damaged(format!("there is {} but no {CURRENT_FILE}", name.display())));
        }
    }
    Ok(())
}

/// Checks the head of the store: its format, identity and generation. Returns the current generation.
///
/// A new store gets its head here. An earlier format is raised to this build's format.
fn check_and_update_head(db: &Db, identity: StoreIdentity) -> Result<Generation, Unusable> {
    let format = db.get(FORMAT_KEY).map_err(unusable)?;
    let stored_identity = db.get(IDENTITY_KEY).map_err(unusable)?;
    let generation = db.get(GENERATION_KEY).map_err(unusable)?;
    let has_no_head = format.is_none() && stored_identity.is_none() && generation.is_none();
    if has_no_head && is_empty(db)? {
        write_head(db, identity, Generation::Even)?;
        return Ok(Generation::Even);
    }
    let (Some(format), Some(stored_identity)) = (format, stored_identity) else {
        return Err(Unusable::Damaged("it has no identity".to_owned()));
    };
    let found = StoreIdentity::stored(&format, &stored_identity)?;
    identity.check(found)?;
    let Some(generation) = generation.as_deref().and_then(Generation::decoded) else {
        return Err(Unusable::Damaged("its generation is neither of two".to_owned()));
    };
    if format != format_encoded() {
        write_head(db, identity, generation)?;
    }
    Ok(generation)
}

/// Whether there are no rows: the store is new, or its creation was interrupted.
fn is_empty(db: &Db) -> Result<bool, Unusable> {
    for column in Column::ALL {
        for generation in [Generation::Even, Generation::Odd] {
            let Some(family) = db.cf_handle(&generation.family(*column)) else { continue };
            match db.iterator_cf(family, IteratorMode::Start).next() {
                Some(Ok(_row)) => return Ok(false),
                Some(Err(error)) => return Err(unusable(error)),
                None => {}
            }
        }
    }
    Ok(true)
}

fn write_head(db: &Db, identity: StoreIdentity, generation: Generation) -> Result<(), Unusable> {
    let mut head = WriteBatch::default();
    head.put(FORMAT_KEY, format_encoded());
    head.put(IDENTITY_KEY, identity.encoded());
    head.put(GENERATION_KEY, generation.encoded());
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    db.write_opt(head, &synced).map_err(unusable)
}

/// Drops a generation that is not current. It is a stage that will not be installed, or the state that an installation has replaced.
fn clear_generation(db: &mut Db, generation: Generation) -> Result<(), Unusable> {
    for column in shared_columns() {
        drop_if_used(db, &generation.family(column)).map_err(unusable)?;
    }
    Ok(())
}
