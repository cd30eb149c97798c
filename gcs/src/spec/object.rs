//! Objects: size, locations and owner.
//!
//! An object is immutable, so its size never changes once it is known. An object without locations is lost or does not exist yet.
//! Such an object can be computed from its lineage.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{NodeId, ObjectId, WorkerId};

/// The row of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectInfo {
    pub id: ObjectId,
    /// The size in bytes, if it is known.
    pub size_bytes: Option<u64>,
    /// The nodes that store a copy.
    pub locations: BTreeSet<NodeId>,
    /// The owner, if it is known.
    pub owner: Option<Owner>,
}

impl ObjectInfo {
    /// An object of which only the id is known.
    #[must_use]
    pub fn new(id: ObjectId) -> Self {
        Self { id, size_bytes: None, locations: BTreeSet::new(), owner: None }
    }
}

/// The process that counts the references to an object and frees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The process that created the first reference.
    Process {
        node: NodeId,
        /// The worker. `None` for a driver.
        worker: Option<WorkerId>,
    },
    /// The control store, because the first owner ended before its job did.
    Gcs,
}
