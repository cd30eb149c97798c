//! Runs tasks and supervised actors in one process or on a cluster: Ray (Moritz et al., OSDI 2018) as a Rust library on Actix.
//!
//! A *task* is one run of a function. An *actor* is a value with state, which runs the calls of its methods. Both return references to
//! their results at once, and accept such references as arguments.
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
//! fn main() -> actinic::Result<()> {
//!     let rt = Runtime::init()?; // runs tasks and actors on the threads of this process
//!     let nine = square.remote(3); // starts a task, and returns an `ObjectRef<u64>` at once
//!     let counter = Counter::remote(1); // creates an actor
//!     let ten = counter.add(&nine); // the call runs when its argument is ready
//!     assert_eq!(rt.get(&ten)?, 10); // in `async` code, write `ten.await?`
//!     Ok(())
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | run functions in parallel, and keep state in actors | [`#[remote]`](macro@remote), [`Runtime`], [`ObjectRef`], [`actor`] |
//! | restart actors after a panic | [`supervision`], and [`message`] for the Actix actors that you have |
//! | keep one actor for each user or order, with durable state | [`entity`], [`storage`] |
//! | run a service in several processes that share a storage | [`service`] |
//! | run tasks and actors on several machines | [`cluster`] |
//!
//! The front page of [`actinic_core`] has the whole map of the modules, and the Cargo features.
//!
//! This crate is `actinic-core` with the features `entities` and `cluster`. Its default features are `sqlite`, `topics`, `rocksdb`, and
//! `cli` for the command `actinic`. RocksDB takes long to compile, and only control stores on disk need it. To omit it, set
//! `default-features = false` and list the features that you use.
//!
//! Without a cluster, use `actinic-service` or `actinic-core`, which have the same API and compile in less time.
#![cfg_attr(docsrs, feature(doc_cfg))]
// This crate always enables these features of `actinic-core`, so their items need no label.
#![cfg_attr(docsrs, doc(auto_cfg(hide(feature, values("cluster", "entities")))))]

#[doc(inline)]
pub use actinic_core::*;
