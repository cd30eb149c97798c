//! The caller's side of an entity: its handle, and the idempotency keys of its calls. A call starts here.
//!
//! # The design of entities
//!
//! Take the call `Cart::of("ada").add("tea")`. The hash of class and key selects one of 128 partitions. In an embedded runtime, the caller
//! finds or creates the activation, which is an ordinary actor. On a cluster or a replica, the caller sends the call to the host that a
//! directory names. A durable call queues its new state, its messages and its receipt as one change. One writer commits the changes of
//! all partitions together, and then releases answers and messages. A lease keeps a lost host from running entities, and an epoch in the
//! storage keeps that host from writing.
//!
//! The call descends through the first three layers of this table. A layer imports only from the layers below it.
//!
//! | layer | its job | the modules that a durable call passes |
//! |---|---|---|
//! | `handle` | gives a call its key | [`call`] |
//! | [`route`](super::route) | finds the host, and moves partitions between hosts | `remote_call`, `client`, `member`; none if embedded |
//! | [`host`](super::host) | runs the call, and writes its effects to the storage | `hosted_call`, `activation`, `tenure`, `journal` |
//! | [`store`](super::store) | reads and repairs the stored rows without a host | |
//! | [`class`](super::class) | describes a class, and builds a state from its rows | |
//! | [`record`](super::record) | encodes addresses, requests and rows | |
//! | [`warning`](super::warning), [`pace`](super::pace) | warnings, time and waits, of the machine or of a simulation | |
//!
//! The decisions of these layers are in the cores of [`actinic_actors::entities`].
//!
//! # Calls
//!
//! - An activation is an ordinary actor, so mailbox, supervision and cancellation are implemented only once. An activation has no row in
//!   the control store, since 100,000 rows for each node would be a heavy load there.
//! - A remote call names the entity's key. Addressing the activation instead would break the order of calls during a move.
//! - Calls to entities that are not durable bypass the mailbox of their host. That saves a second call and a second encoding.
//! - If `upcast_event` applies a call, that call is committed, since a rollback cannot undo the calls and timers of user code.

mod call;
pub(crate) mod chance;
mod held_calls;
mod own_timer;
pub(crate) mod reference;
pub(crate) mod request_key;
pub(crate) mod running_store;
mod step_answers;
#[cfg(feature = "workflows")]
mod step_effects;
