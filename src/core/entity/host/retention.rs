//! `Sweeper`: the component of a host that finds the runs which have outlasted the retention of their workflow.
//!
//! The sweeper reads the stored runs of a partition when the host acquires the partition, and then at intervals. So a retention also
//! applies to runs that have ended before the retention was set. The run itself checks its expiry again, and deletes its rows.

use std::{
    sync::{
        atomic::{AtomicUsize, Ordering},
        Arc,
    },
    time::{Duration, Instant},
};

use actinic_actors::{
    entities::{
        component::{Component, Next},
        core::run::CLASS,
    },
    runtime::engine::Engine,
    sorted::SortedMap,
};

use super::{tenure::Tenure, Host, Partition};
use crate::{
    entity::{
        pace::{self, now_ms},
        record::{
            address::Address,
            wire::{Action, Delivery, Message, Urgency},
        },
        store::{state_of_run, Store},
        warning::warn,
    },
    object_ref::opaque::Opaque,
};

/// The number of sweeps within the shortest retention. A run is deleted at most one sweep interval late.
const SWEEPS_PER_RETENTION: u32 = 8;
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(86_400);
/// The number of runs that are activated at once.
const OPEN_MAX: usize = 64;

/// The name of a workflow, and its option `retention`.
#[cfg_attr(not(feature = "workflows"), allow(unreachable_pub, reason = "only workflows export it"))]
pub struct Retention(pub &'static str, pub fn() -> Duration);

inventory::collect!(Retention);

fn retention_ms(workflow: &str) -> Option<u64> {
    let Retention(_, retention) =
        inventory::iter::<Retention>.into_iter().find(|Retention(name, _)| *name == workflow)?;
    Some(u64::try_from(retention().as_millis()).unwrap_or(u64::MAX))
}

pub(super) struct Sweeper {
    host: Arc<Host>,
    interval: Duration,
    /// When the current interval began.
    began: Instant,
    /// The epochs of the partitions that the sweeper has read since `began`.
    swept: SortedMap<u16, u64>,
    /// The runs that are due for an `expire` call, each with its retention in milliseconds.
    due: Vec<(Address, u64)>,
    /// The number of calls without an answer.
    open: Arc<AtomicUsize>,
}

impl Sweeper {
    /// Returns `None` if no workflow has a retention.
    pub(crate) fn new(host: Arc<Host>) -> Option<Self> {
        let retentions = inventory::iter::<Retention>.into_iter().map(|Retention(_, retention)| retention());
        let shortest = retentions.min()?;
        let interval = (shortest / SWEEPS_PER_RETENTION).clamp(INTERVAL_MIN, INTERVAL_MAX);
        let swept = SortedMap::new();
        Some(Self { host, interval, began: pace::instant(), swept, due: Vec::new(), open: Arc::default() })
    }

    /// Reads the stored runs of `tenures`, and adds the expired runs to `due`.
    fn find_due(&mut self, tenures: &[Arc<Tenure>]) -> crate::Result<()> {
        let Some(first) = tenures.first() else { return Ok(()) };
        let storage = first.storage()?;
        let store = Store::reading(storage);
        let partitions = tenures.iter().map(|tenure| tenure.partition).collect();
        for rows in store.entity_rows(CLASS, partitions) {
            if self.host.is_closed() {
                break;
            }
            let rows = rows?;
            let Some(((workflow, _), run)) = state_of_run(&rows) else { continue };
            if let Some(retention) = retention_ms(&workflow)
                && run.expiry(retention, now_ms()).is_some()
            {
                self.due.push((rows.address, retention));
            }
        }
        Ok(())
    }

    /// Calls `expire` on a run. If the call fails, the next sweep finds the run again.
    fn expire(&self, to: Address, retention_ms: u64) {
        let input = Opaque::of(&(retention_ms,)).expect("invariant: a number is plain data");
        let open = self.open.clone();
        let bell = self.host.sweeper.clone();
        open.fetch_add(1, Ordering::AcqRel);
        let on_outcome = move |_| {
            let was_last = open.fetch_sub(1, Ordering::AcqRel) == 1;
            if was_last {
                bell.ring();
            }
        };
        let message = Message { action: Action::live(&to, "expire", input, None, None), to };
        self.host.submit(message, Delivery::of_call(None, Urgency::default(), Box::new(on_outcome)));
    }
}

impl Component for Sweeper {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.host.is_closed() || engine.actors.port.is_draining() {
            return Next::End;
        }
        if self.open.load(Ordering::Acquire) > 0 {
            return Next::RING;
        }
        if !self.due.is_empty() {
            let batch = self.due.split_off(self.due.len().saturating_sub(OPEN_MAX));
            for (run, retention_ms) in batch {
                self.expire(run, retention_ms);
            }
            self.host.flush(engine);
            return Next::Now;
        }
        let elapsed = pace::instant() - self.began;
        if elapsed >= self.interval {
            self.began = pace::instant();
            self.swept.clear();
        }
        let mut unswept = Vec::new();
        for tenure in self.host.partitions.iter().filter_map(Partition::tenure) {
            let swept_epoch = self.swept.insert(tenure.partition, tenure.epoch);
            if swept_epoch != Some(tenure.epoch) {
                unswept.push(tenure);
            }
        }
        if unswept.is_empty() {
            return Next::within(self.interval.saturating_sub(pace::instant() - self.began));
        }
        if let Err(error) = self.find_due(&unswept) {
            warn(|| format!("expired runs stay until the next search for them: {error}"));
        }
        // A search can take longer than the interval, so leave at least half an interval until the next search.
        if let Some(half_interval_ago) = pace::instant().checked_sub(self.interval / 2) {
            self.began = self.began.max(half_interval_ago);
        }
        Next::Now
    }
}
