//! Active subscriptions, indexed by the rows that they match.
//!
//! Subscriptions are kept in memory only. Invariants: each subscription is in exactly one index; each client has a limited number of them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ClientId, SubscriptionId};
use crate::{
    sorted::{SortedMap, SortedSet},
    tables::{keys, Table},
    ActorId, NodeId, ObjectId, PlacementGroupId, TaskId,
};

/// The rows that a subscription watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub table: Table,
    pub scope: Scope,
}

/// Which rows of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    All,
    /// Rows with keys that start with this prefix.
    Prefix(Bytes),
    /// The row with this key.
    Key(Bytes),
}

impl Filter {
    /// All rows of `table`.
    #[must_use]
    pub fn table(table: Table) -> Self {
        Self { table, scope: Scope::All }
    }

    /// One row of `table`, by its key.
    #[must_use]
    pub fn key(table: Table, key: Bytes) -> Self {
        Self { table, scope: Scope::Key(key) }
    }

    #[must_use]
    pub fn node(node: NodeId) -> Self {
        Self::key(Table::Nodes, keys::wide(node.0))
    }

    #[must_use]
    pub fn actor(actor: ActorId) -> Self {
        Self::key(Table::Actors, keys::wide(actor.0))
    }

    #[must_use]
    pub fn placement_group(group: PlacementGroupId) -> Self {
        Self::key(Table::PlacementGroups, keys::wide(group.0))
    }

    #[must_use]
    pub fn object(object: ObjectId) -> Self {
        Self::key(Table::Objects, keys::object(object))
    }

    /// All objects that `task` creates.
    #[must_use]
    pub fn objects_of(task: TaskId) -> Self {
        Self { table: Table::Objects, scope: Scope::Prefix(keys::wide(task.0)) }
    }

    /// A user's values with keys that start with `prefix`.
    #[must_use]
    pub fn values(namespace: &str, prefix: &[u8]) -> Self {
        Self { table: Table::KeyValue, scope: Scope::Prefix(keys::scoped(namespace, prefix)) }
    }

    /// Whether the filter matches the row of `table` that has this key.
    #[must_use]
    pub fn matches(&self, table: Table, key: &[u8]) -> bool {
        if self.table != table {
            return false;
        }
        match &self.scope {
            Scope::All => true,
            Scope::Prefix(prefix) => key.starts_with(prefix),
            Scope::Key(wanted) => wanted == key,
        }
    }
}

pub(super) type Subscriber = (ClientId, SubscriptionId);
type Index = SortedMap<(Table, Bytes), SortedSet<Subscriber>>;

#[derive(Default)]
pub(super) struct Subscriptions {
    all: SortedMap<Subscriber, Filter>,
    by_key: Index,
    by_prefix: Index,
    /// The number of distinct prefixes of each length.
    prefix_lens: SortedMap<(Table, usize), usize>,
}

impl Subscriptions {
    /// The number of subscriptions of `client`.
    pub(super) fn count(&self, client: ClientId) -> usize {
        self.of_client(client).count()
    }

    fn of_client(&self, client: ClientId) -> impl Iterator<Item = Subscriber> + '_ {
        let range = (client, SubscriptionId(0))..=(client, SubscriptionId(u64::MAX));
        self.all.range(range).map(|(subscriber, _)| *subscriber)
    }

    /// Adds a subscription. It replaces the client's subscription with the same number.
    pub(super) fn insert(&mut self, subscriber: Subscriber, filter: Filter) {
        self.remove(subscriber);
        match &filter.scope {
            Scope::Key(key) => {
                self.by_key.entry((filter.table, key.clone())).or_default().insert(subscriber);
            }
            Scope::All => self.insert_prefix(filter.table, Bytes::new(), subscriber),
            Scope::Prefix(prefix) => self.insert_prefix(filter.table, prefix.clone(), subscriber),
        }
        self.all.insert(subscriber, filter);
    }

    fn insert_prefix(&mut self, table: Table, prefix: Bytes, subscriber: Subscriber) {
        let len = prefix.len();
        let subscribers = self.by_prefix.entry((table, prefix)).or_default();
        if subscribers.is_empty() {
            *self.prefix_lens.entry((table, len)).or_default() += 1;
        }
        subscribers.insert(subscriber);
    }

    /// Removes a subscription, if it exists.
    pub(super) fn remove(&mut self, subscriber: Subscriber) {
        let Some(Filter { table, scope }) = self.all.remove(&subscriber) else { return };
        match scope {
            Scope::Key(key) => {
                remove_from(&mut self.by_key, &(table, key), subscriber);
            }
            Scope::All => self.remove_prefix(table, Bytes::new(), subscriber),
            Scope::Prefix(prefix) => self.remove_prefix(table, prefix, subscriber),
        }
    }

    fn remove_prefix(&mut self, table: Table, prefix: Bytes, subscriber: Subscriber) {
        let len = prefix.len();
        let was_last_subscriber = remove_from(&mut self.by_prefix, &(table, prefix), subscriber);
        if was_last_subscriber && let Some(count) = self.prefix_lens.get_mut(&(table, len)) {
            *count -= 1;
            if *count == 0 {
                self.prefix_lens.remove(&(table, len));
            }
        }
    }

    /// Removes all subscriptions of a client.
    pub(super) fn remove_client(&mut self, client: ClientId) {
        let gone: Vec<_> = self.of_client(client).collect();
        for subscriber in gone {
            self.remove(subscriber);
        }
    }

    /// The subscribers whose filters match the row of `table` that has this key.
    pub(super) fn of(&self, table: Table, key: &Bytes) -> SortedSet<Subscriber> {
        let mut found = self.by_key.get(&(table, key.clone())).cloned().unwrap_or_default();
        let prefix_lens = self.prefix_lens.range((table, 0)..=(table, key.len()));
        for (&(_table, len), _count) in prefix_lens {
            if let Some(subscribers) = self.by_prefix.get(&(table, key.slice(..len))) {
                found.extend(subscribers);
            }
        }
        found
    }

    /// Checks that each subscription is in one index.
    pub(super) fn sanity_check(&self) {
        let indexed = self.by_key.values().chain(self.by_prefix.values()).map(SortedSet::len).sum::<usize>();
        assert_eq!(indexed, self.all.len(), "each subscription is in one index");
        let prefixes = self.prefix_lens.values().sum::<usize>();
        assert_eq!(prefixes, self.by_prefix.len(), "each prefix is counted once");
    }
}

/// Removes `subscriber` from the entry of `key`. Returns whether the entry is now empty.
fn remove_from(index: &mut Index, key: &(Table, Bytes), subscriber: Subscriber) -> bool {
    let Some(subscribers) = index.get_mut(key) else { return false };
    subscribers.remove(&subscriber);
    let empty = subscribers.is_empty();
    if empty {
        index.remove(key);
    }
    empty
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_scope() -> impl Strategy<Value = Scope> {
        let key = prop::collection::vec(0..2_u8, 0..4).prop_map(Bytes::from);
        prop_oneof![Just(Scope::All), key.clone().prop_map(Scope::Prefix), key.prop_map(Scope::Key)]
    }

    proptest! {
        #[test]
        fn the_subscription_index_equals_a_linear_search(
            scopes in prop::collection::vec((any_scope(), any::<bool>()), 0..20),
            key in prop::collection::vec(0..2_u8, 0..4),
        ) {
            let mut subscriptions = Subscriptions::default();
            let key = Bytes::from(key);
            let mut expected = SortedSet::new();
            for (at, (scope, stays)) in scopes.into_iter().enumerate() {
                let filter = Filter { table: Table::KeyValue, scope };
                let subscriber = (ClientId((at % 3) as u128), SubscriptionId(at as u64));
                subscriptions.insert(subscriber, filter.clone());
                if !stays {
                    subscriptions.remove(subscriber);
                } else if filter.matches(Table::KeyValue, &key) {
                    expected.insert(subscriber);
                }
                subscriptions.sanity_check();
            }
            prop_assert_eq!(subscriptions.of(Table::KeyValue, &key), expected.clone());
            prop_assert!(subscriptions.of(Table::Nodes, &key).is_empty());
            subscriptions.remove_client(ClientId(0));
            subscriptions.sanity_check();
            expected.retain(|(client, _)| *client != ClientId(0));
            prop_assert_eq!(subscriptions.of(Table::KeyValue, &key), expected);
        }
    }
}
