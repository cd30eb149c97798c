//! The saved records of detached actors. If an actor's managing node is lost, another node uses the record to take the actor over.
//!
//! A record is a *root* and numbered *parts*. The tables do not interpret them.
//!
//! Invariants:
//! - Only the managing node of an actor can change its record.
//! - The managing node is replaced only when it is dead, so the record that its successor reads is final.
//! - A record is deleted when its actor dies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{actors, keys, limits, Applied, ApplyError, Bound, Page, PageRequest, Reply, Table, TableError, Txn};
use crate::{
    spec::{ActorInfo, ActorState},
    store::Column,
    ActorId, NodeId,
};

/// One atomic change of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordChange {
    /// The new root, if it changes. An actor can be taken over once it has a root.
    pub root: Option<Bytes>,
    /// Parts by number. `None` deletes a part.
    pub parts: Vec<(u64, Option<Bytes>)>,
}

/// A living detached actor with the root of its record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetachedActor {
    pub info: ActorInfo,
    pub root: Bytes,
}

/// The prefixes of the row keys.
const ROOTS: u8 = 0;
const PARTS: u8 = 1;

fn key(prefix: u8, rest: &[u8]) -> Bytes {
    [&[prefix], rest].concat().into()
}

fn root_key(actor: ActorId) -> Bytes {
    key(ROOTS, &keys::wide(actor.0))
}

pub(super) fn root(actor: ActorId, txn: &Txn<'_>) -> Result<Option<Bytes>, ApplyError> {
    Ok(txn.get(Column::DetachedActors, &root_key(actor))?)
}

/// The row of `actor`. Fails unless the actor is living and is managed by one of `nodes`.
fn require_managed_by(actor: ActorId, nodes: &[NodeId], txn: &Txn<'_>) -> Result<ActorInfo, ApplyError> {
    let info = actors::find(actor, txn)?.ok_or(TableError::ActorUnknown(actor))?;
    let is_managed = info.spec.owner.is_some_and(|owner| nodes.contains(&owner.node));
    if !is_managed || info.state == ActorState::Dead {
        return Err(TableError::NotManaged(actor).into());
    }
    Ok(info)
}

pub(super) fn save(actor: ActorId, manager: NodeId, change: &RecordChange, txn: &mut Txn<'_>) -> Applied {
    Bound::BatchLen.check(change.parts.len(), limits::BATCH_LEN_MAX)?;
    require_managed_by(actor, &[manager], txn)?;
    for (number, part) in &change.parts {
        let key = key(PARTS, &keys::call(actor, *number));
        match part {
            Some(part) => put(key, part, txn)?,
            None => txn.delete(Column::DetachedActors, key),
        }
    }
    if let Some(root) = &change.root {
        put(root_key(actor), root, txn)?;
    }
    Ok(Reply::Done)
}

fn put(key: Bytes, value: &Bytes, txn: &mut Txn<'_>) -> Result<(), ApplyError> {
    Bound::ValueBytes.check(value.len(), limits::VALUE_BYTES_MAX)?;
    txn.put(Column::DetachedActors, key, value.clone());
    Ok(())
}

pub(super) fn take_over(actor: ActorId, from: NodeId, to: NodeId, txn: &mut Txn<'_>) -> Applied {
    // If this write is a repetition, `to` is the managing node already.
    let mut info = require_managed_by(actor, &[from, to], txn)?;
    if !actors::is_dead_node(from, txn)? {
        return Err(TableError::NotManaged(actor).into());
    }
    let has_record = root(actor, txn)?.is_some();
    if !has_record {
        return Err(TableError::NotManaged(actor).into());
    }
    if let Some(owner) = &mut info.spec.owner {
        owner.node = to;
    }
    txn.put_row(Table::Actors, keys::wide(actor.0), &info)?;
    Ok(Reply::Done)
}

/// Deletes the record of a dead actor.
pub(super) fn delete(actor: ActorId, txn: &mut Txn<'_>) -> Result<(), ApplyError> {
    txn.delete(Column::DetachedActors, root_key(actor));
    let prefix = key(PARTS, &keys::wide(actor.0));
    let parts = txn.scan(Column::DetachedActors, &prefix, &prefix, usize::MAX)?;
    for (key, _) in parts {
        txn.delete(Column::DetachedActors, key);
    }
    Ok(())
}

pub(super) fn list(page: &PageRequest, txn: &Txn<'_>) -> Applied {
    let (rows, next) = txn.page(Column::DetachedActors, &[ROOTS], page)?;
    let mut items = Vec::with_capacity(rows.len());
    for (key, root) in rows {
        let actor_key = key.slice(1..);
        if let Some(info) = txn.record(Column::Actors, &actor_key)? {
            items.push(DetachedActor { info, root });
        }
    }
    Ok(Reply::DetachedActors(Page { items, next }))
}

pub(super) fn parts(actor: ActorId, page: &PageRequest, txn: &Txn<'_>) -> Applied {
    let (rows, next) = txn.page(Column::DetachedActors, &key(PARTS, &keys::wide(actor.0)), page)?;
    let mut items = Vec::with_capacity(rows.len());
    for (key, part) in rows {
        if let Some(number) = keys::trailing_number(&key) {
            items.push((number, part));
        }
    }
    Ok(Reply::Parts(Page { items, next }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        spec::{ActorDeath, ActorLocation, ActorSpec, Lifetime, NodeDeath},
        tables::{ActorRead, ActorStep, ActorWrite, IfExists, NodeWrite},
        testing::{actor, node, Bench},
        WorkerId,
    };

    const ACTOR: ActorId = ActorId(1);

    /// Node 1 manages the actor.
    fn registered() -> Bench {
        let mut bench = Bench::new();
        bench.apply(NodeWrite::Register { node: Box::new(node(1)), lease_ms: 500 }).unwrap();
        let owner = Some(ActorLocation { node: NodeId(1), worker: WorkerId(0) });
        let spec = Box::new(ActorSpec { owner, lifetime: Lifetime::Detached, ..actor(1) });
        bench.apply(ActorWrite::Register { spec, if_exists: IfExists::Fail }).unwrap();
        bench
    }

    fn save(manager: u128) -> ActorWrite {
        let change = RecordChange { root: Some("root".into()), parts: vec![(7, Some("part".into()))] };
        ActorWrite::Save { actor: ACTOR, manager: NodeId(manager), change }
    }

    fn take_over(to: u128) -> ActorWrite {
        ActorWrite::TakeOver { actor: ACTOR, from: NodeId(1), to: NodeId(to) }
    }

    fn lose_node(bench: &mut Bench) {
        bench.apply(NodeWrite::MarkDead { node: NodeId(1), cause: NodeDeath::Left, lease_until: None }).unwrap();
    }

    fn is_dead(bench: &Bench) -> bool {
        matches!(bench.read(ActorRead::Get(ACTOR)), Ok(Reply::Actor(Some(info))) if info.state == ActorState::Dead)
    }

    // Guarantee on a cluster: One node takes over a detached actor, and only after the former managing node is dead. Writes of the former
    // managing node are then refused.
    // Also tested by `exactly_one_node_takes_over_and_prefers_the_host`.
    #[test]
    fn one_node_takes_over_after_the_death_of_the_manager() {
        let mut bench = registered();
        let refused = Err(TableError::NotManaged(ACTOR));
        bench.apply(save(1)).unwrap();
        assert_eq!(bench.apply(take_over(2)), refused, "its managing node lives");
        lose_node(&mut bench);
        assert!(!is_dead(&bench));
        assert_eq!(bench.apply(take_over(2)), Ok(Reply::Done));
        assert_eq!(bench.apply(take_over(2)), Ok(Reply::Done));
        assert_eq!(bench.apply(take_over(3)), refused);
        assert_eq!(bench.apply(save(1)), refused, "the former managing node is fenced");
        assert_eq!(bench.apply(save(2)), Ok(Reply::Done));
    }

    #[test]
    fn an_actor_without_a_root_ends_with_its_managing_node() {
        let mut bench = registered();
        lose_node(&mut bench);
        assert!(is_dead(&bench));
        assert_eq!(bench.apply(take_over(2)), Err(TableError::NotManaged(ACTOR)));
    }

    #[test]
    fn the_record_is_deleted_with_the_death_of_its_actor() {
        let mut bench = registered();
        let counts = |bench: &Bench| {
            let roots = bench.read(ActorRead::Detached(PageRequest::default()));
            let parts = bench.read(ActorRead::Parts(ACTOR, PageRequest::default()));
            match (roots, parts) {
                (Ok(Reply::DetachedActors(roots)), Ok(Reply::Parts(parts))) => (roots.items.len(), parts.items.len()),
                other => panic!("{other:?}"),
            }
        };
        bench.apply(save(1)).unwrap();
        assert_eq!(counts(&bench), (1, 1));
        let step = ActorStep::Dead(ActorDeath::Killed);
        bench.apply(ActorWrite::Step { actor: ACTOR, incarnation: 0, step }).unwrap();
        assert_eq!(counts(&bench), (0, 0));
        assert_eq!(bench.apply(save(1)), Err(TableError::NotManaged(ACTOR)));
    }
}
