//! The order in which tasks collect several large arguments.
//!
//! [`core`] decides; the object manager carries out the decisions.

pub mod core;
