//! The links of a driver or worker to the shards of its cluster's control store.

use std::sync::Arc;

use actinic_actors_engine::runtime::start::StartShards;
use actinic_actors_wire::{
    gcs::{LinkSetup, ShardLink},
    net::tls::TokenError,
};
use actix::Actor;

use super::node_link::NodeLink;

impl NodeLink {
    /// Requests the addresses of a shard from the node. Blocks until the node answers.
    fn shard_addresses(&self, shard: usize) -> Vec<String> {
        let Ok(status) = self.status() else { return Vec::new() };
        let Some(replicas) = status.gcs.shards.into_iter().nth(shard) else { return Vec::new() };
        replicas.into_iter().map(|(address, _)| address).collect()
    }

    /// Returns the function with which an engine starts the links.
    ///
    /// # Errors
    /// If the node has sent an invalid token or certificate.
    pub fn shard_links(self: Arc<Self>) -> Result<StartShards, TokenError> {
        let membership = self.hello.membership()?;
        Ok(Box::new(move |arbiter, client| {
            let mut links = Vec::new();
            for (shard, addresses) in self.hello.gcs.iter().cloned().enumerate() {
                let node = self.clone();
                let on_demand = Some(Arc::new(move || node.shard_addresses(shard)) as _);
                let setup =
                    LinkSetup { shard, addresses, membership: membership.clone(), client, news: None, on_demand };
                let link = ShardLink::start_in_arbiter(arbiter, move |_| ShardLink::new(setup));
                links.push(link.recipient());
            }
            links
        }))
    }
}
