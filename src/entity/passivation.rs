//! The activations of a host that stop, or wait to do so. `Host` is the shell of this core.

pub(super) mod core;
