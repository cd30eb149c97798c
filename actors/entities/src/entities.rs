//! The parts of entities that do not depend on the program's types: the cores, the actors that drive them, and the links between replicas.
//!
//! `src/core/entity` has the calls, the hosts and the activations, and its file `handle.rs` explains the design. A simulation replaces
//! [`component::Components`] and [`links::TcpNetwork`], and nothing else.
//!
//! # The simulation
//!
//! The simulation runs the production engine, activations and components. A component works in steps, and each step returns the time of
//! the next one. So one scheduler can run the components of all replicas, and can put a delay or a fault between a write and its answer.
//!
//! `make sim-entities` runs 10,000 seeds of `tests/simulation/guarantees.rs`. It then puts past bugs back, and checks that each is
//! found. The keeper of a cluster, the latency of a load, and a failover to an older copy are not simulated.

pub mod actor_cache;
pub mod component;
pub mod core;
pub mod export;
pub mod gauges;
pub mod links;
