//! Durable actors for services: one [entity] for each key, with its state in SQLite or PostgreSQL, and without a cluster.
//!
//! A program calls this crate `actinic`, so that one line of its manifest moves it to a cluster later:
//!
//! ```toml
//! actinic = { package = "actinic-service", version = "0.1", features = ["sqlite", "web"] }
//! ```
//!
//! It has all of `actinic-core`, too. Replicas and PostgreSQL need TLS: enable `tls-ring`, or enable `tls` and install a provider in
//! rustls. `docs/reference/features.md` lists all features.

#[doc(inline)]
pub use actinic_core::*;
