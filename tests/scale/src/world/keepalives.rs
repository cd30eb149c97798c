//! Keepalives between nodes.
//!
//! An idle direction of a TCP connection carries an empty segment each second, which shows the other end that the
//! connection is alive (`net/session.rs`). A connection on demand sends them for ten seconds after its last
//! message. They do not affect this simulation, because faults break connections explicitly. So they
//! are no events, but are computed from the times of other messages.

use rustc_hash::FxHashMap;

use super::World;
use crate::{meter::Count, model::MS};

/// The idle time after which a keepalive is sent, as in `net/session.rs`.
const QUIET_NS: u64 = 1_000 * MS;
/// The idle time after which a connection on demand is closed.
const IDLE_NS: u64 = 10 * QUIET_NS;
const KEEPALIVE_BYTES: u64 = actinic_actors::net::session::core::HEADER_BYTES as u64;

/// The last message in each direction of each connection, and the number of earlier keepalives.
#[derive(Debug, Default)]
pub(super) struct Keepalives {
    since: u64,
    last_sent: FxHashMap<(u32, u32), u64>,
    earlier: u64,
    at_head: u64,
}

impl Keepalives {
    /// A node sends a message to another one.
    pub(super) fn on_request(&mut self, now: u64, from: u32, to: u32, is_kept: bool) {
        let quiet = match (self.last_sent.insert((from, to), now), is_kept) {
            (last, true) => now.saturating_sub(last.unwrap_or(self.since)),
            (last, false) => now.saturating_sub(last.unwrap_or(now)).min(IDLE_NS),
        };
        if !is_kept {
            self.last_sent.entry((to, from)).or_insert(now);
        }
        self.earlier += quiet / QUIET_NS;
        self.at_head += if to == 0 { quiet / QUIET_NS } else { 0 };
    }
}

impl World {
    /// Starts counting.
    pub(crate) fn start_counting_keepalives(&mut self) {
        self.keepalives = Keepalives { since: self.now, ..Keepalives::default() };
    }

    /// The keepalives of all nodes since the start of counting, and those that the head has received.
    pub(crate) fn keepalives_since(&self) -> [Count; 2] {
        let Keepalives { since, last_sent, earlier, at_head } = &self.keepalives;
        let mut all = *earlier;
        let mut head = *at_head;
        for (from, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.alive) {
            for to in node.router.keys() {
                let last = last_sent.get(&(from as u32, *to)).unwrap_or(since);
                let longest = if self.keeps_connected(from as u32, *to) { u64::MAX } else { IDLE_NS };
                let quiet = self.now.saturating_sub(*last).min(longest) / QUIET_NS;
                all += quiet;
                head += if *to == 0 { quiet } else { 0 };
            }
        }
        [all, head].map(|frames| Count { frames, bytes: frames * KEEPALIVE_BYTES })
    }
}
