//! One run in the thread of its caller: the shell that reserves resources, starts groups and follows them.

use std::{ops::ControlFlow, time::Instant};

use actinic::{collective::Group, prelude::*, NodeId, PlacementGroup};

use super::{
    check_cancel,
    core::{self, Losses, Room, Verdict},
    folder::Folder,
    inbox::{Inbox, InboxHandle},
    rank::{Ended, KillOnDrop, Place, Rank, Seat},
    Checkpoint, Finished, Registered, Report, TrainError, Trainer,
};

/// While a group has not started, its size is compared with the nodes at this interval.
const START_CHECK: Duration = Duration::from_secs(2);

pub(super) struct Run<'a> {
    settings: &'a Trainer,
    progress: &'a mut dyn FnMut(&Report) -> ControlFlow<()>,
    runtime: Runtime,
    folder: Option<Folder>,
    checkpoint: Option<Checkpoint>,
    losses: Losses,
}

/// The resources of a group. Workers without a demand need no placement group.
struct Reservation {
    size: usize,
    bundles: Option<PlacementGroup>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let (Some(bundles), Ok(runtime)) = (&self.bundles, Runtime::current()) {
            runtime.remove_placement_group(bundles);
        }
    }
}

/// The actors of one group. They end in the order of the fields.
struct Team<O: Data> {
    ranks: Vec<Rank<O>>,
    inbox: InboxHandle,
    _inbox_guard: KillOnDrop,
    reservation: Reservation,
}

/// Why a group has ended.
enum End<O> {
    /// With the output, unless the callback has stopped the run.
    Finished(Option<O>),
    Lost(String),
    Moved,
}

impl<'a> Run<'a> {
    pub(super) fn open(
        settings: &'a Trainer,
        progress: &'a mut dyn FnMut(&Report) -> ControlFlow<()>,
    ) -> Result<Self, TrainError> {
        let runtime = Runtime::current()?;
        let (folder, saved) = settings.folder.as_deref().map(Folder::open).transpose()?.unzip();
        let checkpoint = saved.flatten().or_else(|| settings.start.clone());
        Ok(Self { settings, progress, runtime, folder, checkpoint, losses: Losses::default() })
    }

    pub(super) fn complete<L: Registered>(mut self, program: &L) -> Result<Finished<L::Output>, TrainError> {
        let program = self.runtime.put(program.clone())?;
        let mut restarts = 0;
        loop {
            let team = self.start(&program)?;
            match self.follow(&team)? {
                End::Finished(output) => return Ok(Finished { output, checkpoint: self.checkpoint, restarts }),
                End::Moved => tracing::info!("a training forms a new group, since the nodes have changed"),
                End::Lost(reason) => {
                    let groups = self.losses.on_loss();
                    if groups > self.settings.failures_max {
                        return Err(TrainError::Lost { groups, reason });
                    }
                    tracing::warn!(reason, "a training has lost its group, and continues from its last checkpoint");
                }
            }
            restarts += 1;
        }
    }

    fn start<L: Registered>(&mut self, program: &ObjectRef<L>) -> Result<Team<L::Output>, TrainError> {
        let reservation = self.reserve()?;
        if let Some(folder) = &mut self.folder {
            folder.on_start(self.checkpoint.as_ref())?;
        }
        let checkpoint = self.checkpoint.clone().map(|checkpoint| self.runtime.put(checkpoint)).transpose()?;
        let group = Group::new(reservation.size).timeout(self.settings.timeout);
        let here = SchedulingStrategy::NodeAffinity { node: self.runtime.node_id(), soft: true };
        let inbox = Inbox::options().scheduling_strategy(here).remote();
        let start = |rank: usize| {
            let bundle = reservation.bundles.as_ref().map(|bundles| bundles.strategy(Some(rank as u32)));
            let place =
                Place { strategy: bundle.unwrap_or(SchedulingStrategy::Spread), demand: self.settings.demand.clone() };
            L::start(
                program,
                place,
                Seat { group: group.clone(), rank, inbox: inbox.clone(), checkpoint: checkpoint.clone() },
            )
        };
        let ranks = (0..reservation.size).map(start).collect();
        Ok(Team { ranks, _inbox_guard: KillOnDrop::new(inbox.clone()), inbox, reservation })
    }

    /// First requests as many workers as the nodes can take. While that waits, it requests as many as are free.
    fn reserve(&self) -> Result<Reservation, TrainError> {
        let Trainer { workers, workers_min, timeout, .. } = *self.settings;
        if self.settings.demand.is_empty() {
            return Ok(Reservation { size: workers, bundles: None });
        }
        let capacity = self.nodes(&[]).map_or(workers, |nodes| core::capacity(&nodes));
        let mut reservation = self.request(capacity.clamp(workers_min, workers))?;
        let mut feasible_at = Instant::now();
        while !reservation.bundles.as_ref().map_or(Ok(true), |bundles| bundles.wait(START_CHECK))? {
            check_cancel()?;
            let Some(nodes) = self.nodes(&[]) else { continue };
            let possible = core::capacity(&nodes);
            if possible >= workers_min {
                feasible_at = Instant::now();
            } else if feasible_at.elapsed() >= timeout {
                return Err(TrainError::Resources { needed: workers_min, possible });
            }
            let size = core::available(&nodes).clamp(workers_min, workers);
            if size != reservation.size {
                drop(reservation);
                reservation = self.request(size)?;
            }
        }
        Ok(reservation)
    }

    fn request(&self, size: usize) -> Result<Reservation, TrainError> {
        let bundles = self.runtime.placement_group(vec![self.settings.demand.clone(); size], PlacementStrategy::Pack);
        let bundles = bundles.map_err(|error| match self.nodes(&[]).map(|nodes| core::capacity(&nodes)) {
            Some(possible) if possible < size => TrainError::Resources { needed: size, possible },
            _ => TrainError::Settings(error.to_string()),
        })?;
        Ok(Reservation { size, bundles: Some(bundles) })
    }

    /// The nodes that take new work. `held` has the node of each rank. `None` if the cluster gives no answer.
    fn nodes(&self, held: &[NodeId]) -> Option<Vec<Room>> {
        let demand = &self.settings.demand;
        let free = self.runtime.available_resources_per_node();
        let known = if demand.is_empty() { Vec::new() } else { self.runtime.list_nodes().ok()? };
        let rooms = free.iter().map(|(id, free)| {
            let total = known.iter().find(|node| node.spec.id == *id).map_or(&free.sum, |node| &node.spec.resources);
            let held = held.iter().filter(|node| *node == id).count();
            Room { total: core::fit(demand, total), free: core::fit(demand, &free.sum), held }
        });
        (!free.is_empty()).then(|| rooms.collect())
    }

    fn follow<O: Data>(&mut self, team: &Team<O>) -> Result<End<O>, TrainError> {
        let size = team.ranks.len();
        let mut ends = vec![None; size];
        let mut next = team.inbox.next_report();
        loop {
            check_cancel()?;
            let running = team.ranks.iter().zip(&ends).filter(|(_, end)| end.is_none());
            let running: Vec<_> = running.map(|(rank, _)| rank.ended.clone()).collect();
            let is_starting = team.nodes().is_none();
            let ready = self.runtime.wait_any((&next, &running[..]), 1, is_starting.then_some(START_CHECK))?;
            // A rank that has not started reports no loss. It would wait for a new node.
            if !ready.contains(&true) && self.nodes(&[]).is_some_and(|nodes| core::capacity(&nodes) < size) {
                return Ok(End::Lost("a node was lost while the group started".to_owned()));
            }
            if next.is_ready() {
                let report = match next.get() {
                    Ok(report) => report,
                    Err(error) if core::is_loss(&error) => return Ok(End::Lost(format!("a report was lost: {error}"))),
                    Err(error) => return Err(error.into()),
                };
                if self.on_report(&report)?.is_break() {
                    return Ok(End::Finished(None));
                }
                next = team.inbox.next_report();
                if report.checkpoint.is_some() && self.should_move(team) {
                    return Ok(End::Moved);
                }
            }
            for (rank, end) in team.ranks.iter().zip(&mut ends) {
                if end.is_none() && rank.ended.is_ready() {
                    *end = Some(rank.ended.get());
                }
            }
            match core::judge(&ends) {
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

    fn on_report(&mut self, report: &Report) -> Result<ControlFlow<()>, TrainError> {
        let report = Report { checkpoint: report.checkpoint.as_ref().map(Checkpoint::copied), ..report.clone() };
        if let Some(folder) = &mut self.folder {
            folder.on_report(&report)?;
        }
        if let Some(checkpoint) = &report.checkpoint {
            self.losses.on_checkpoint(report.step);
            self.checkpoint = Some(checkpoint.clone());
        }
        Ok((self.progress)(&report))
    }

    fn should_move<O: Data>(&self, team: &Team<O>) -> bool {
        let Trainer { workers, workers_min, .. } = *self.settings;
        let Some(nodes) = team.nodes().and_then(|held| self.nodes(&held)) else { return false };
        let size = team.ranks.len();
        // The bundle of a rank leaves a drained node before the rank does. A new group can use its resources.
        let fits_in_bundles = || {
            let nodes = self.nodes_of_bundles(&team.reservation).and_then(|held| self.nodes(&held));
            nodes.is_some_and(|nodes| core::available(&nodes) >= workers_min)
        };
        core::should_move(&nodes, size, workers_min, workers)
            || (core::is_on_drained_node(&nodes, size) && fits_in_bundles())
    }

    fn nodes_of_bundles(&self, reservation: &Reservation) -> Option<Vec<NodeId>> {
        let id = reservation.bundles.as_ref()?.id();
        let group = self.runtime.list_placement_groups().ok()?.into_iter().find(|group| group.spec.id == id)?;
        Some(group.nodes.into_iter().flatten().collect())
    }
}

impl<O: Data> Team<O> {
    /// The node of each rank, once all have started.
    fn nodes(&self) -> Option<Vec<NodeId>> {
        self.ranks.iter().map(|rank| rank.node.try_get()?.ok()).collect()
    }
}
