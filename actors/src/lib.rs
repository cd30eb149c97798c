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
//! This crate exports the modules of six crates. A module imports only from modules above it in this table. The compiler checks this
//! between crates, and `tests/tidy/layers.rs` within a crate. The node does not depend on the engine, so both compile at the same time.
//!
//! | crate | module | contents |
//! |---|---|---|
//! | `base` | [`data`] | tensors, bytes, record batches and their codec |
//! | | [`store`] | the object store: shared memory and spill files |
//! | | [`placement`], [`supervision`], [`collective`] | cores for resources and placement groups, supervision trees (from `actinic-actors-supervision`), and collectives |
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
//!
//! # Terms
//!
//! These add to `docs/GLOSSARY.md`.
//!
//! | term | meaning |
//! |---|---|
//! | **component** of entities | a part of a host or client that works in steps, such as its journal or its clock |
//! | **keeper** of hosts | the component of a driver that keeps one host on each node |
//! | **life**, **keeper** of a plain Actix actor | one state with its context; the part of a host that decides which life may run |
//! | **tenure**, **epoch** | the use of a partition's rows by one host; the fencing token of that use |
//! | **journal**, **ticket** | the group commit of a host; the position of a change in the journal |
//! | **ledger** | the *outbox* (undelivered messages), the *receipts* (messages that have taken effect) and the reminders of a partition |
//! | **suspect** | a message that may have crashed its process; suspects are retried one at a time |
//! | **rehearsal** | a call of a workflow with made-up results, which checks that a changed function reaches the stored steps |
//! | **seat** | the place from which a simulation runs the work of one replica, in place of the replica's threads |
//! | **borrower** | a process that has a reference to an object of another owner (Ray) |
//! | **anchor** | an intermediate result that its owner keeps on its own node, to shorten a recovery |
//! | **package** | the uploaded folder of a submission, with its program and libraries |
//! | **fencing** | a node that cannot renew its lease in the control store pauses its workers, and ends them once it is declared dead |
//! | **managing node** | the node that places and restarts an actor |
//! | **takeover** | the change of a detached actor's managing node, after the former one is declared dead |
//! | **session** | an ordered byte stream between two nodes or processes that outlives their connections; *suspended* while disconnected |
//! | **engine** | `Engine`: the state that the threads of one process share to run tasks |
//! | **core worker** | `CoreWorker`: the part of a driver or worker that takes part in the cluster (Ray) |
//! | **CPU permit** | the right of a thread to run tasks; a thread that blocks returns it |
//! | **turn** | a bounded amount of work for one actor on a worker thread |
//! | **monitor** | the thread that periodically wakes or adds worker threads when tasks make no progress (Go: sysmon) |
//! | **scheduling class** | tasks of one owner with the same demand, strategy and labels; they share leases (Ray) |
//! | **demand** | the resources that a task, an actor or a scheduling class requires |
//! | **lease** of a worker | the right of an owner to send tasks of one class to that worker (Ray) |
//! | **recall** | a node's request to an owner to return a lease |
//! | **spilled demand** | a demand that a local scheduler gives to the global scheduler (Ray: spillback) |
//! | **unschedulable** | no node of the cluster can serve the demand now, so it waits for a suitable node |
//! | **infeasible** | no node can ever serve the demand, so it fails at once. Ray also uses the word for demands that wait for a suitable node |
//! | **stateful edge** | the dependency of a call on the previous call of the same actor (Ray, OSDI 2018) |
//! | **helping** | a thread that waits for an unstarted task runs it. If all tasks of a worker wait, the worker runs their subtasks |
//! | **held answer** | the answer to a call of an actor with checkpoints, until the checkpoint that covers the call is saved |
//! | **saved answer** | the results of a call, saved with the checkpoint that covers the call. A retry of the call gets these results |
//! | **recipe** | what a task needs to run again: its function, options, small arguments, and the ids of its large arguments |
//! | **heir** | the process that has received a returned or queued reference, and serves its object after the loss of the owner |
//! | **bequest** | a message that brings an heir the value of an object, or the call that computes the object |
//! | **orphan** | an object of an owner that has ended |
//! | **fingerprint** | a hash of the function and arguments of an object's task, or of the value of a `put`. It identifies the object in another run of its creator |
//! | **locator** | the id, size, owner and first location of a remote object |
//! | **abandoned lease** | a lease that tasks may still use after its owner is lost, or after the owner has lost the worker |
//! | **retired worker** | a worker that gets no more tasks: its actor has ended, or its lease was abandoned. It exits when nothing needs it |
//! | **shared mapping** | gives a process access to an object in the shared memory of another node on the same machine, without a copy |
//! | **incarnation** | the number of times that an actor has been restarted; writes of an older incarnation are refused |
//! | **pull** | one transfer of an object to this node, for all processes that need it (Ray) |
//! | **pin** | keep an object in memory while it is read (Ray) |
//! | **exchange** | a step that regroups all rows: a shuffle, a group or a join |
//! | **core** | a deterministic state machine that decides: events in, effects out |
//! | **effect** | an action that a core returns and its shell carries out |
//! | **shell** | the actor or thread that feeds a core and carries out its effects |
//! | **layer** | modules that import only from lower layers |

#[cfg(not(feature = "cluster"))]
#[path = "no_core_worker.rs"]
pub mod core_worker;

pub use actinic_actors_base::{
    before_main, bounds, call_policy, collective, data, debug_as_sentence, environment, error, event_queue, fair_queue,
    file_lock, format, gpus, label_page, linked_on_use, log_rate, options, panics, placement, process_tree, recent,
    replace, report, sorted, store, supervision, thread_safe, tracing_copies, type_names, worker_process, Backoff,
    BriefMutex,
};
pub use actinic_actors_engine::runtime;
#[cfg(feature = "entities")]
pub use actinic_actors_entities::entities;
#[cfg(feature = "cluster")]
pub use actinic_actors_node::{autoscaler, node};
pub use actinic_actors_wire::{gcs, net, protocol, state};
#[cfg(feature = "cluster")]
pub use actinic_actors_worker::core_worker;
