//! One run in the thread of its caller: the shell that reserves resources, starts groups and follows them.

use std::{io::Write, ops::ControlFlow, time::Instant};

use actinic::{
    collective::Group,
    library::{warn, Accepts, Work},
    prelude::*,
    state::{ActorRow, StateQuery},
    NodeId, PlacementGroup,
};

use super::{
    check_cancel,
    core::{self, Losses, Room, Verdict},
    drafts::{Complete, Drafts},
    folder::{Folder, PartFile},
    inbox::{Answer, Handled, Inbox, InboxHandle, Message, Stage, Unwritten},
    pulses::Pulses,
    rank::{Attempt, Ended, KillOnDrop, Place, Rank, Seat},
    restorer::Start,
    watch::Kept,
    Checkpoint, Finished, Registered, Report, TrainError, Trainer,
};

/// Until a group has started, the run checks at this interval whether the nodes can still take it.
const START_CHECK: Duration = Duration::from_secs(2);
/// After the run has waited this long for resources, a warning names the idle actors that hold them.
const HOLDERS_WARNING: Duration = Duration::from_secs(10);

pub(super) struct Run<'a> {
    settings: &'a Trainer,
    progress: &'a mut dyn FnMut(&Report) -> ControlFlow<()>,
    runtime: Runtime,
    folder: Option<Folder>,
    kept: Kept,
    losses: Losses,
}

/// The resources of a group. Workers without a demand need no placement group.
struct Reservation {
    size: usize,
    bundles: Option<PlacementGroup>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Ok(runtime) = Runtime::current()
            && let Some(bundles) = &self.bundles
        {
            runtime.remove_placement_group(bundles);
        }
    }
}

/// The actors of one group. When a team is dropped, its actors end in the order of the fields.
struct Team<O: Data> {
    ranks: Vec<Rank<O>>,
    inbox: InboxHandle,
    _inbox_guard: KillOnDrop,
    reservation: Reservation,
}

/// The state of the messages between a group and the caller.
struct Traffic {
    /// The checkpoint from which the group has started.
    start: Option<Checkpoint>,
    drafts: Drafts,
    /// The reports that rank 0 has sent after its draft. They follow the report of that checkpoint, so the order stays that of the loop.
    held: Vec<Report>,
}

/// Why a group has ended.
enum End<O> {
    /// Holds the output, unless the callback has stopped the run.
    Finished(Option<O>),
    Lost(String),
    Moved,
}

impl<'a> Run<'a> {
    pub(super) fn open(
        settings: &'a Trainer,
        work: &dyn Fn() -> Work,
        progress: &'a mut dyn FnMut(&Report) -> ControlFlow<()>,
    ) -> Result<Self, TrainError> {
        let runtime = Runtime::current()?;
        let (folder, saved) = match &settings.folder {
            Some(path) => {
                let accepts = if settings.resumes_unchecked { Accepts::AnyChange } else { Accepts::NoChange };
                let start = settings.start.as_ref().map(|start| start.manifest().clone());
                let (folder, saved) = Folder::open(path, &work().with("`resume_from`", &start), accepts)?;
                (Some(folder), saved)
            }
            None => (None, None),
        };
        let kept = saved.unwrap_or_else(|| Kept::new(settings.start.clone(), None));
        Ok(Self { settings, progress, runtime, folder, kept, losses: Losses::default() })
    }

    pub(super) fn complete<L: Registered>(
        mut self,
        program: &L,
        started: &mut dyn FnMut(),
    ) -> Result<Finished<L::Output>, TrainError> {
        let program = self.runtime.put(program.clone())?;
        let mut attempt = Attempt { run: fastrand::u64(..), restarts: 0, failures_max: self.settings.failures_max };
        loop {
            let team = self.start(&program, attempt)?;
            started();
            let end = match self.follow(&team) {
                Ok(end) => end,
                Err(error @ TrainError::Failed { .. }) if L::HAS_OWN_CONNECTIONS => self.find_cause(&team, error)?,
                Err(error) => return Err(error),
            };
            match end {
                End::Finished(output) => {
                    if let Some(folder) = &self.folder
                        && let Some((name, content)) = self.kept.last.as_ref().and_then(L::exported_state)
                    {
                        folder.write(name, |file| file.write_all(&content))?;
                    }
                    return Ok(Finished {
                        output,
                        checkpoint: self.kept.last,
                        restarts: attempt.restarts,
                        finite_checkpoint: self.kept.finite,
                    });
                }
                End::Moved => tracing::info!("a training forms a new group, since the nodes have changed"),
                End::Lost(reason) => {
                    let groups = self.losses.on_loss();
                    if groups > self.settings.failures_max {
                        return Err(TrainError::Lost { groups, reason });
                    }
                    let from = match &self.kept.last {
                        Some(last) => format!("step {}", last.step()),
                        None => "its start".to_owned(),
                    };
                    warn(&format!("a training has lost its group, and continues from {from}: {reason}"));
                }
            }
            attempt.restarts += 1;
        }
    }

    fn start<L: Registered>(
        &mut self,
        program: &ObjectRef<L>,
        attempt: Attempt,
    ) -> Result<Team<L::Output>, TrainError> {
        let reservation = self.reserve()?;
        if let Some(folder) = &mut self.folder {
            folder.on_start(self.kept.last.as_ref())?;
        }
        let file = self.folder.as_ref().and_then(|folder| folder.checkpoint_path().to_str().map(str::to_owned));
        let start = self.kept.last.as_ref().map(|last| Start { manifest: last.manifest().clone(), file });
        let group = Group::new(reservation.size).timeout(self.settings.timeout);
        let here = SchedulingStrategy::NodeAffinity { node: self.runtime.node_id(), soft: true };
        let inbox = Inbox::options().scheduling_strategy(here).remote();
        let mut ranks = Vec::new();
        for (rank, strategy) in self.places(&reservation).into_iter().enumerate() {
            let seat = Seat { group: group.clone(), rank, inbox: inbox.clone(), start: start.clone(), attempt };
            ranks.push(L::start(program, Place { strategy, demand: self.settings.demand.clone() }, seat));
        }
        Ok(Team { ranks, _inbox_guard: KillOnDrop::new(inbox.clone()), inbox, reservation })
    }

    /// The place of each rank. PyTorch assumes that the ranks of a node are consecutive.
    fn places(&self, reservation: &Reservation) -> Vec<SchedulingStrategy> {
        let size = reservation.size;
        if let Some(bundles) = &reservation.bundles {
            // If the nodes are unknown, all sort keys are `None`, so the bundles keep their order.
            let nodes = self.nodes_of_bundles(reservation).unwrap_or_default();
            let mut order: Vec<usize> = (0..size).collect();
            order.sort_by_key(|bundle| first_bundle_on_same_node(&nodes, *bundle));
            return order.into_iter().map(|bundle| bundles.strategy(Some(bundle as u32))).collect();
        }
        let mut nodes: Vec<NodeId> = self.runtime.available_resources_per_node().into_keys().collect();
        if nodes.is_empty() {
            return vec![SchedulingStrategy::Spread; size];
        }
        // Without the shuffle, the small groups of a search would all choose the same nodes.
        fastrand::shuffle(&mut nodes);
        let mut places = Vec::with_capacity(size);
        for rank in 0..size {
            // Each node gets an equal share of the ranks.
            let node = nodes[rank * nodes.len() / size];
            places.push(SchedulingStrategy::NodeAffinity { node, soft: true });
        }
        places
    }

    /// Warns if idle actors hold resources that the workers need, and returns whether it has warned. Unlike the ranks of other trainings,
    /// an idle actor may never end.
    fn warn_of_idle_holders(&self) -> bool {
        let demand = &self.settings.demand;
        let idle = StateQuery::new().filter("state=alive").filter("running=0").filter("waiting=0");
        let mut holders = self.runtime.state().list::<ActorRow>(&idle).map(|page| page.rows).unwrap_or_default();
        holders.retain(|actor| holds_any_of(&actor.resources, demand));
        let Some(ActorRow { class, id, resources, .. }) = holders.first() else { return false };
        warn(&format!(
            "a training waits for {demand} for each worker, while {} idle actors hold such resources, among them `{class}` ({:.8}) with \
             {resources}; drop their handles, and each dataset that has them in a pool",
            holders.len(),
            id.to_string()
        ));
        true
    }

    /// First requests as many workers as the nodes can take. If that request has to wait, requests only as many as fit right now.
    fn reserve(&self) -> Result<Reservation, TrainError> {
        let Trainer { workers, workers_min, timeout, .. } = *self.settings;
        if self.settings.demand.is_empty() {
            return Ok(Reservation { size: workers, bundles: None });
        }
        let capacity = self.capacity().unwrap_or(workers);
        let mut reservation = self.request(capacity.clamp(workers_min, workers))?;
        let mut last_feasible_at = Instant::now();
        let mut warns_at = Some(Instant::now() + HOLDERS_WARNING);
        // `request` always reserves bundles, so only `break` or an error ends this loop.
        while let Some(bundles) = &reservation.bundles {
            let is_ready = bundles.wait(START_CHECK)?;
            if is_ready {
                break;
            }
            check_cancel()?;
            if warns_at.is_some_and(|due| Instant::now() >= due) {
                let has_warned = self.warn_of_idle_holders();
                warns_at = if has_warned { None } else { Some(Instant::now() + HOLDERS_WARNING) };
            }
            let Some(rooms) = self.rooms(&[]) else { continue };
            let possible = core::capacity(&rooms);
            if possible >= workers_min {
                last_feasible_at = Instant::now();
            } else if last_feasible_at.elapsed() >= timeout {
                return Err(TrainError::Resources { needed: workers_min, possible });
            }
            let size = core::available(&rooms).clamp(workers_min, workers);
            if size != reservation.size {
                drop(reservation);
                reservation = self.request(size)?;
            }
        }
        Ok(reservation)
    }

    fn request(&self, size: usize) -> Result<Reservation, TrainError> {
        let demands = vec![self.settings.demand.clone(); size];
        let error = match self.runtime.placement_group(demands, PlacementStrategy::Pack) {
            Ok(bundles) => return Ok(Reservation { size, bundles: Some(bundles) }),
            Err(error) => error,
        };
        match self.capacity() {
            Some(possible) if possible < size => Err(TrainError::Resources { needed: size, possible }),
            _ => Err(TrainError::Settings(error.to_string())),
        }
    }

    /// The number of workers that the nodes could take without other work. `None` if the cluster gives no answer.
    fn capacity(&self) -> Option<usize> {
        let rooms = self.rooms(&[])?;
        Some(core::capacity(&rooms))
    }

    /// The room on each node that takes new work. `held` has the node of each rank. `None` if the cluster gives no answer.
    fn rooms(&self, held: &[NodeId]) -> Option<Vec<Room>> {
        let demand = &self.settings.demand;
        let free_by_node = self.runtime.available_resources_per_node();
        // An empty demand fits any resources, so it needs no records of the nodes' totals.
        let records =
            if demand.is_empty() { Vec::new() } else { actinic::library::node_records(&self.runtime).ok()? };
        if free_by_node.is_empty() {
            return None;
        }
        let mut rooms = Vec::with_capacity(free_by_node.len());
        for (id, free) in &free_by_node {
            let record = records.iter().find(|node| node.spec.id == *id);
            let total = record.map_or(&free.sum, |node| &node.spec.resources);
            let ranks_here = held.iter().filter(|node| *node == id).count();
            rooms.push(Room { total: core::fit(demand, total), free: core::fit(demand, &free.sum), held: ranks_here });
        }
        Some(rooms)
    }

    fn follow<O: Data>(&mut self, team: &Team<O>) -> Result<End<O>, TrainError> {
        let size = team.ranks.len();
        let mut ends = vec![None; size];
        let mut traffic = Traffic { start: self.kept.last.clone(), drafts: Drafts::new(size), held: Vec::new() };
        let mut next_report = team.inbox.next_report(Handled::default());
        let mut broken_since = None;
        let mut pulses = Pulses::new(self.settings.timeout);
        loop {
            check_cancel()?;
            let running = team.ranks.iter().zip(&ends).filter(|(_, end)| end.is_none());
            let running: Vec<_> = running.map(|(rank, _)| rank.ended.clone()).collect();
            let is_starting = team.nodes().is_none();
            let patience = if is_starting { START_CHECK } else { pulses.interval() };
            let ready = self.runtime.wait_any((&next_report, &running[..]), 1, Some(patience))?;
            let is_quiet = !ready.contains(&true);
            // A rank that has not started does not report the loss of its node, but would wait for a new node.
            if is_quiet && is_starting && self.capacity().is_some_and(|capacity| capacity < size) {
                return Ok(End::Lost("a node was lost while the group started".to_owned()));
            }
            if is_quiet && !is_starting && pulses.show_a_stall(&self.runtime, &team.ranks) {
                let stalled = TrainError::Stalled { timeout: pulses.timeout };
                if self.settings.has_own_timeout {
                    return Err(stalled);
                }
                warn(&stalled.to_string());
                pulses = Pulses::new(pulses.timeout.saturating_mul(2));
            }
            if next_report.is_ready() {
                let message = match next_report.get() {
                    Ok(message) => message,
                    Err(error) if core::is_loss(&error) => return Ok(End::Lost(format!("a report was lost: {error}"))),
                    Err(error) => return Err(error.into()),
                };
                let handled = match self.on_message(message, &mut traffic)? {
                    ControlFlow::Continue(handled) => handled,
                    ControlFlow::Break(end) => return Ok(end),
                };
                let has_committed = handled.stages.get(&0) == Some(&Stage::Committed);
                next_report = team.inbox.next_report(handled);
                pulses.on_report();
                if has_committed && broken_since.is_none() && self.should_move(team) {
                    return Ok(End::Moved);
                }
            }
            for (rank, end) in team.ranks.iter().zip(&mut ends) {
                if end.is_none() && rank.ended.is_ready() {
                    *end = Some(rank.ended.get());
                }
            }
            let timeout = self.settings.timeout;
            let verdict = core::judge(&ends);
            if matches!(verdict, Verdict::Running | Verdict::Complete) {
                traffic.drafts.check_absent(|rank| matches!(ends[rank], Some(Ok(Ended::Returned(_)))), timeout)?;
            } else if traffic.drafts.can_complete(|rank| ends[rank].is_none())
                && broken_since.get_or_insert_with(Instant::now).elapsed() < timeout
            {
                // The loop has saved this state before the fault, so the group stays until the state is committed.
                continue;
            }
            match verdict {
                Verdict::Running => {}
                Verdict::Lost(reason) => return Ok(End::Lost(reason)),
                Verdict::Failed(error) => return Err(error),
                Verdict::Complete => {
                    let Some(Ok(Ended::Returned(output))) = ends.swap_remove(0) else {
                        unreachable!("invariant: all ranks of a complete group have returned")
                    };
                    return Ok(End::Finished(output));
                }
            }
        }
    }

    /// Finds the cause after a rank with its own connections has failed. That failure is only an effect if another rank was lost, or has
    /// failed earlier.
    fn find_cause<O: Data>(&self, team: &Team<O>, failure: TrainError) -> Result<End<O>, TrainError> {
        for rank in &team.ranks {
            let _ = self.runtime.cancel(&rank.ended);
        }
        for (number, rank) in team.ranks.iter().enumerate() {
            // The cancel can hide a loss in the result of the loop's call, but a new call to the actor still shows the loss.
            let loop_error = rank.ended.get().err();
            let pulse_error = (rank.pulse)().get().err();
            check_cancel()?;
            let loss = loop_error.filter(core::is_loss).or(pulse_error.filter(core::is_loss));
            if let Some(loss) = loss {
                return Ok(End::Lost(format!("rank {number} was lost: {loss}")));
            }
        }
        let culprit = team.inbox.culprit().get()?;
        match culprit {
            Some((rank, source)) => Err(TrainError::Failed { rank, source }),
            None => Err(failure),
        }
    }

    fn on_message<O>(
        &mut self,
        message: Message,
        traffic: &mut Traffic,
    ) -> Result<ControlFlow<End<O>, Handled>, TrainError> {
        let Traffic { start, drafts, held } = traffic;
        let mut handled = Handled::default();
        match message {
            Message::Report(report) => held.push(report),
            Message::Begin { rank, save } => {
                let file = drafts.on_begin(rank, save, self.folder.as_ref())?;
                let path = file.and_then(|path| path.into_os_string().into_string().ok());
                handled.answer = path.map_or(Answer::Done, Answer::File);
                handled.stages.insert(rank, Stage::Begun);
            }
            Message::Chunk { rank, chunk } => drafts.on_chunk(rank, &chunk)?,
            Message::End { rank, result: Ok(digest) } => {
                drafts.on_written(rank, digest);
                handled.stages.insert(rank, Stage::Written);
            }
            Message::End { rank, result: Err(Unwritten::Lost(reason)) } => {
                return Ok(ControlFlow::Break(End::Lost(format!("rank {rank} was lost: {reason}"))));
            }
            Message::End { rank, result: Err(Unwritten::Failed(reason)) } => return Err(drafts.failure(rank, &reason)),
            Message::Read { rank, start: offset, len } => {
                let chunk = start.as_ref().map(|start| start.read_range(rank, offset, len)).transpose()?;
                handled.answer = chunk.map_or(Answer::Done, Answer::Chunk);
            }
        }
        let stopped = ControlFlow::Break(End::Finished(None));
        if let Some(Complete { report, ranks, files }) = drafts.take_complete()? {
            if self.on_report(&report, files)?.is_break() {
                return Ok(stopped);
            }
            handled.stages.extend((0..ranks).map(|rank| (rank, Stage::Committed)));
        }
        if drafts.awaited_ranks().is_none() {
            for report in std::mem::take(held) {
                if self.on_report(&report, Vec::new())?.is_break() {
                    return Ok(stopped);
                }
            }
        }
        Ok(ControlFlow::Continue(handled))
    }

    /// `files` has the parts of the report's checkpoint, if the run has a folder.
    fn on_report(&mut self, report: &Report, files: Vec<PartFile>) -> Result<ControlFlow<()>, TrainError> {
        let diverged_metric = self.kept.on_report(report);
        if let Some(folder) = &mut self.folder {
            folder.on_report(report, files, &self.kept, diverged_metric.is_some())?;
        }
        if let Some(name) = diverged_metric
            && let Some(finite) = &self.kept.finite
        {
            warn(&format!(
                "the metric `{name}` of the training is not finite at step {}; the checkpoint of step {} stays as \
                 `Finished::finite_checkpoint`, and as finite-checkpoint.bin in a folder",
                report.step,
                finite.step()
            ));
        }
        if report.checkpoint.is_some() {
            self.losses.on_checkpoint(report.step);
        }
        Ok((self.progress)(report))
    }

    fn should_move<O: Data>(&self, team: &Team<O>) -> bool {
        let Trainer { workers, workers_min, .. } = *self.settings;
        let Some(rooms) = team.nodes().and_then(|held| self.rooms(&held)) else { return false };
        let size = team.ranks.len();
        if core::should_move(&rooms, size, workers_min, workers) {
            return true;
        }
        if !core::is_on_drained_node(&rooms, size) {
            return false;
        }
        // A rank's bundle leaves a drained node before the rank does. A new group can use the resources of that bundle.
        let Some(held) = self.nodes_of_bundles(&team.reservation) else { return false };
        self.rooms(&held).is_some_and(|rooms| core::available(&rooms) >= workers_min)
    }

    fn nodes_of_bundles(&self, reservation: &Reservation) -> Option<Vec<NodeId>> {
        let id = reservation.bundles.as_ref()?.id();
        let groups = actinic::library::group_records(&self.runtime).ok()?;
        let group = groups.into_iter().find(|group| group.spec.id == id)?;
        Some(group.nodes.into_iter().flatten().collect())
    }
}

impl<O: Data> Team<O> {
    /// The node of each rank, once all have started.
    fn nodes(&self) -> Option<Vec<NodeId>> {
        let mut nodes = Vec::new();
        for rank in &self.ranks {
            let Some(Ok(node)) = rank.node.try_get() else { return None };
            nodes.push(node);
        }
        Some(nodes)
    }
}

/// The lowest number of a bundle on the same node as `bundle`. `nodes` has the node of each bundle.
fn first_bundle_on_same_node(nodes: &[NodeId], bundle: usize) -> Option<usize> {
    let node = nodes.get(bundle)?;
    nodes.iter().position(|other| other == node)
}

fn holds_any_of(held: &ResourceSet, demand: &ResourceSet) -> bool {
    demand.iter().any(|(name, _)| !held.of(name).is_zero())
}
