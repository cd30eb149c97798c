//! The decisions of a run: what the ends of its ranks mean, how large a group is, and when it is replaced. This module is a core: it
//! uses no clock, thread or socket.

use actinic::{collective::CollectiveError, resources::GPU, ResourceSet, TaskError, TaskErrorKind};

use super::{rank::Ended, TrainError};

/// Whether an error reports the loss of a process or of its data, so that another attempt can succeed.
pub(super) fn is_loss(error: &TaskError) -> bool {
    use TaskErrorKind as K;
    matches!(
        error.kind(),
        K::ActorDied { .. }
            | K::ActorUnavailable { .. }
            | K::WorkerLost { .. }
            | K::OwnerDied { .. }
            | K::ObjectLost { .. }
    )
}

/// What the ends of some ranks mean for their group.
pub(super) enum Verdict {
    Running,
    Complete,
    Lost(String),
    Failed(TrainError),
}

/// Decides the state of a group from the ends of its ranks. `ends` has `None` for a rank that still runs.
///
/// If a rank was interrupted because another rank has left, the verdict waits for the end of that other rank.
pub(super) fn judge<O>(ends: &[Option<Result<Ended<O>, TaskError>>]) -> Verdict {
    let mut rank_loss = None;
    let mut collective_loss = None;
    let mut misuse = None;
    for (rank, end) in ends.iter().enumerate() {
        let Some(end) = end else { continue };
        match end {
            Ok(Ended::Returned(_)) => {}
            Err(error) if is_loss(error) => rank_loss = Some(format!("rank {rank} was lost: {error}")),
            Err(error) => return Verdict::Failed(TrainError::Failed { rank, source: error.clone() }),
            Ok(Ended::Lost(reason)) => rank_loss = Some(format!("rank {rank} failed: {reason}")),
            Ok(Ended::Interrupted(failure)) => match failure {
                CollectiveError::RankLost { rank: leaver, .. } => {
                    let is_still_running = matches!(ends.get(*leaver), Some(None));
                    let has_returned = matches!(ends.get(*leaver), Some(Some(Ok(Ended::Returned(_)))));
                    if has_returned {
                        misuse = Some(TrainError::Uneven { ended: *leaver, waiting: rank });
                    } else if !is_still_running {
                        collective_loss = Some(failure.to_string());
                    }
                }
                CollectiveError::Unavailable(_) => collective_loss = Some(failure.to_string()),
                _ => misuse = Some(failure.clone().into()),
            },
        }
    }
    if let Some(reason) = rank_loss.or(collective_loss) {
        Verdict::Lost(reason)
    } else if let Some(error) = misuse {
        Verdict::Failed(error)
    } else if ends.iter().all(Option::is_some) {
        Verdict::Complete
    } else {
        Verdict::Running
    }
}

/// How many workers fit into the resources of one node. An empty demand sets no limit, so the result is then `usize::MAX`.
pub(super) fn fit(demand: &ResourceSet, resources: &ResourceSet) -> usize {
    let mut workers = usize::MAX;
    for (name, needed) in demand.iter() {
        let needed = needed.units();
        let units = resources.of(name).units();
        let fitting = if name == GPU && needed < 1.0 {
            // A fraction does not span two GPUs.
            let in_whole_gpus = units.floor() * times_within(needed, 1.0);
            let in_partial_gpu = times_within(needed, units.fract());
            in_whole_gpus + in_partial_gpu
        } else {
            times_within(needed, units)
        };
        workers = workers.min(fitting as usize);
    }
    workers
}

/// How many whole times `needed` fits into `units`, with a tolerance for rounding.
fn times_within(needed: f64, units: f64) -> f64 {
    (units / needed + 1e-9).floor()
}

/// The room on a node that takes new work, counted in workers.
pub(super) struct Room {
    pub(super) total: usize,
    pub(super) free: usize,
    /// The number of ranks of the current group on this node.
    pub(super) held: usize,
}

/// The number of workers that the nodes could take without other work.
pub(super) fn capacity(nodes: &[Room]) -> usize {
    nodes.iter().map(|node| node.total).fold(0, usize::saturating_add)
}

/// The number of workers that a new group could have now. A node may still report held resources as free, so its total is the limit.
pub(super) fn available(nodes: &[Room]) -> usize {
    let room_on = |node: &Room| node.free.saturating_add(node.held).min(node.total);
    nodes.iter().map(room_on).fold(0, usize::saturating_add)
}

/// Whether some rank of a group of `size` runs on a node that is not among `nodes`.
pub(super) fn is_on_drained_node(nodes: &[Room], size: usize) -> bool {
    nodes.iter().map(|node| node.held).sum::<usize>() < size
}

/// Whether a group of `size` is replaced at a checkpoint: to leave a drained node, or to grow.
pub(super) fn should_move(nodes: &[Room], size: usize, workers_min: usize, workers_max: usize) -> bool {
    let possible = available(nodes).min(workers_max);
    let can_grow = possible > size;
    can_grow || (is_on_drained_node(nodes, size) && possible >= workers_min)
}

/// Counts the groups that were lost since the run last saved a checkpoint with a new highest step.
#[derive(Default)]
pub(super) struct Losses {
    step_max: Option<u64>,
    in_a_row: u32,
}

impl Losses {
    pub(super) fn on_checkpoint(&mut self, step: u64) {
        if self.step_max.is_none_or(|step_max| step > step_max) {
            *self = Self { step_max: Some(step), in_a_row: 0 };
        }
    }

    /// Returns the number of losses in a row.
    pub(super) fn on_loss(&mut self) -> u32 {
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.in_a_row
    }
}
