//! Replaces `remote.rs` if the feature `cluster` is off. A `State` then reads only an embedded runtime or a history.

use std::sync::Arc;

use actinic_actors::{
    runtime::engine::Engine,
    state::{submission::Submission, Report, Want},
};

use super::{Result, State};

#[derive(Clone)]
pub(super) enum Nodes {}

impl Nodes {
    pub(super) fn of(_: &Arc<Engine>) -> Option<Self> {
        None
    }

    pub(super) fn cluster_id(&self) -> String {
        match *self {}
    }

    pub(super) fn engine(&self) -> Option<Arc<Engine>> {
        match *self {}
    }

    pub(super) fn is_running(&self) -> bool {
        match *self {}
    }

    pub(super) fn report(&self, _: &State, _: &Want) -> Result<Report> {
        match *self {}
    }

    pub(super) fn submissions(&self, _: &State) -> Result<Vec<Submission>> {
        match *self {}
    }
}
