//! The parts of entities that need no type of the program: their cores, the actors that drive these, and the links between replicas.
//!
//! `src/core/entity` has the calls, the hosts and the activations, and its file `handle.rs` explains the design. A simulation replaces
//! [`component::Components`] and [`links::TcpNetwork`], and nothing else.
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
