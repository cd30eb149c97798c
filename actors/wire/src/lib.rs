//! Connections, the protocol between processes, the actors of the control store, and the rows of the state API.
//!
//! The crate `actinic-actors` exports these modules, and explains their layers.
#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(
    not(feature = "cluster"),
    allow(dead_code, reason = "only a cluster calls some functions of these modules")
)]

pub mod gcs;
pub mod net;
pub mod protocol;
pub mod state;
