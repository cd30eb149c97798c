//! The documented behaviour of the crate beyond the random histories: what follows a panic, the options, and supervisors.
#![allow(clippy::unwrap_used)]

mod broker;
mod options;
mod panics;
mod places;
mod probe;
mod supervisors;
