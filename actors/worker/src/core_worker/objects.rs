//! Access to large objects, and the owner's directory of their locations.
//!
//! A value of more than 100 KiB is written once, into the shared memory of the node where it is created. Processes exchange only
//! its [`Locator`](actinic_actors_wire::protocol::Locator): its id, size, owner and first location. Smaller values are treated in the same way if
//! together they exceed the frame of their message.
//!
//! ```text
//!  worker A             node 1                          node 2             worker B
//!    │ reserve ───────────►│                               │                   │
//!    │◄─────── reservation │                               │                   │
//!    │ write in place, seal ►│                             │                   │
//!    │ ───── result: the locator ──► owner ── argument: the same locator ─────►│
//!    │                     │                               │◄────────────── pin│
//!    │                     │   (asks the owner: node 1)    │                   │
//!    │                     │ ═════ chunks, 4 connections ═►│                   │
//!    │                     │                               │ pinned ──────────►│ read in place
//! ```
//!
//! - **Write.** [`ObjectClient`] reserves memory at its node, writes the value through a writable mapping, and seals it. That is
//!   one round trip.
//! - **Transfer of ownership.** The creator of a result passes the object to the task's owner, and the owner claims it. The two
//!   messages can reach the node in any order, so the node counts both.
//! - **Read.** A process asks its node for a pin, and reads in place through a read-only mapping of the same segment. At a worker,
//!   a large argument is a dependency: the task starts when the bytes are in the memory of its node.
//! - **Fetch.** The node asks the owner for a source. The owner's [`directory`] chooses one. Nodes on one machine transfer nothing:
//!   the processes of one node map the memory of the other.
//!
//! Invariants:
//!
//! - No control connection carries the bytes of a large object.
//! - An object is copied at most once for each node, and not at all within a machine.
//! - A reader holds a pin, and a pinned object does not move.
//! - The reservations, holds and pins of a process end with it.
//! - A node fetches an object once for all of its processes.

pub mod directory;
pub mod locality;
pub mod store_client;

pub use self::store_client::ObjectClient;
