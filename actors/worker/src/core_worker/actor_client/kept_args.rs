//! The arguments of a constructor, which the actor's owner keeps as long as a start of the actor can need them.

use std::{any::Any, sync::Arc};

use actinic_actors_wire::protocol::ActorStatus;

#[derive(Default)]
pub(super) struct KeptArgs {
    args: Option<Arc<dyn Any + Send + Sync>>,
    /// Whether the arguments are needed only until the actor runs.
    until_alive: bool,
}

impl KeptArgs {
    /// Records that the actor never restarts.
    pub(super) fn set_built_once(&mut self) {
        self.until_alive = true;
    }

    /// Keeps the arguments. If they contain references, they are kept until the actor is dead.
    pub(super) fn keep(&mut self, args: Arc<dyn Any + Send + Sync>, has_refs: bool) {
        if has_refs {
            self.until_alive = false;
        }
        self.args = Some(args);
    }

    /// The actor's status has changed. Returns the arguments if no start needs them any more.
    #[must_use]
    pub(super) fn on_status(&mut self, status: &ActorStatus) -> Option<Arc<dyn Any + Send + Sync>> {
        let is_needed = match status {
            ActorStatus::Alive { .. } => !self.until_alive,
            ActorStatus::Dead { .. } => false,
            ActorStatus::Pending | ActorStatus::Moving { .. } | ActorStatus::Unavailable { .. } => true,
        };
        if is_needed {
            return None;
        }
        self.args.take()
    }

    pub(super) fn take(&mut self) -> Option<Arc<dyn Any + Send + Sync>> {
        self.args.take()
    }
}

#[cfg(test)]
mod tests {
    use actinic_gcs::{NodeId, WorkerId};

    use super::*;
    use actinic_actors_base::supervision::Exit;
    use actinic_actors_wire::protocol::{Endpoints, ProcessId};

    #[test]
    fn arguments_are_released_when_no_start_needs_them() {
        let process = ProcessId { node: NodeId(1), worker: WorkerId(1) };
        let alive = ActorStatus::Alive { process, endpoints: Endpoints::default() };
        let dead = ActorStatus::Dead { reason: String::new(), exit: Exit::Normal, cause: None, host_answers: true };
        let cases = [
            // built_once, has_refs, is_kept_while_alive
            (true, false, false),
            (true, true, true),
            (false, false, true),
        ];
        for (built_once, has_refs, is_kept_while_alive) in cases {
            let mut kept = KeptArgs::default();
            let args = Arc::new(7);
            if built_once {
                kept.set_built_once();
            }
            kept.keep(args.clone(), has_refs);
            assert!(kept.on_status(&ActorStatus::Pending).is_none());
            drop(kept.on_status(&alive));
            assert_eq!(Arc::strong_count(&args) > 1, is_kept_while_alive);
            drop(kept.on_status(&dead));
            assert_eq!(Arc::strong_count(&args), 1);
        }
    }
}
