//! Durable actors for services: one actor for each key, with its state in SQLite or PostgreSQL, and without a cluster.
//!
//! Such an actor is an *entity*, such as the cart of one customer. Its first call starts it, and each change is stored before its answer.
//!
//! Give this crate the name `actinic` in your manifest, since its macros refer to that name:
//!
//! ```toml
//! actinic = { package = "actinic-service", path = "../actinic/src/service", features = ["sqlite", "web"] }
//! actix-web = "4"
//! serde = { version = "1", features = ["derive"] }
//! ```
//!
//! ```rust,standalone_crate
//! use actinic::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! #[remote(durable)]
//! #[derive(Serialize, Deserialize)]
//! struct Cart {
//!     items: Vec<String>,
//! }
//!
//! #[remote]
//! impl Cart {
//!     /// Takes the key. It runs only if no state is stored for that key.
//!     fn new(_customer: String) -> Self {
//!         Self { items: Vec::new() }
//!     }
//!
//!     fn add(&mut self, item: String) -> usize {
//!         self.items.push(item);
//!         self.items.len()
//!     }
//! }
//!
//! #[actix_web::main]
//! async fn main() -> actinic::Result<()> {
//!     // This storage is in memory. With "folder:PATH" or "postgres://..", the carts survive the process.
//!     let rt = Runtime::builder().storage("control-store").init()?;
//!
//!     // A handler of Actix-web makes the same calls.
//!     assert_eq!(Cart::of("ada").add("tea").await?, 1);
//!     assert_eq!(Cart::of("bob").add("milk").await?, 1);
//!
//!     Cart::of("ada").stop().await?; // the cart leaves the memory
//!     assert_eq!(Cart::of("ada").add("jam").await?, 2); // this call loads it again
//!
//!     assert!(rt.drain_async(Duration::from_secs(30)).await); // finishes the accepted work
//!     Ok(())
//! }
//! ```
//!
//! # What to use for what
//!
//! | to | use |
//! |---|---|
//! | start, configure and drain the runtime | [`Runtime`], [`RuntimeBuilder`] |
//! | keep state for each key, send stored messages, and set reminders | [`entity`], [`Entity`] |
//! | choose where the state is stored | [`storage`] |
//! | give a pool, settings or a mock to entities | [`RuntimeBuilder::provide`], [`dependency()`] |
//! | call entities from the handlers of Actix-web | [`web`] |
//! | send events to many subscribers, such as sockets | [`topic`] |
//! | run steps with outside effects, over hours or years | [`workflow`] |
//! | supervise the Actix actors that you have | [`message`], [`supervision`] |
//! | run several replicas, to survive the loss of a machine | [`service`] |
//! | test the service with crashes, in virtual time | [`simulation`] |
//! | handle failures | [`TaskError`] for a call, [`error`] for the others |
//! | see what runs | [`state`], [`metrics`], [`telemetry`] |
//!
//! This crate is [`actinic_core`] with its feature `entities`, so it also has tasks and other actors. For a cluster, change the line in your
//! manifest to the crate `actinic`.
//!
//! # Cargo features
//!
//! No feature is on by default.
//!
//! | feature | adds |
//! |---|---|
//! | `sqlite` | the storage `folder:PATH`. It compiles SQLite (C) |
//! | `postgres` | the storage `postgres://..` |
//! | `tls-ring` | the TLS that replicas, `postgres` and `opentelemetry` need, with the provider `ring` |
//! | `tls` | the same, with the provider that your program installs in rustls before `Runtime::init` |
//! | `web` | the module `web`. It enables `topics` |
//! | `topics` | the module `topic` |
//! | `workflows` | the module `workflow`, and `#[remote(workflow)]` |
//! | `calendar` | reminders by patterns of cron, with time zones |
//! | `simulation` | the module `simulation`, and `#[actinic::test]`. For `[dev-dependencies]` |
//! | `opentelemetry` | the module `telemetry`: traces that continue through tasks and actors |
//! | `nvml` | detection and metrics of NVIDIA's GPUs |
//! | `chaos` | the module `chaos`: fault injection for your tests |
//! | `arrow` | Arrow record batches as objects |
//! | `half` | tensors of `half::f16` and `half::bf16` |
#![cfg_attr(docsrs, feature(doc_cfg))]
// This crate always enables `entities` in `actinic-core`, so the items of that feature need no label.
#![cfg_attr(docsrs, doc(auto_cfg(hide(feature, values("entities")))))]

#[doc(inline)]
pub use actinic_core::*;
