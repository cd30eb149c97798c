//! The decisions of a run: what the ends of its ranks mean, how large a group is, and when it is replaced. A core.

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

/// `ends` has `None` for a rank that runs. A rank that another has interrupted decides nothing until that other one has ended.
pub(super) fn judge<O>(ends: &[Option<Result<Ended<O>, TaskError>>]) -> Verdict {
    let mut own_loss = None;
    let mut group_loss = None;
    let mut misuse = None;
    for (rank, end) in ends.iter().enumerate() {
        match end {
            None | Some(Ok(Ended::Returned(_))) => {}
            Some(Err(error)) if is_loss(error) => own_loss = Some(format!("rank {rank} was lost: {error}")),
            Some(Err(error)) => return Verdict::Failed(TrainError::Failed { rank, source: error.clone() }),
            Some(Ok(Ended::Lost(reason))) => own_loss = Some(format!("rank {rank} failed: {reason}")),
            Some(Ok(Ended::Interrupted(failure))) => match failure {
                CollectiveError::RankLost { rank: left, .. } => match ends.get(*left) {
                    Some(None) => {}
                    Some(Some(Ok(Ended::Returned(_)))) => {
                        misuse = Some(TrainError::Uneven { ended: *left, waiting: rank });
                    }
                    _ => group_loss = Some(failure.to_string()),
                },
                CollectiveError::Unavailable(_) => group_loss = Some(failure.to_string()),
                _ => misuse = Some(failure.clone().into()),
            },
        }
    }
    match (own_loss.or(group_loss), misuse) {
        (Some(reason), _) => Verdict::Lost(reason),
        (None, Some(error)) => Verdict::Failed(error),
        (None, None) if ends.iter().all(Option::is_some) => Verdict::Complete,
        (None, None) => Verdict::Running,
    }
}

/// How many workers fit into the resources of one node.
pub(super) fn fit(demand: &ResourceSet, resources: &ResourceSet) -> usize {
    let of_one = |name: &str, needed: f64| {
        let times = |units: f64| (units / needed + 1e-9).floor();
        let units = resources.of(name).units();
        // A fraction does not span two GPUs.
        let is_split = name == GPU && needed < 1.0;
        (if is_split { units.floor() * times(1.0) + times(units.fract()) } else { times(units) }) as usize
    };
    demand.iter().map(|(name, needed)| of_one(name, needed.units())).min().unwrap_or(usize::MAX)
}

/// A node that takes new work, counted in workers.
pub(super) struct Room {
    pub(super) total: usize,
    pub(super) free: usize,
    /// The ranks of the present group on it.
    pub(super) held: usize,
}

/// The number of workers that the nodes could take without other work.
pub(super) fn capacity(nodes: &[Room]) -> usize {
    nodes.iter().map(|node| node.total).fold(0, usize::saturating_add)
}

/// The number of workers that a new group could have now. The report of a node may still count held resources as free.
pub(super) fn available(nodes: &[Room]) -> usize {
    nodes.iter().map(|node| node.free.saturating_add(node.held).min(node.total)).fold(0, usize::saturating_add)
}

/// Whether a rank of a group of `size` is on none of these nodes.
pub(super) fn is_on_drained_node(nodes: &[Room], size: usize) -> bool {
    nodes.iter().map(|node| node.held).sum::<usize>() < size
}

/// Whether a group of `size` is replaced at a checkpoint: to leave a drained node, or to grow.
pub(super) fn should_move(nodes: &[Room], size: usize, workers_min: usize, workers_max: usize) -> bool {
    let possible = available(nodes).min(workers_max);
    possible > size || (is_on_drained_node(nodes, size) && possible >= workers_min)
}

/// The groups that were lost since the run has last saved a later step than ever before.
#[derive(Default)]
pub(super) struct Losses {
    step_max: Option<u64>,
    in_a_row: u32,
}

impl Losses {
    pub(super) fn on_checkpoint(&mut self, step: u64) {
        if Some(step) > self.step_max {
            *self = Self { step_max: Some(step), in_a_row: 0 };
        }
    }

    /// Returns the number of losses in a row.
    pub(super) fn on_loss(&mut self) -> u32 {
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.in_a_row
    }
}
