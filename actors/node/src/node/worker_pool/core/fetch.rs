//! Chooses the nodes from which to fetch missing executables. The shell receives the chunks.
//!
//! The driver's node has the executable, and [names a source](super::spread). If that source fails, the nodes of all drivers with this
//! executable are asked next, and then any node that may have run the job's tasks.
//!
//! Invariants:
//! - One node at a time is asked for an executable. A node that has refused is not asked again.
//! - If no connected node has the executable, no worker remains in the starting phase. The job tries again when the driver's node or
//!   another node connects, or when the executable arrives.
//! - The executable of a detached actor is requested until it is here, since a driver can bring it to any node.

use actinic_actors_base::sorted::SortedMap;
use actinic_actors_wire::protocol::{ExecutableHash, JobCode, SpreadMessage};
use actinic_gcs::{JobId, NodeId, WorkerId};

use super::{WorkerPhase, WorkerPoolCore, WorkerPoolEffect, SUSPENSION_TICKS};

/// A fetch in progress.
pub(super) struct Fetch {
    /// The node that was asked last.
    from: NodeId,
    /// The node that chooses the source: the driver's node, if it was connected when the fetch began.
    chooser: Option<NodeId>,
    /// Whether the answer of the chooser is outstanding.
    awaits_source: bool,
    starts: Starts,
    /// Nodes that do not have the executable, with their answers.
    without: SortedMap<NodeId, String>,
}

impl Fetch {
    /// Reports the end of this fetch to the chooser, which frees the source for other nodes.
    fn report_end(&self, exe: ExecutableHash, has_copy: bool, effects: &mut Vec<WorkerPoolEffect>) {
        if let Some(chooser) = self.chooser {
            effects.push(WorkerPoolEffect::Spread(chooser, exe, SpreadMessage::Ended { has_copy }));
        }
    }
}

/// The executable of detached actors.
pub(super) struct KeptExecutable {
    code: JobCode,
    /// The number of calls of `on_keep` that no `on_release` has undone.
    holds: usize,
    failure: Option<FetchFailure>,
}

/// The failure of the last fetch of an executable.
struct FetchFailure {
    why: String,
    /// The ticks until the next fetch.
    ticks_left: u32,
}

const NO_SOURCE: &str =
    "no connected node has it; start a node that has it, or connect a driver with the same executable";

/// The workers to start when the executable is complete. An entry with `None` needs the executable stored, but starts no worker.
type Starts = Vec<(Option<WorkerId>, JobCode)>;

impl WorkerPoolCore {
    /// The executable of a new worker is missing on this node.
    pub fn on_code_missing(&mut self, worker: WorkerId, code: JobCode, effects: &mut Vec<WorkerPoolEffect>) {
        self.want(Some(worker), code, effects);
    }

    /// A detached actor exists. Its executable is fetched at once, so that the actor can be restarted after the loss of its
    /// driver's node.
    pub fn on_keep(&mut self, code: JobCode, is_here: bool, effects: &mut Vec<WorkerPoolEffect>) {
        let new = || KeptExecutable { code: code.clone(), holds: 0, failure: None };
        self.keeps.entry(code.exe).or_insert_with(new).holds += 1;
        if !is_here {
            self.want(None, code, effects);
        }
    }

    /// Undoes one [`WorkerPoolCore::on_keep`].
    pub fn on_release(&mut self, exe: ExecutableHash, effects: &mut Vec<WorkerPoolEffect>) {
        let Some(kept) = self.keeps.get_mut(&exe) else { return };
        kept.holds -= 1;
        if kept.holds == 0 {
            self.keeps.remove(&exe);
            self.forget_starts(|worker, code| worker.is_none() && code.exe == exe, effects);
            self.report_if_unused(exe, effects);
        }
    }

    /// A tick: repeats the failed fetches for detached actors.
    pub(super) fn fetch_missing(&mut self, effects: &mut Vec<WorkerPoolEffect>) {
        let mut due = Vec::new();
        for kept in self.keeps.values_mut().filter(|kept| !self.fetches.contains_key(&kept.code.exe)) {
            match &mut kept.failure {
                Some(FetchFailure { ticks_left: 0, .. }) => due.push(kept.code.clone()),
                Some(failure) => failure.ticks_left -= 1,
                None => {}
            }
        }
        for code in due {
            self.want(None, code, effects);
        }
    }

    /// A sentence for each executable of detached actors that could not be fetched.
    #[must_use]
    pub fn missing_executables(&self) -> Vec<String> {
        let describe = |kept: &KeptExecutable| {
            let FetchFailure { why, .. } = kept.failure.as_ref()?;
            Some(format!(
                "the executable {} of the detached actors of job {} is missing: {why}",
                kept.code.exe,
                kept.code.job.origin()
            ))
        };
        self.keeps.values().filter_map(describe).collect()
    }

    fn set_failure(&mut self, exe: ExecutableHash, failure: Option<FetchFailure>) {
        if let Some(kept) = self.keeps.get_mut(&exe) {
            kept.failure = failure;
        }
    }

    fn want(&mut self, worker: Option<WorkerId>, code: JobCode, effects: &mut Vec<WorkerPoolEffect>) {
        let exe = code.exe;
        if let Some(fetch) = self.fetches.get_mut(&exe) {
            fetch.starts.push((worker, code));
            return;
        }
        let from = code.driver.node;
        let chooser = self.connected.contains(&from).then_some(from);
        let awaits_source = chooser.is_some();
        let fetch = Fetch { from, chooser, awaits_source, starts: vec![(worker, code)], without: SortedMap::new() };
        if !awaits_source {
            self.ask_source(exe, fetch, effects);
            return;
        }
        self.fetches.insert(exe, fetch);
        effects.push(WorkerPoolEffect::Spread(from, exe, SpreadMessage::Wanted));
    }

    pub fn on_spread(
        &mut self,
        from: NodeId,
        exe: ExecutableHash,
        message: SpreadMessage,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        match message {
            SpreadMessage::Wanted => self.spread.on_wanted(exe, from, self.node, effects),
            SpreadMessage::Ended { has_copy } => self.spread.on_ended(exe, from, has_copy, effects),
            SpreadMessage::Source(source) => {
                let Some(fetch) = self.fetches.get_mut(&exe) else { return };
                if !fetch.awaits_source {
                    return;
                }
                fetch.from = source;
                self.continue_fetch(exe, effects);
            }
        }
    }

    fn end_fetch(&mut self, exe: ExecutableHash, has_copy: bool, effects: &mut Vec<WorkerPoolEffect>) -> Starts {
        let Some(fetch) = self.fetches.remove(&exe) else { return Starts::new() };
        fetch.report_end(exe, has_copy, effects);
        fetch.starts
    }

    /// A chunk arrived, and more is missing.
    pub fn on_piece(&mut self, exe: ExecutableHash, effects: &mut Vec<WorkerPoolEffect>) {
        self.continue_fetch(exe, effects);
    }

    fn continue_fetch(&mut self, exe: ExecutableHash, effects: &mut Vec<WorkerPoolEffect>) {
        if let Some(fetch) = self.fetches.remove(&exe) {
            self.ask_source(exe, fetch, effects);
        }
    }

    /// The node that was asked does not have the executable, or cannot read it.
    pub fn on_refused(&mut self, exe: ExecutableHash, why: String, effects: &mut Vec<WorkerPoolEffect>) {
        if let Some(mut fetch) = self.fetches.remove(&exe) {
            fetch.without.insert(fetch.from, why);
            self.ask_source(exe, fetch, effects);
        }
    }

    /// An executable is complete: it was fetched, or a driver has brought it.
    pub fn on_code(&mut self, exe: ExecutableHash, effects: &mut Vec<WorkerPoolEffect>) {
        self.set_failure(exe, None);
        for (worker, code) in self.end_fetch(exe, true, effects) {
            if let Some(worker) = worker {
                effects.push(WorkerPoolEffect::Start(worker, Box::new(code)));
            }
        }
        self.start_missing_of(|code| code.exe == exe, effects);
    }

    /// An executable cannot be stored on this node, so its jobs get no workers here.
    pub fn on_no_code(&mut self, exe: ExecutableHash, reason: &str, effects: &mut Vec<WorkerPoolEffect>) {
        let starts = self.end_fetch(exe, false, effects);
        self.set_failure(exe, Some(FetchFailure { why: reason.to_owned(), ticks_left: SUSPENSION_TICKS }));
        self.give_up_starts(starts, reason, effects);
    }

    fn give_up_starts(&mut self, starts: Starts, reason: &str, effects: &mut Vec<WorkerPoolEffect>) {
        for (_, code) in starts {
            self.workers.retain(|_, worker| worker.job != code.job || worker.phase != WorkerPhase::Starting);
            if let Some(job) = self.jobs.get_mut(&code.job)
                && job.suspended.is_none()
            {
                job.give_up(code.job, reason, effects);
            }
        }
    }

    /// Another node connected.
    pub fn on_node(&mut self, node: NodeId, effects: &mut Vec<WorkerPoolEffect>) {
        self.connected.insert(node);
        // The new node can supply the executables of its own drivers, and possibly those of drivers on disconnected nodes.
        let may_help = |driver_node: &NodeId| {
            let is_disconnected = *driver_node != self.node && !self.connected.contains(driver_node);
            *driver_node == node || is_disconnected
        };
        let driver_nodes: Vec<NodeId> = self.jobs.values().map(|job| job.code.driver.node).filter(may_help).collect();
        self.start_missing_of(|code| driver_nodes.contains(&code.driver.node), effects);
    }

    /// Another node disconnected; it may connect again.
    pub fn on_node_disconnected(&mut self, node: NodeId, effects: &mut Vec<WorkerPoolEffect>) {
        self.connected.remove(&node);
        self.spread.on_node_disconnected(node, effects);
        let interrupted = self.fetches.iter().filter(|(_, fetch)| fetch.from == node).map(|(exe, _)| *exe);
        for exe in interrupted.collect::<Vec<_>>() {
            self.continue_fetch(exe, effects);
        }
    }

    /// Removes the starts that match `is_over` from all fetches, and ends the fetches that have no start left.
    pub(super) fn forget_starts(
        &mut self,
        is_over: impl Fn(Option<WorkerId>, &JobCode) -> bool,
        effects: &mut Vec<WorkerPoolEffect>,
    ) {
        for fetch in self.fetches.values_mut() {
            fetch.starts.retain(|(worker, code)| !is_over(*worker, code));
        }
        let empty = self.fetches.iter().filter(|(_, fetch)| fetch.starts.is_empty()).map(|(exe, _)| *exe);
        for exe in empty.collect::<Vec<_>>() {
            self.end_fetch(exe, false, effects);
            effects.push(WorkerPoolEffect::DropPieces(exe));
        }
    }

    /// Asks a connected node that has not refused: the present source if possible, or else a driver's node, or else any node.
    /// If there is no such node, the fetch fails.
    fn ask_source(&mut self, exe: ExecutableHash, fetch: Fetch, effects: &mut Vec<WorkerPoolEffect>) {
        let Fetch { starts, without, .. } = &fetch;
        let driver_nodes = || starts.iter().map(|(_, code)| code.driver.node);
        let may_have = |node: &NodeId| self.connected.contains(node) && !without.contains_key(node);
        let others = self.connected.iter().copied();
        let source = std::iter::once(fetch.from).chain(driver_nodes()).chain(others).find(may_have);
        if let Some(from) = source {
            self.fetches.insert(exe, Fetch { from, awaits_source: false, ..fetch });
            effects.push(WorkerPoolEffect::Fetch(exe, from));
            return;
        }
        fetch.report_end(exe, false, effects);
        effects.push(WorkerPoolEffect::DropPieces(exe));
        // The pause is one tick for each node that has refused, so it is longer in a large cluster.
        let failure = FetchFailure { why: NO_SOURCE.to_owned(), ticks_left: without.len() as u32 };
        self.set_failure(exe, Some(failure));
        match driver_nodes().find_map(|node| without.get(&node)) {
            // The driver's node should have the executable, but has refused.
            Some(why) => {
                let why = why.clone();
                self.give_up_starts(fetch.starts, &why, effects);
            }
            None => {
                for worker in starts.iter().filter_map(|(worker, _)| *worker) {
                    self.workers.remove(&worker);
                }
            }
        }
    }

    /// Starts the missing workers of the selected jobs.
    fn start_missing_of(&mut self, is_selected: impl Fn(&JobCode) -> bool, effects: &mut Vec<WorkerPoolEffect>) {
        let jobs: Vec<JobId> = self.jobs.iter().filter(|(_, job)| is_selected(&job.code)).map(|(id, _)| *id).collect();
        for job in jobs {
            self.start_missing(job, effects);
        }
    }
}
