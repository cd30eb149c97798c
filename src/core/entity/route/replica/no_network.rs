//! Replaces `network.rs` when the feature `tls` is off. Replicas then cannot start, since their links are always encrypted.

use std::{net::TcpListener, sync::Arc};

use actinic_actors::{
    entities::{
        core::directory::Directory,
        links::{Network, OnLinkEvent},
    },
    runtime::engine::Engine,
};

use super::ReplicaSettings;
use crate::{
    error::{Error, Result},
    storage::StorageUrl,
};

pub(super) fn start(
    _: &Arc<Engine>,
    _: &StorageUrl,
    (_, settings): ((TcpListener, String), &ReplicaSettings),
    _: &Directory,
    _: OnLinkEvent,
) -> Result<Box<dyn Network>> {
    let hint =
        "replicas need TLS; enable Actinic's feature `tls-ring`, or `tls` with your own provider of rustls".to_owned();
    Err(Error::Setting { name: "listen", value: settings.listen.clone(), hint })
}
