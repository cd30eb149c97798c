//! The cores and actors of entities, and the links between replicas.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod entities;
