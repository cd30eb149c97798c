//! The parts of entities that need no type of the program: their cores, the actors that drive these, and the links between replicas.
//!
//! The crate `actinic` has the typed calls, the activations and the storages. A simulation replaces [`component::Components`] and
//! [`links::TcpNetwork`], and nothing else.

pub mod actor_cache;
pub mod component;
pub mod core;
pub mod export;
pub mod links;
