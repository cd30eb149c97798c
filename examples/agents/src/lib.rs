//! A service for documents and conversations with a language model. `docs/guide/long-work.md` explains it.
//!
//! Each upload and each conversation is a run of a workflow. Its clients follow the topic of that run.

pub mod conversation;
pub mod library;
pub mod model;
pub mod routes;
pub mod upload;
