//! Starts the links of a replica, and checks that the other replicas accept it.

use std::{net::TcpListener, sync::Arc};

use actinic_actors::{
    entities::{
        core::directory::Directory,
        links::{Network, OnLinkEvent, TcpNetwork},
    },
    net::{tls::provider, Refusal},
    runtime::engine::Engine,
};
use xxhash_rust::xxh3::xxh3_128;

use super::ReplicaSettings;
use crate::{
    entity::pace,
    error::{Error, Result},
    storage::{StorageError, StorageUrl},
};

pub(super) fn start(
    engine: &Arc<Engine>,
    url: &StorageUrl,
    (listener, settings): ((TcpListener, String), &ReplicaSettings),
    others: &Directory,
    on_event: OnLinkEvent,
) -> Result<Box<dyn Network>> {
    provider().map_err(|error| Error::Unsupported(error.to_string()))?;
    let components = pace::components(engine)?;
    let arbiter = components.arbiter();
    let service = (xxh3_128(engine.config.kv_namespace.as_bytes()), settings.secret.clone());
    let network = TcpNetwork::start(arbiter, listener, service, on_event).map_err(pace::no_thread)?;
    for other in others.members.iter().filter_map(|member| member.endpoint.as_ref()) {
        let why = match network.refusal_of(other) {
            None => continue,
            Some(Refusal::Token) => "it has another secret".to_owned(),
            Some(refusal) => refusal.to_string(),
        };
        return Err(StorageError::new(url, format!("its replica at {} refuses this one: {why}", other.address)).into());
    }
    Ok(Box::new(network))
}
