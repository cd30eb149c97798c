//! The parameters of the simulation: the costs of everything outside of the cores.
//!
//! Each constant has the place where it was measured, always on machines with two virtual cores. *Table* is the output
//! of `make bench`, and the others come from the floors of the reference machine. The cost of the cores is
//! measured while they run.

/// The unit of virtual time is one nanosecond.
pub(crate) const MS: u64 = 1_000_000;

/// The costs in nanoseconds and bytes.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// A message between two processes of a machine: half of a round trip over a Unix socket between threads that sleep
    /// on different processors (table: 20 to 47 µs, the middle).
    pub(crate) unix_ns: u64,
    /// A message between two nodes: half of a round trip over TCP between sleeping threads (table: one task on another
    /// node takes 10.7–11.7 µs, a third to a quarter of this, so 43 µs; this is loopback without a switch).
    pub(crate) tcp_ns: u64,
    /// The bandwidth of a node in bytes for each second: one TCP stream, 2.5 GB/s.
    pub(crate) tcp_bytes_per_s: u64,
    /// A message to an actor on another arbiter: half of the round trip of Actix, 89 µs.
    pub(crate) mail_ns: u64,
    /// A message to an actor on the same arbiter: Actix, 1.0 µs.
    pub(crate) same_arbiter_ns: u64,
    /// Decoding a frame and encoding it again: rmp-serde, 260 ns in each direction including its surroundings.
    pub(crate) frame_ns: u64,
    /// The submission of a task by its owner. Bench row "tasks through worker processes" (table: 700–773 k/s): the
    /// driver needs 1.36 µs for a task, half of it before it is sent.
    pub(crate) submit_ns: u64,
    /// The receipt of a result by the owner: the other half.
    pub(crate) done_ns: u64,
    /// An empty task at its worker: the same time, since both processes are busy in that row.
    pub(crate) run_ns: u64,
    /// The time from the start of a worker process until it is ready.
    pub(crate) start_ns: u64,
    /// The size of the driver's executable, which each node fetches once: an example in release mode with all symbols.
    pub(crate) exe_bytes: u64,
    /// The time until a node detects the end of a process.
    pub(crate) exit_ns: u64,
    /// Added to each message from a local scheduler to its worker pool: the delay of a lease by a slow scheduler.
    pub(crate) each_lease_ns: u64,
    /// The maximum random delay of a message as a multiple of its normal time. 0 disables it.
    pub(crate) jitter: u64,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            unix_ns: 17_000,
            tcp_ns: 21_500,
            tcp_bytes_per_s: 2_500_000_000,
            mail_ns: 44_500,
            same_arbiter_ns: 1_000,
            frame_ns: 520,
            submit_ns: 680,
            done_ns: 680,
            run_ns: 1_360,
            start_ns: 30 * MS,
            exe_bytes: 12 << 20,
            exit_ns: 2 * MS,
            each_lease_ns: 0,
            jitter: 0,
        }
    }
}

impl Model {
    /// The time for sending this number of bytes from a node.
    pub(crate) fn wire_ns(&self, bytes: u64) -> u64 {
        (u128::from(bytes) * 1_000_000_000 / u128::from(self.tcp_bytes_per_s.max(1))) as u64
    }
}
