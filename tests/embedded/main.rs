//! Tests of embedded runtimes. Those that need a process or an allocator of their own are executables beside this folder.
#![allow(clippy::unwrap_used)]

mod actors;
mod gcs_folder;
#[path = "../support/kit.rs"]
mod kit;
mod messages;
mod names;
mod objects;
mod resources;
mod supervision;
mod tasks;
mod utilities;
