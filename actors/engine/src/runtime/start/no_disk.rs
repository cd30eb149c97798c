//! Replaces `disk.rs` if the feature `rocksdb` is off. No control store has a folder then.

use actinic_gcs::NodeId;
use actix::Arbiter;

use super::{StartError, StartShards};
use crate::runtime::engine::{Engine, EngineConfig};

pub(super) enum Folder {}

pub(super) struct OnDisk(Folder);

impl OnDisk {
    pub(super) fn new(_: Arbiter, folder: Folder) -> Self {
        Self(folder)
    }

    pub(super) fn keep_all(&self, _: &Engine) {
        match self.0 {}
    }

    pub(super) fn end(self, _: &Engine) {
        match self.0 {}
    }
}

pub(super) fn open(_: &mut EngineConfig, _: NodeId) -> Result<Option<(StartShards, Folder)>, StartError> {
    Ok(None)
}
