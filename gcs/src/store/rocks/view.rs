//! Views of the shared state, as checkpoints of RocksDB.
//!
//! A checkpoint consists of hard links to tables, which never change. It costs a flush, but no copy. A checkpoint is a separate database,
//! so another thread can read it for any length of time without affecting the store. The checkpoint's folder is removed when the view is
//! dropped, or when the store is opened again.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use rocksdb::{
    checkpoint::Checkpoint, BlockBasedOptions, Cache, ColumnFamilyDescriptor, LogLevel, Options, ReadOptions,
};

use super::{
    super::{Column, Cursor, StoreError, View},
    failure::failure,
    families::{shared_columns, Generation},
    Db,
};

/// The subfolder for views.
const FOLDER: &str = "views";

/// The size of the block cache. A view is read once, from start to end.
const CACHE_BYTES: usize = 1 << 20;

/// The maximum number of open files of a view.
const OPEN_FILES_MAX: i32 = 64;

/// Makes the names of views unique in this process. A view that outlives its store must not remove the folder of a later view.
static NEXT_VIEW: AtomicU64 = AtomicU64::new(0);

/// Removes the views that a crash left behind.
pub(super) fn clear(store: &Path) -> io::Result<()> {
    match fs::remove_dir_all(store.join(FOLDER)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A folder that is removed on drop.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        // If this fails, the folder is removed when the store is opened again.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A view as a checkpoint. The order of the fields matters: the database closes before its files are removed.
pub(super) struct RocksView {
    db: Db,
    generation: Generation,
    _folder: Folder,
}

impl RocksView {
    /// Creates a view of `db` in the folder `store`.
    pub(super) fn of(db: &Db, store: &Path, generation: Generation) -> Result<Self, StoreError> {
        let views = store.join(FOLDER);
        fs::create_dir_all(&views).map_err(|source| StoreError::Io { column: Column::Meta, source })?;
        let number = NEXT_VIEW.fetch_add(1, Ordering::Relaxed);
        let folder = Folder(views.join(format!("{}-{number}", process::id())));
        let families = shared_columns().map(|column| generation.family(column));
        let families = families.filter(|name| db.cf_handle(name).is_some()).collect();
        let to_store_error = |error| failure(Column::Meta, error);
        let checkpoint = Checkpoint::new(db).map_err(to_store_error)?;
        checkpoint.create_checkpoint(&folder.0).map_err(to_store_error)?;
        let db = open(&folder.0, families).map_err(to_store_error)?;
        Ok(Self { db, generation, _folder: folder })
    }
}

/// Opens the families of the view. The checkpoint may also contain a stage, which is ignored.
fn open(path: &Path, families: Vec<String>) -> Result<Db, rocksdb::Error> {
    let mut tables = BlockBasedOptions::default();
    tables.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    let families = families.into_iter().map(|name| {
        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        ColumnFamilyDescriptor::new(name, options)
    });
    let mut options = Options::default();
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_log_level(LogLevel::Error);
    let fails_if_log_exists = false;
    Db::open_cf_descriptors_read_only(&options, path, families, fails_if_log_exists)
}

impl View for RocksView {
    fn rows(&self, after: Option<&Cursor>, bytes_max: usize) -> Result<Vec<(Column, Bytes, Bytes)>, StoreError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for column in shared_columns() {
            if let Some((last_column, _)) = after
                && column < *last_column
            {
                continue;
            }
            let Some(family) = self.db.cf_handle(&self.generation.family(column)) else { continue };
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            let mut cursor = self.db.raw_iterator_cf_opt(family, options);
            match after {
                Some((last_column, last_key)) if *last_column == column => {
                    cursor.seek(last_key);
                    if cursor.key() == Some(last_key) {
                        cursor.next();
                    }
                }
                _ => cursor.seek_to_first(),
            }
            while let Some((key, value)) = cursor.item() {
                if bytes >= bytes_max && !rows.is_empty() {
                    return Ok(rows);
                }
                bytes += key.len() + value.len();
                rows.push((column, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                cursor.next();
            }
            cursor.status().map_err(|error| failure(column, error))?;
        }
        Ok(rows)
    }
}
