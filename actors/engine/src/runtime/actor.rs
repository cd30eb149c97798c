//! Class actors: each has a state, a mailbox and a supervised Actix actor.
//!
//! The [`mailbox`] is a core that decides which call may start. The [`cell`] holds the state and runs calls in turns on
//! worker threads. The Actix actor ([`UserActor`](actor::UserActor)) represents the life of the state; the
//! [supervisor](crate::runtime::supervisor) decides about restarts.
//!
//! Methods do not run on a shared Actix arbiter, because that is one thread for many actors. A method may block in `get`, in a
//! system call or in a long computation, and would delay all other actors there. The pool of worker threads replaces a blocked
//! thread. A class that needs Actix gives each of its actors an [`arbiter`] of its own.

pub mod arbiter;
pub mod caller_queue;
pub mod cell;
pub mod directory;
pub mod epilogue;
pub mod inflight;
pub mod mailbox;
mod names;
pub mod open_watch;
pub mod timer;
pub mod user_actor;

pub use cell::{
    is_replaying, ActorCell, AnyActor, AnyState, Call, CheckpointFns, Extras, Factory, Hooks, MethodInfo, Ran,
    StateCodec, StateLock, OWN_STATE,
};
pub use directory::Directory;
pub use names::{dropping_here, is_dropping_here};
pub(super) use names::{ending_activation, wait_max};
pub use timer::TimerHandle;
