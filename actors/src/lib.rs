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
//! This crate exports the modules of six crates. A module imports only from modules above it in this table. Between crates the compiler
//! checks that, and within a crate `tests/tidy/layers.rs`. The node does not depend on the engine, so both compile at the same time.
//!
//! | crate | module | contents |
//! |---|---|---|
//! | `base` | [`data`] | tensors, bytes, record batches and their codec |
//! | | [`store`] | the object store: shared memory and spill files |
//! | | [`placement`], [`supervision`], [`collective`] | cores for resources and placement groups, supervision trees, and collectives |
//! | `wire` | [`net`] | frames, handshake and encryption of connections |
//! | | [`gcs`] | clients and replicas of the control store |
//! | | [`protocol`] | messages between the processes of a cluster |
//! | | [`state`] | rows, queries and history of the state API |
//! | `engine` | [`runtime`] | the engine that runs tasks and actors in one process |
//! | `entities` | [`entities`] | cores and actors of entities, and the links between replicas |
//! | `worker` | [`core_worker`] | the part of a driver or worker that takes part in the cluster |
//! | `node` | [`autoscaler`] | the core that starts and drains nodes by demand |
//! | | [`node`] | the node process |
//!
//! # Invariants
//!
//! - A process connects to its node over a Unix socket that only its user can open. Nodes connect over TCP with the cluster's
//!   handshake; beyond loopback, connections are encrypted and authenticated with the join token.
//! - Demands are absolute values (the total number of leases), so late and repeated messages do no harm.
//! - The leases, demands and workers of a process end with it.

pub use actinic_actors_base::{
    before_main, collective, data, debug_as_sentence, environment, error, event_queue, file_lock, format, gpus,
    label_page, linked_on_use, log_rate, options, panics, placement, process_tree, recent, report, sorted, store,
    supervision, thread_safe, type_names, Backoff, BriefMutex,
};
pub use actinic_actors_engine::runtime;
pub use actinic_actors_entities::entities;
pub use actinic_actors_node::{autoscaler, node};
pub use actinic_actors_wire::{gcs, net, protocol, state};
pub use actinic_actors_worker::core_worker;
