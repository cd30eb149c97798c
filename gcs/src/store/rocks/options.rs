//! Settings of a store on disk. All memory and files that RocksDB uses as caches have bounds here.

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, LogLevel, Options};

use super::super::Durability;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// A table is rewritten if at least `DELETIONS_MAX` of `DELETIONS_WINDOW` consecutive rows are deletions. It is also rewritten if the
/// share of deletions in all its rows reaches `DELETIONS_RATIO_MAX`.
const DELETIONS_WINDOW: usize = 4_096;
const DELETIONS_MAX: usize = 2_048;
const DELETIONS_RATIO_MAX: f64 = 0.3;

const BLOOM_BITS_PER_KEY: f64 = 10.0;

/// The settings of a [`RocksStore`](super::RocksStore). The default suits a shard of up to some tens of gigabytes, with less than
/// 200 MB of memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// What a sync waits for.
    pub durability: Durability,
    /// The size of the memory for rows that are not in tables yet, over all columns.
    pub write_buffer_bytes_max: usize,
    /// The size of the cache for blocks, indexes and filters of tables.
    pub cache_bytes_max: usize,
    /// The size of the write-ahead log above which rows are written to tables, so that the log can be truncated. It bounds the time
    /// to open the store, since opening reads the log.
    pub wal_bytes_max: u64,
    /// The maximum number of open table files. About 20 further files are needed.
    pub open_files_max: u16,
    /// The number of threads that write and merge tables.
    pub background_jobs_max: u16,
    /// The age in seconds at which a table is rewritten, so that deleted rows leave the disk.
    pub rewrite_after_s: u64,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            durability: Durability::default(),
            write_buffer_bytes_max: 64 * MIB,
            cache_bytes_max: 64 * MIB,
            wal_bytes_max: 64 * MIB as u64,
            open_files_max: 512,
            background_jobs_max: 2,
            rewrite_after_s: 24 * 60 * 60,
        }
    }
}

impl RocksOptions {
    /// The options of the database.
    ///
    /// # Errors
    /// If RocksDB does not know an option that is set by name. This does not happen with the version in use.
    pub(super) fn database(&self) -> Result<Options, rocksdb::Error> {
        // These two options have no functions in the API.
        // - `track_and_verify_wals`: each log records the end of the previous log, so a missing log is noticed.
        // - `avoid_flush_during_shutdown`: closing writes no tables.
        let named = "track_and_verify_wals=true;avoid_flush_during_shutdown=true";
        let mut options = Options::default().get_options_from_string(named)?;
        // A torn end of the log is truncated. Damage before the end is an error; see also `wal`.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        // Rows that bypass the write-ahead log must be written to tables together: see `persist`.
        options.set_atomic_flush(true);
        // There is only one writing thread.
        options.set_allow_concurrent_memtable_write(false);
        options.set_enable_write_thread_adaptive_yield(false);
        // The log is buffered until a sync, which then needs one system call for all batches.
        options.set_manual_wal_flush(true);
        options.set_db_write_buffer_size(self.write_buffer_bytes_max);
        options.set_max_total_wal_size(self.wal_bytes_max);
        options.set_max_open_files(i32::from(self.open_files_max));
        options.set_max_background_jobs(i32::from(self.background_jobs_max));
        options.set_bytes_per_sync(MIB as u64);
        options.set_manifest_preallocation_size(64 * KIB);
        options.set_max_manifest_file_size(4 * MIB);
        // These settings limit RocksDB's diagnostic log, which is useful only after a failure.
        options.set_log_level(LogLevel::Warn);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(MIB);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_skip_stats_update_on_db_open(true);
        Ok(options)
    }

    /// The options of one column family.
    pub(super) fn family(&self, cache: &Cache) -> Options {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(cache);
        let is_block_based = false;
        tables.set_bloom_filter(BLOOM_BITS_PER_KEY, is_block_based);
        // Indexes and filters are in the cache, so they count towards its size.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        let mut options = Options::default();
        options.set_block_based_table_factory(&tables);
        options.set_compression_type(DBCompressionType::None);
        options.set_write_buffer_size((self.write_buffer_bytes_max / 4).max(64 * KIB));
        // Most of the many families are small, so their buffers grow in small steps. The first steps of all families together must fit into
        // `write_buffer_bytes_max`, or each write would cause a flush.
        options.set_arena_block_size((self.write_buffer_bytes_max / 32).clamp(4 * KIB, 32 * KIB));
        options.set_level_compaction_dynamic_level_bytes(true);
        options.add_compact_on_deletion_collector_factory(DELETIONS_WINDOW, DELETIONS_MAX, DELETIONS_RATIO_MAX);
        options.set_periodic_compaction_seconds(self.rewrite_after_s);
        options
    }
}
