//! The limits of all requests. They decide which writes are refused, so all replicas of a shard must have the same limits.

pub const NAME_BYTES_MAX: usize = 255;
pub const KEY_BYTES_MAX: usize = 1_024;
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// The size of an encoded record other than a user's value: a task specification with its inline arguments, an actor or a node.
pub const RECORD_BYTES_MAX: usize = 1 << 20;
/// The size of a checkpoint that is stored inline in its record. A larger checkpoint belongs in an object.
pub const CHECKPOINT_BYTES_MAX: usize = 100 << 10;
/// The number of items in one write (task specifications, ids, call log entries or events), or of ids in one read.
pub const BATCH_LEN_MAX: usize = 4_096;
/// The number of rows in one page of a listing, whatever limit is requested.
pub const PAGE_LEN_MAX: usize = 1_024;
/// The size after which a page of a listing ends.
pub const PAGE_BYTES_MAX: usize = 4 << 20;
/// The number of nodes that store one object.
pub const LOCATIONS_MAX: usize = 4_096;
/// The number of bundles of one placement group.
pub const BUNDLES_MAX: usize = 1_024;
/// The number of call log entries of one actor between two checkpoints.
pub const CALL_LOG_LEN_MAX: u64 = 1 << 20;
/// The number of call log entries or events that one write drops.
pub const TRIM_LEN_MAX: u64 = 4_096;
/// The row of a job stays until this many other jobs have started after the job's end.
pub const JOBS_KEPT: u32 = 1_000;
/// The minimum time for which the row of a dead node stays: a week.
pub const DEAD_NODE_KEPT_MS: u64 = 7 * 86_400_000;
/// The number of events of one shard. The oldest are dropped first.
pub const EVENTS_MAX: u64 = 16_384;
/// The total size of the label and the message of one event.
pub const EVENT_BYTES_MAX: usize = 8 << 10;
/// A counter never reaches this value, so a row with a higher counter is damaged.
pub const COUNT_MAX: u64 = u64::MAX >> 1;
pub const LEASE_MS_MAX: u64 = 3_600_000;
