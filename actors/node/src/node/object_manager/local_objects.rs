//! The objects in a node's store, and the processes that need them. [`core`] decides.

pub mod core;
