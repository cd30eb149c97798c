//! Nodes and their leases.
//!
//! The shard reports an expired lease ([`crate::shard::Effect::LeaseExpired`]). The code that runs the shard then writes
//! [`NodeWrite::MarkDead`].
//!
//! Each new node deletes some rows that have [expired](limits::DEAD_NODE_KEPT_MS).
//!
//! Invariants:
//! - A node is alive exactly while it has a lease row.
//! - A dead node stays dead. A node that receives [`TableError::NodeDead`] about itself must stop.
//! - Subscribers are not notified of renewed leases.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{keys, limits, Applied, Bound, Page, PageRequest, Reply, Table, TableError, Txn};
use crate::{
    record,
    spec::{NodeDeath, NodeInfo, NodeSpec, NodeState},
    store::Column,
    Millis, NodeId,
};

/// A write of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum NodeWrite {
    /// Registers a node. Returns [`Reply::Done`].
    Register {
        node: Box<NodeSpec>,
        /// The duration of the lease.
        lease_ms: u64,
    },
    /// Renews the lease of a node. Returns [`Reply::Done`], or [`TableError::NodeDead`] if the node must stop.
    Heartbeat {
        node: NodeId,
        /// The duration of the lease from now.
        lease_ms: u64,
    },
    /// Declares a node dead. Returns [`Reply::Done`], even if the node was already dead.
    MarkDead {
        node: NodeId,
        cause: NodeDeath,
        /// If set, the write is refused when the lease ends later than this.
        lease_until: Option<Millis>,
    },
}

/// A read of nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum NodeRead {
    /// One node: [`Reply::Node`].
    Get(NodeId),
    /// All nodes, dead ones included: [`Reply::Nodes`].
    List(PageRequest),
}

/// The lease of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub until: Millis,
}

record::records! { Lease = "lease" }

impl NodeWrite {
    pub(super) fn apply(&self, now: Millis, txn: &mut Txn<'_>) -> Applied {
        match self {
            Self::Register { node, lease_ms } => register(now, node, *lease_ms, txn),
            Self::Heartbeat { node, lease_ms } => {
                let info = read_node(*node, txn)?;
                if !info.is_alive() {
                    return Err(TableError::NodeDead(*node).into());
                }
                put_lease(now, *node, *lease_ms, txn)
            }
            Self::MarkDead { node, cause, lease_until } => mark_dead(now, *node, *cause, *lease_until, txn),
        }
    }
}

fn read_node(node: NodeId, txn: &Txn<'_>) -> Result<NodeInfo, super::ApplyError> {
    let info = txn.record(Column::Nodes, &keys::wide(node.0))?;
    Ok(info.ok_or(TableError::NodeUnknown(node))?)
}

fn put_lease(now: Millis, node: NodeId, lease_ms: u64, txn: &mut Txn<'_>) -> Applied {
    if lease_ms > limits::LEASE_MS_MAX {
        return Err(TableError::TooLarge { what: Bound::LeaseMs, actual: lease_ms, max: limits::LEASE_MS_MAX }.into());
    }
    txn.put_record(Column::Leases, keys::wide(node.0), &Lease { until: now.after(lease_ms) })?;
    Ok(Reply::Done)
}

fn register(now: Millis, spec: &NodeSpec, lease_ms: u64, txn: &mut Txn<'_>) -> Applied {
    let key = keys::wide(spec.id.0);
    let known = txn.record::<NodeInfo>(Column::Nodes, &key)?;
    if let Some(known) = known {
        let refusal = if known.is_alive() { TableError::NodeExists(spec.id) } else { TableError::NodeDead(spec.id) };
        return Err(refusal.into());
    }
    let info = NodeInfo { spec: spec.clone(), registered_at: now, state: NodeState::Alive };
    expire(now, &key, txn)?;
    txn.put_row(Table::Nodes, key, &info)?;
    put_lease(now, spec.id, lease_ms, txn)
}

/// Deletes the expired rows among the next few rows after `key`. Ids are random, so each row is examined sooner or later.
fn expire(now: Millis, key: &[u8], txn: &mut Txn<'_>) -> Result<(), super::ApplyError> {
    const EXAMINED_ROWS: usize = 16;
    let mut rows = txn.scan(Column::Nodes, b"", key, EXAMINED_ROWS)?;
    if rows.len() < EXAMINED_ROWS {
        // The scan has reached the end of the table, so it wraps around.
        let from_start = txn.scan(Column::Nodes, b"", b"", EXAMINED_ROWS - rows.len())?;
        let before_key = from_start.into_iter().filter(|(other, _)| other[..] < *key);
        rows.extend(before_key);
    }
    rows.retain(|(_, row)| is_expired(now, row));
    if !rows.is_empty() {
        super::jobs::record_lost(txn)?;
    }
    for (key, _) in rows {
        txn.delete(Column::Nodes, key);
    }
    Ok(())
}

/// Whether `row` is that of a node that has been dead for `DEAD_NODE_KEPT_MS`. An unreadable row never expires.
fn is_expired(now: Millis, row: &Bytes) -> bool {
    let Ok(info) = record::decode::<NodeInfo>(row) else { return false };
    match info.state {
        NodeState::Dead { at, .. } => now.since(at) >= limits::DEAD_NODE_KEPT_MS,
        NodeState::Alive => false,
    }
}

fn mark_dead(now: Millis, node: NodeId, cause: NodeDeath, lease_until: Option<Millis>, txn: &mut Txn<'_>) -> Applied {
    let mut info = read_node(node, txn)?;
    if !info.is_alive() {
        return Ok(Reply::Done);
    }
    let key = keys::wide(node.0);
    let lease = txn.record::<Lease>(Column::Leases, &key)?;
    if let Some(expected) = lease_until
        && let Some(Lease { until }) = lease
        && until > expected
    {
        return Err(TableError::LeaseRenewed { node, until }.into());
    }
    info.state = NodeState::Dead { at: now, cause };
    txn.delete(Column::Leases, key.clone());
    txn.put_row(Table::Nodes, key, &info)?;
    Ok(Reply::Done)
}

impl NodeRead {
    pub(super) fn answer(&self, txn: &Txn<'_>) -> Applied {
        match self {
            Self::Get(node) => {
                let info = txn.record(Column::Nodes, &keys::wide(node.0))?;
                Ok(Reply::Node(info))
            }
            Self::List(page) => {
                let (rows, next) = txn.page(Column::Nodes, b"", page)?;
                let items = rows.iter().map(|(_, value)| record::decode(value)).collect::<Result<_, _>>()?;
                Ok(Reply::Nodes(Page { items, next }))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, Bench};

    fn joined() -> Bench {
        let mut bench = Bench::at(Millis(1_000));
        bench.apply(NodeWrite::Register { node: Box::new(node(1)), lease_ms: 500 }).unwrap();
        bench
    }

    #[test]
    fn a_node_that_registers_is_alive_and_listed() {
        let bench = joined();
        let Ok(Reply::Nodes(page)) = bench.read(NodeRead::List(PageRequest::default())) else { panic!("no nodes") };
        assert_eq!(page.items, [NodeInfo { spec: node(1), registered_at: Millis(1_000), state: NodeState::Alive }]);
    }

    #[test]
    fn a_new_node_deletes_the_rows_of_long_dead_ones() {
        let mut bench = joined();
        let register_and_list = |bench: &mut Bench, number| {
            bench.apply(NodeWrite::Register { node: Box::new(node(number)), lease_ms: 500 }).unwrap();
            let Ok(Reply::Nodes(page)) = bench.read(NodeRead::List(PageRequest::default())) else { panic!("no nodes") };
            page.items.iter().map(|info| info.spec.id.0).collect::<Vec<_>>()
        };
        bench.apply(NodeWrite::MarkDead { node: NodeId(1), cause: NodeDeath::Left, lease_until: None }).unwrap();
        assert_eq!(register_and_list(&mut bench, 2), [1, 2]);
        bench.now = bench.now.after(limits::DEAD_NODE_KEPT_MS);
        assert_eq!(register_and_list(&mut bench, 3), [2, 3]);
    }

    #[test]
    fn a_node_registers_once() {
        let again = NodeWrite::Register { node: Box::new(node(1)), lease_ms: 500 };
        assert_eq!(joined().apply(again), Err(TableError::NodeExists(NodeId(1))));
    }

    #[test]
    fn a_heartbeat_renews_the_lease_and_is_no_change() {
        let mut bench = joined();
        bench.now = Millis(1_400);
        let before = bench.changes.len();
        bench.apply(NodeWrite::Heartbeat { node: NodeId(1), lease_ms: 500 }).unwrap();
        assert_eq!(bench.changes.len(), before);
        let cause = NodeDeath::LeaseExpired;
        let late = NodeWrite::MarkDead { node: NodeId(1), cause, lease_until: Some(Millis(1_500)) };
        assert_eq!(bench.apply(late), Err(TableError::LeaseRenewed { node: NodeId(1), until: Millis(1_900) }));
    }

    #[test]
    fn a_dead_node_stays_dead() {
        let mut bench = joined();
        let dead = NodeWrite::MarkDead { node: NodeId(1), cause: NodeDeath::ConnectionLost, lease_until: None };
        assert_eq!(bench.apply(dead.clone()), Ok(Reply::Done));
        bench.now = Millis(2_000);
        assert_eq!(bench.apply(dead), Ok(Reply::Done));
        let refused = Err(TableError::NodeDead(NodeId(1)));
        assert_eq!(bench.apply(NodeWrite::Heartbeat { node: NodeId(1), lease_ms: 500 }), refused);
        assert_eq!(bench.apply(NodeWrite::Register { node: Box::new(node(1)), lease_ms: 500 }), refused);
        let Ok(Reply::Node(Some(info))) = bench.read(NodeRead::Get(NodeId(1))) else { panic!("no node") };
        assert_eq!(info.state, NodeState::Dead { at: Millis(1_000), cause: NodeDeath::ConnectionLost });
    }

    #[test]
    fn an_unknown_node_and_an_endless_lease_are_refused() {
        let mut bench = joined();
        let unknown = NodeWrite::Heartbeat { node: NodeId(2), lease_ms: 500 };
        assert_eq!(bench.apply(unknown), Err(TableError::NodeUnknown(NodeId(2))));
        let endless = NodeWrite::Heartbeat { node: NodeId(1), lease_ms: u64::MAX };
        assert!(matches!(bench.apply(endless), Err(TableError::TooLarge { what: Bound::LeaseMs, .. })));
    }
}
