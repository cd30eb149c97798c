//! Tests of the state API and of everything on top of it: command line, HTTP, metrics, traces, and the dashboard in a browser.
#![cfg(all(feature = "cli", target_os = "linux"))]
#![allow(clippy::unwrap_used)]

mod api;
mod autoscale;
mod browser;
#[cfg(all(feature = "sqlite", feature = "web"))]
mod chat;
mod cli;
#[cfg(feature = "opentelemetry")]
#[path = "../support/collector.rs"]
mod collector;
#[cfg(feature = "web")]
mod connections;
mod deploy;
#[allow(dead_code)]
#[path = "../cluster/hosts/disk.rs"]
mod disk;
#[cfg(feature = "rocksdb")]
mod disk_room;
mod failures;
mod gpus;
mod http;
mod jobs;
#[allow(dead_code)]
#[path = "../cluster/cli/machine.rs"]
mod machine;
#[path = "../support/modes.rs"]
mod modes;
#[path = "../support/processes.rs"]
mod processes;
mod program;
#[path = "../support/skips.rs"]
mod skips;
#[cfg(feature = "opentelemetry")]
mod traces;
