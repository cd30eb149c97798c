//! The order in which tasks collect several large arguments.
//!
//! [`core`] decides; the object manager carries it out.

pub mod core;
