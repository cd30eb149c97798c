//! Opens replicas after the server has started, and changes the groups of local replicas. The node that manages the replicas calls
//! these methods. Each call has a time limit.

use actinic_gcs::replica::{Addresses, MembershipChange, ReplicaId, ReplicaStatus};

use super::{
    start::{check_store, opened},
    GcsServer, ShardSpec,
};
use crate::{
    gcs::client::messages::{ChangeMembers, GetStatus},
    net::ServerError,
};

impl GcsServer {
    /// Opens another replica in this process.
    ///
    /// # Errors
    /// [`ServerError`], if the process already has a replica of this shard, or the store cannot be opened.
    pub fn open(&self, spec: ShardSpec) -> Result<(), ServerError> {
        let index = spec.index;
        if spec.replica.id == ReplicaId(0) {
            return Err(ServerError::Nameless(index));
        }
        if self.common.shards().contains_key(&index) {
            return Err(ServerError::Twice(index));
        }
        check_store(&spec.store).map_err(|source| ServerError::Store { shard: index, source })?;
        let common = self.common.clone();
        let open = move || async move {
            let shard = common.start(spec)?;
            opened(index, &shard).await
        };
        self.run(open).unwrap_or(Err(ServerError::Thread(None)))
    }

    /// The state of a shard's replica; `None` if it is not in this process or not open.
    #[must_use]
    pub fn replica(&self, index: usize) -> Option<ReplicaStatus> {
        let shard = self.shard(index)?;
        let status = self.run(move || async move { shard.send(GetStatus).await.unwrap_or(None) });
        status.flatten()
    }

    /// Changes the members of a group and waits until the group has committed the change. The leader must be in this process.
    ///
    /// # Errors
    /// The reason why the change was not committed, or not yet.
    pub fn change_members(&self, index: usize, change: MembershipChange) -> Result<(), String> {
        let shard = self.shard(index).ok_or_else(|| format!("there is no replica of shard {index} here"))?;
        let Some(answered) = self.run(move || async move { shard.send(ChangeMembers(change)).await }) else {
            return Err("the group has not committed the change yet".to_owned());
        };
        let Ok(changed) = answered else { return Err("the replica has ended".to_owned()) };
        changed.map_err(|error| error.to_string())
    }

    /// Sets further addresses of a shard's replicas. Callers receive them after the addresses that a local replica has recorded.
    pub fn set_known(&self, index: usize, addresses: Vec<String>) {
        self.common.replica_addresses.set_known(index, addresses);
    }

    /// The members of a shard's group with their addresses, as the local replica has recorded them.
    #[must_use]
    pub fn members(&self, index: usize) -> Addresses {
        self.common.replica_addresses.members(index)
    }
}
