//! The owner's directory: which nodes have copies of this process's objects.

pub mod core;
