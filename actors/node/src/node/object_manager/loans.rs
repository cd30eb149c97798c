//! Carries out shared mappings: nodes of the same machine read objects in each other's memory.
//!
//! A process can outlive its node, and a connection can break while both nodes run. So each process that maps another node's memory
//! locks a file of that node ([`mapping_lock`](actinic_actors_base::store::mapping_lock)); the kernel releases the lock when the process ends.
//!
//! Invariant: objects mapped by a lost node stay in place until no process holds the lock.

use actinic_actors_base::{
    error::sentence,
    sorted::{SortedMap, SortedSet},
    store::{
        mapping_lock::{MappingGuard, MappingLock},
        view_file, Mapping,
    },
};
use actinic_actors_wire::protocol::objects::{SegmentLocation, SharedMapping};
use actinic_gcs::NodeId;
use actix::prelude::*;

use super::{process_locks::ProcessLocks, NodeToNode, ObjectManager, ObjectMessage, Reader, SharedView, StoredId};
use crate::node::{local_scheduler::LocalSchedulerEvent, object_manager::local_objects::core::MappingSource};

/// After this many consecutive failures to map the memory of another node, the objects of that node are fetched instead.
const FAILURES_MAX: u32 = 3;

/// Shared mappings in both directions.
#[derive(Default)]
pub(super) struct SharedMappings {
    /// Locations of objects in the memory of other nodes.
    pub(super) places: SortedMap<StoredId, SegmentLocation>,
    /// Segments that this node could map, with their lock files.
    proven: SortedSet<(String, Option<String>)>,
    /// Lock files of the nodes that map this node's memory.
    mapping_locks: SortedMap<NodeId, MappingLock>,
    /// Counts the lock files that were created for other nodes, so that each file has a name of its own.
    lock_files_created: u64,
    /// Lock files of this node's processes.
    pub(super) process_locks: ProcessLocks,
    /// Consecutive failures to map the memory of a node.
    failures: SortedMap<NodeId, u32>,
    /// Lock files of lost nodes, with the views that their processes may still read.
    leaving: Vec<(MappingLock, Vec<SharedView>)>,
}

impl SharedMappings {
    /// Releases the views of lost nodes once their processes no longer map the memory.
    pub(super) fn let_go(&mut self) {
        // `is_unused` also removes an unused lock file, so that no process can map the memory again.
        self.leaving.retain(|(mapping_lock, _)| !mapping_lock.is_unused());
    }
}

impl ObjectManager {
    // --- other nodes read here --------------------------------------------------------------------------------------

    /// The location for a reader. If the reader is another node, the location includes the lock file for that node's processes.
    pub(super) fn for_reader(&mut self, place: SegmentLocation, reader: Reader) -> Result<SegmentLocation, String> {
        let Reader::Loan(SharedMapping { to, .. }) = reader else { return Ok(place) };
        if !self.loans.mapping_locks.contains_key(&to) {
            self.loans.lock_files_created += 1;
            let folder = self.shared.folder.path();
            let name = format!("guests-{}", self.loans.lock_files_created);
            let mapping_lock = MappingLock::invite(folder, &name)
                .map_err(|error| format!("cannot create a lock file for shared mappings: {error}"))?;
            self.loans.mapping_locks.insert(to, mapping_lock);
        }
        let mapping_lock = self.loans.mapping_locks.get(&to).map(MappingLock::path);
        Ok(SegmentLocation { mapping_lock, ..place })
    }

    /// A node disconnected. Its processes may still read this node's memory.
    pub(super) fn borrower_died(&mut self, node: NodeId) {
        self.loans.proven.clear();
        self.loans.failures.remove(&node);
        let Some(mapping_lock) = self.loans.mapping_locks.remove(&node) else { return };
        let is_lent_to_node =
            |(_, reader): &(StoredId, Reader)| matches!(reader, Reader::Loan(loan) if loan.to == node);
        let lent: Vec<_> = self.views.keys().copied().filter(is_lent_to_node).collect();
        let mut views = Vec::new();
        for key in lent {
            if let Some(of_object) = self.views.remove(&key) {
                views.extend(of_object);
            }
        }
        self.loans.leaving.push((mapping_lock, views));
        self.loans.let_go();
    }

    // --- this node reads elsewhere ---------------------------------------------------------------------------------

    pub(super) fn borrow(&self, stored: StoredId, from: MappingSource) {
        let loan = SharedMapping { to: self.shared.spec.id, number: from.number };
        self.shared.router.to_node(from.node, &NodeToNode::Object(ObjectMessage::Borrow { stored, loan }));
    }

    /// Handles the answer to a request for a shared mapping.
    pub(super) fn lent(
        &mut self,
        stored: StoredId,
        from: MappingSource,
        place: Result<SegmentLocation, String>,
        ctx: &mut Context<Self>,
    ) {
        if !self.pulls.awaits_mapping(stored, from) {
            if place.is_ok() {
                self.give_back(stored, from);
            }
            return;
        }
        let place = match place {
            Ok(place) => match self.check_mappable(&place) {
                Ok(()) => {
                    self.loans.failures.remove(&from.node);
                    Some(place)
                }
                Err(why) => {
                    tracing::warn!(node = %from.node, why, "cannot map the memory of another node; fetching the object instead");
                    self.give_back(stored, from);
                    self.count_mapping_failure(from.node);
                    None
                }
            },
            Err(why) => {
                tracing::debug!(node = %from.node, serial = stored.serial, why, "shared mapping refused");
                None
            }
        };
        let mut pulling = Vec::new();
        self.pulls.on_lent(stored, from, place.is_some(), &mut pulling);
        if let Some(place) = place {
            self.loans.places.insert(stored, place);
        }
        self.carry_out(pulling, ctx);
    }

    /// Counts a failure to map the memory of a node. After `FAILURES_MAX` failures, the objects of that node are fetched.
    fn count_mapping_failure(&mut self, node: NodeId) {
        let failures = self.loans.failures.entry(node).or_insert(0);
        *failures += 1;
        if *failures == FAILURES_MAX {
            self.pulls.on_stranger(node);
            self.shared.local(LocalSchedulerEvent::Stranger(node));
        }
    }

    /// Checks that processes of this node can map the segment.
    fn check_mappable(&mut self, place: &SegmentLocation) -> Result<(), String> {
        if let Some(file) = &place.file {
            return view_file(file, 0, ()).map(drop).map_err(|error| sentence(&error));
        }
        let key = (place.segment.clone(), place.mapping_lock.clone());
        if self.loans.proven.contains(&key) {
            return Ok(());
        }
        let mapping_lock = place.mapping_lock.as_deref().ok_or("the answer has no lock file")?;
        let mapping_guard = MappingGuard::enter(mapping_lock).map_err(|error| format!("{mapping_lock}: {error}"))?;
        Mapping::open_guarded(&place.segment, mapping_guard).map_err(|error| sentence(&error))?;
        self.loans.proven.insert(key);
        Ok(())
    }

    pub(super) fn borrowed(&mut self, stored: StoredId, from: MappingSource, ctx: &mut Context<Self>) {
        let mut effects = Vec::new();
        self.table.on_lent(stored, from, &mut effects);
        self.carry_out(effects, ctx);
    }

    pub(super) fn give_back(&mut self, stored: StoredId, from: MappingSource) {
        let loan = SharedMapping { to: self.shared.spec.id, number: from.number };
        self.shared.router.to_node(from.node, &NodeToNode::Object(ObjectMessage::Return { stored, loan }));
    }
}
