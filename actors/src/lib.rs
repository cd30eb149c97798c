//! The runtime inside the crate `actinic`. Its API follows the needs of that crate and has no stability guarantee.
//!
//! # Processes of a cluster
//!
//! ```text
//!  driver                     node (one or more per machine)                       worker
//! ┌───────────────┐         ┌─────────────────────────────────────────┐         ┌───────────────┐
//! │ CoreWorker    │─demand─►│ LocalScheduler ──► WorkerPool           │─starts─►│ CoreWorker    │
//! │ TaskSubmitter │◄─leases─│   │ spilled demands                     │         │ Engine        │
//! │ Engine        │         │   ▼                                     │         │               │
//! │               │         │ GlobalScheduler ◄── TCP ──► other nodes │         │               │
//! └──────┬────────┘         └─────────────────────────────────────────┘         └──────▲────────┘
//!        └───────────────── tasks and results over a peer connection ──────────────────┘
//! ```
//!
//! The process that submits a task *owns* its results. It requests **leases** of workers from its node, with one demand for each
//! class of similar tasks, and sends tasks directly to the leased workers. One scheduling decision serves many tasks, and no node
//! handles a task or its result. Inside each driver and worker runs the engine of the embedded runtime.
//!
//! # Layers
//!
//! From the lowest to the highest; a module imports only from layers below its own (`tests/tidy/layers.rs`).
//!
//! | module | contents |
//! |---|---|
//! | [`data`] | tensors, bytes, record batches and their codec |
//! | [`store`] | the object store: shared memory and spill files |
//! | [`placement`], [`supervision`] | cores for resources and placement groups, and for supervision trees |
//! | [`net`] | frames, handshake and encryption of connections |
//! | [`gcs`] | clients and replicas of the control store |
//! | [`protocol`] | messages between the processes of a cluster |
//! | [`state`] | rows, queries and history of the state API |
//! | [`autoscaler`] | the core that starts and drains nodes by demand |
//! | [`runtime`] | the engine that runs tasks and actors in one process |
//! | [`entities`] | cores and actors of entities, and the links between replicas |
//! | [`core_worker`] | the part of a driver or worker that takes part in the cluster |
//! | [`node`] | the node process |
//!
//! # Invariants
//!
//! - A process connects to its node over a Unix socket that only its user can open. Nodes connect over TCP with the cluster's
//!   handshake; beyond loopback, connections are encrypted and authenticated with the join token.
//! - Demands are absolute values (the total number of leases), so late and repeated messages do no harm.
//! - The leases, demands and workers of a process end with it.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod autoscaler;
pub mod before_main;
pub mod core_worker;
pub mod data;
pub mod entities;
pub mod environment;
pub mod error;
pub mod event_queue;
pub mod format;
#[doc(hidden)]
pub mod fuzzing;
pub mod gcs;
pub mod gpus;
#[cfg(test)]
mod interleavings;
pub mod log_rate;
pub mod net;
pub mod node;
pub mod options;
pub mod panics;
pub mod placement;
pub mod protocol;
#[cfg(test)]
mod random_cases;
pub mod recent;
pub mod runtime;
pub mod state;
pub mod store;
pub mod supervision;
mod sync;
mod text;
mod thread_safe;
mod ticks;

pub use self::sync::{Backoff, BriefMutex};
