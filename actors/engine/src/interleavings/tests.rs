//! The models, one file for each file under test.

mod event_queue;
mod run_queue;
mod slot;
mod task;
