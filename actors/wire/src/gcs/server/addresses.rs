//! The addresses of the replicas in each shard's group, as far as this process knows them.
//!
//! A local replica records the members of its group. The listener records the addresses of replicas that connect. The node adds
//! the addresses that it has, since a replica that was removed from its group learns of no further change. All lists have limits.

use actinic_actors_base::sorted::SortedMap;
use actinic_gcs::replica::{Addresses, ReplicaId};
use parking_lot::Mutex;

/// Limit of the recorded callers: the replicas that have connected to this process.
const CALLERS_MAX: usize = 1_024;
/// Limit of the addresses that are sent to a client.
const SENT_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct ReplicaAddresses(Mutex<Lists>);

#[derive(Default)]
struct Lists {
    members: SortedMap<usize, Addresses>,
    from_node: SortedMap<usize, Vec<String>>,
    callers: SortedMap<(usize, ReplicaId), String>,
}

impl ReplicaAddresses {
    /// Records the members of a shard's group.
    pub(crate) fn set_members(&self, shard: usize, members: &Addresses) {
        self.0.lock().members.insert(shard, members.clone());
    }

    /// The members of a shard's group, as the local replica has recorded them.
    pub(crate) fn members(&self, shard: usize) -> Addresses {
        self.0.lock().members.get(&shard).cloned().unwrap_or_default()
    }

    /// The addresses of a shard's replicas.
    pub(crate) fn addresses(&self, shard: usize) -> Vec<String> {
        let lists = self.0.lock();
        let no_members = Addresses::default();
        let members = lists.members.get(&shard).unwrap_or(&no_members);
        let from_node: &[String] = lists.from_node.get(&shard).map_or(&[], Vec::as_slice);
        let mut known: Vec<String> = Vec::new();
        for address in members.values().chain(from_node) {
            if !address.is_empty() && !known.contains(address) && known.len() < SENT_MAX {
                known.push(address.clone());
            }
        }
        known
    }

    /// Records the addresses that the node has for a shard's replicas.
    pub(crate) fn set_known(&self, shard: usize, addresses: Vec<String>) {
        self.0.lock().from_node.insert(shard, addresses);
    }

    /// Records the address of a replica that has connected.
    pub(crate) fn note_caller(&self, shard: usize, from: ReplicaId, address: String) {
        let mut lists = self.0.lock();
        let callers = &mut lists.callers;
        if callers.len() < CALLERS_MAX || callers.contains_key(&(shard, from)) {
            callers.insert((shard, from), address);
        }
    }

    /// The address of a replica that has connected.
    pub(crate) fn caller(&self, shard: usize, replica: ReplicaId) -> Option<String> {
        self.0.lock().callers.get(&(shard, replica)).cloned()
    }
}
