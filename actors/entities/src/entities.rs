//! The parts of entities that need no type of the program: their cores, the actors that drive these, and the links between replicas.
//!
//! The crate `actinic` has the typed calls, the activations and the storages. A simulation replaces [`component::Components`] and
//! [`links::TcpNetwork`], and nothing else.
//!
//! # The design
//!
//! Take the call `Cart::of("ada").add("tea")`. The hash of class and key selects one of 128 partitions. Embedded, the caller finds or
//! creates the activation, which is an ordinary actor. On a cluster or a replica, it sends the call to the host that a directory names.
//! A durable call queues its new state, its messages and its receipt as one change. One writer commits the changes of all partitions
//! together, and then releases answers and messages. A lease keeps a lost host from running entities, and an epoch in the storage keeps
//! it from writing.
//!
//! # Calls
//!
//! - An activation is an ordinary actor, so mailbox, supervision and cancellation exist once. It has no row in the control store, which
//!   100,000 rows for each node would load.
//! - A remote call names the key. An address of the activation would break the order of calls during a move.
//! - Calls to entities that are not durable bypass the mailbox of their host. That saves a second call and encoding.
//! - A call that `upcast_event` applies is committed, since a rollback cannot undo the calls and timers of user code.
//!
//! # Storage and messages
//!
//! - A folder uses SQLite, not RocksDB: the processes of a machine can share it, and it compiles sooner.
//! - Each message names the earlier ones that it must follow. A shutdown or a failed activation can drop one while later ones are under
//!   way.
//! - Constructor, hooks and methods send through one outbox, since two paths have no common order. So does a topic's `ack`: a call
//!   would survive the rollback of its method.
//! - Only the reminders of the next hour are in memory. A sweep over all rows finds the next ones, since an index by due time would be
//!   stale after a rollback. `remind_if_absent` and a repeating reminder in `started` read one row, before they lock the ledger.
//! - Storing the receipt of a due tick withdraws it within the same write.
//!
//! # Moves and drains
//!
//! - A move parks new calls, except those from moving entities, since a running call or hook may wait for them. It gives up if running
//!   calls do not end, since force would fail them.
//! - A state that is not durable moves through the storage. Its epochs keep an old state from returning, on a cluster and among
//!   replicas.
//! - An entity stays open until there is room for its hook `stopping`. Waiting hooks would take all threads, and closed entities would
//!   block their calls.
//! - A drain passivates entities before and after it stops actors: a call activates an entity again, but a stopped actor refuses it.
//! - Only partitions with a kept `Reply` fire reminders during a drain. A reply may need one, but all reminders would keep the drain
//!   from ending.
//! - Of jobs that drain together, the last keeps its hosts for the hooks. It closes them to clients, which would activate entities
//!   without end.
//!
//! # Replicas
//!
//! | | cluster | replicas | simulation |
//! |---|---|---|---|
//! | the directory is in | the control store | the storage | rows in memory |
//! | a dead host is found by | the control store | counts in the storage | the same counts |
//! | requests travel by | calls to an actor | links | delayed packets |
//!
//! Directory, lease, moves, routes and ledger are the same cores in all three (`actors/entities/src/entities/core.rs`).
//!
//! - The directory changes by claim, read and commit, so each `Storage` serves replicas without a further method.
//! - A replica renews its lease through a connection of its own. Behind the commits of a busy host, it would look dead.
//! - A replica announces the length of its lease, which follows the latency of the storage. A fixed one would end before a slow
//!   renewal.
//! - A transaction in PostgreSQL is sent whole, so a frozen replica holds no lock.
//! - A link has the handshake and the encryption of a cluster, but does not resume like a session. Receipts already cover a lost
//!   connection.
//! - A call to the replica's own host is encoded like any other, so no behaviour depends on where an entity is.
//!
//! # The simulation
//!
//! It runs the engine, the activations and the components of production. A component works in steps, and returns when it wants the next
//! one. So one scheduler can run those of all replicas, and puts a delay or a fault between a write and its answer.
//!
//! `make sim-entities` runs 10,000 seeds of `tests/simulation/guarantees.rs`. It then puts past bugs back, and checks that each is
//! found. The keeper of a cluster, the latency of a load, and a failover to an older copy are not simulated.

pub mod actor_cache;
pub mod component;
pub mod core;
pub mod export;
pub mod gauges;
pub mod links;
