//! Addresses, requests, ids and rows, in the form in which they are sent and stored. They do not depend on the types of the program.

pub(crate) mod address;
#[cfg(feature = "simulation")]
pub(crate) mod describe;
pub(crate) mod identity;
pub(crate) mod json;
pub(crate) mod key_text;
pub(crate) mod released;
pub(crate) mod rows;
#[cfg(feature = "calendar")]
pub(crate) mod schedule;
pub(crate) mod wire;
