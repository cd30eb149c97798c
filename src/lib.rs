//! Distributed tasks, actors and objects in one dynamic task graph: Ray (Moritz et al., OSDI 2018) as a Rust library on Actix.
//!
//! This crate has everything: tasks, actors and objects, [entities](entity) with durable state, and the [cluster]. `actinic-core` and
//! `actinic-service` have the same API for one process, and compile in less time. `docs/reference/features.md` compares them.
//!
//! ```
//! use actinic::prelude::*;
//!
//! #[remote]
//! fn square(n: u64) -> u64 {
//!     n * n
//! }
//!
//! #[remote]
//! struct Counter {
//!     value: u64,
//! }
//!
//! #[remote]
//! impl Counter {
//!     fn new(start: u64) -> Self {
//!         Self { value: start }
//!     }
//!
//!     fn add(&mut self, by: u64) -> u64 {
//!         self.value += by;
//!         self.value
//!     }
//! }
//!
//! let rt = Runtime::init()?; // embedded in this process
//! let nine = square.remote(3); // returns an ObjectRef<u64> at once
//! let counter = Counter::remote(1);
//! let ten = counter.add(&nine); // a reference instead of a value: a data edge
//! assert_eq!(rt.get(&ten)?, 10);
//! # Ok::<(), actinic::Error>(())
//! ```
//!
//! The front page of [`actinic_core`] lists what [`#[remote]`](macro@remote) generates for each kind of item.

#[doc(inline)]
pub use actinic_core::*;
