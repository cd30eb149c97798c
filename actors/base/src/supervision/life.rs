//! The state table of an actor's life, as a state machine without I/O.
//!
//! The mailbox of each actor follows this table, in any process. On a cluster, the node that manages the actor also follows the table.
//! The events `Stop` and `Restart` reach a mailbox through its supervised Actix actor. An event with no entry for the current phase is
//! late, and has no effect.

/// The phase of an actor's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActorPhase {
    /// Arguments or resources of the constructor are missing.
    Pending,
    /// The state is being built, or will be as soon as possible.
    Creating,
    /// The actor accepts calls.
    Alive,
    /// The actor has crashed, and the supervisor has not decided yet.
    Crashed,
    /// The actor never accepts calls again.
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifeEvent {
    /// The constructor has its arguments and resources.
    Placed,
    Built,
    /// A call or a timer has panicked, or a caller requests a restart. The event does not affect a life that has started since then.
    Crash,
    /// The present or starting life is ended by its supervisor, a failed constructor, or a lost worker.
    Stop,
    /// The state is built again, in this process or another one.
    Restart,
    End,
}

impl ActorPhase {
    /// Moves to the phase that follows `event`. Returns whether the event has had an effect.
    pub fn apply(&mut self, event: LifeEvent) -> bool {
        use {ActorPhase::*, LifeEvent::*};
        *self = match (*self, event) {
            (Pending, Placed) => Creating,
            (Creating, Built) => Alive,
            (Alive, Crash) => Crashed,
            (Creating | Alive, Stop) => Crashed,
            (Creating | Alive | Crashed, Restart) => Creating,
            (Pending | Creating | Alive | Crashed, End) => Dead,
            _ => return false,
        };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{ActorPhase::*, LifeEvent::*};

    #[test]
    fn a_life_ends_once_and_a_death_is_final() {
        for event in [Placed, Built, Crash, Stop, Restart, End] {
            assert_eq!(Crashed.apply(event), matches!(event, Restart | End));
            assert_eq!(Pending.apply(event), matches!(event, Placed | End));
            assert!(!Dead.apply(event));
        }
    }
}
