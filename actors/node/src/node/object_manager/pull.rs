//! Pulls: transfers of objects from other nodes. [`core`] decides, and [`bandwidth`] measures.

pub mod bandwidth;
pub mod core;
