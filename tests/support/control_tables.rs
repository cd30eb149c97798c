//! The tables of a runtime's control store. Unlike the state API, these reads ask no node, so a silent node does not delay them.
#![allow(dead_code)]

use std::sync::Arc;

use actinic::Runtime;
use actinic_actors::{
    gcs::client::GcsError,
    runtime::{context, engine::Engine},
};
use actinic_gcs::spec::{ActorInfo, JobInfo, NodeInfo, PlacementGroupInfo};

type Rows<T> = Result<Vec<T>, GcsError>;

pub(crate) trait Tables {
    fn engine(&self) -> Result<Arc<Engine>, GcsError>;

    fn list_nodes(&self) -> Rows<NodeInfo> {
        self.engine()?.gcs.nodes()
    }

    fn list_jobs(&self) -> Rows<JobInfo> {
        self.engine()?.gcs.jobs()
    }

    fn list_actors(&self) -> Rows<ActorInfo> {
        self.engine()?.gcs.actors()
    }

    fn list_placement_groups(&self) -> Rows<PlacementGroupInfo> {
        self.engine()?.gcs.groups()
    }
}

impl Tables for Runtime {
    fn engine(&self) -> Result<Arc<Engine>, GcsError> {
        let _entered = self.enter();
        context::with_thread(|thread| thread.engine().clone()).map_err(|_| GcsError::Closed)
    }
}
