//! Finds placement groups in the control store, by name or by id.
//!
//! A name is a key-value pair whose value is a *claim*: the ids of a group and of the node that places it. The claim is void once the group
//! has ended, and a group ends with that node unless it is detached. So a group that ends need not free its name. Each new claim deletes
//! some void claims.
//!
//! The key is `LENGTH/NAMESPACE/NAME`, with the length of the namespace in bytes. The value has the ids of the group and of the node
//! that places it, each as 16 big-endian bytes.

use std::{
    sync::{mpsc, Arc, OnceLock},
    time::Duration,
};

use actinic_actors::{
    gcs::client::{GcsError, GcsPort},
    placement::GroupError,
    protocol::placement_groups::GroupHome,
    runtime::{blocking::briefly_blocked, context, resource_scheduler::group_refused},
};
use actinic_gcs::{
    shard::Filter,
    spec::{Lifetime, PlacementGroupSpec, PlacementGroupState},
    tables::{keys::CLUSTER_NAMESPACE, limits::NAME_BYTES_MAX},
    NodeId, PlacementGroupId, ResourceSet,
};

use super::{PlacementGroup, PlacementStrategy};
use crate::{
    error::{Error, Result, TaskError},
    runtime::Runtime,
};

const NAMESPACE: &str = "_actinic_groups";
/// The number of existing claims that each new claim examines. With two, about half of all claims are void in the long run.
const SWEPT_PER_CLAIM: usize = 2;
/// How long a reader waits for the row of a new group. The group's creator writes that row in the background.
const ROW_TIMEOUT: Duration = Duration::from_secs(10);

impl Runtime {
    /// As [`Runtime::placement_group`], with a name for [`Runtime::get_placement_group`]. The name is free again when the group ends.
    ///
    /// # Errors
    /// Also [`Error::PlacementGroup`] with `NameTaken` if a group in this [namespace](Runtime::namespace) has the name, and
    /// [`Error::Setting`] unless the name has 1 to 255 bytes.
    pub fn named_placement_group(
        &self,
        name: &str,
        bundles: Vec<ResourceSet>,
        strategy: PlacementStrategy,
    ) -> Result<PlacementGroup> {
        self.create_named(name, Lifetime::Job(self.engine.config.job), bundles, strategy)
    }

    /// As [`Runtime::named_placement_group`], for a group that outlives its creator and its job, as a detached actor does. It lasts until
    /// it is removed. On a cluster, it also survives the end of its creator's node, and a restart of all nodes from their folders.
    ///
    /// # Errors
    /// As [`Runtime::named_placement_group`].
    pub fn detached_placement_group(
        &self,
        name: &str,
        bundles: Vec<ResourceSet>,
        strategy: PlacementStrategy,
    ) -> Result<PlacementGroup> {
        // The group is detached only once it has its name, since no later job could find it otherwise.
        let group = self.create_named(name, Lifetime::Detached, bundles, strategy)?;
        super::detach(&self.engine, group.id);
        Ok(group)
    }

    fn create_named(
        &self,
        name: &str,
        lifetime: Lifetime,
        bundles: Vec<ResourceSet>,
        strategy: PlacementStrategy,
    ) -> Result<PlacementGroup> {
        let key = self.group_key(name)?;
        // The group is created before the claim, so that its node ends the group if this process dies after the claim.
        let group = self.create_group(Some(name.into()), lifetime, bundles, strategy)?;
        let claimed = briefly_blocked(&self.engine, || claim_name(&self.engine.gcs, &key, group.id, self.node_id()));
        let error = match claimed {
            Ok(true) => return Ok(group),
            Ok(false) => GroupError::NameTaken { name: name.to_owned(), namespace: self.namespace().to_owned() }.into(),
            Err(error) => error.into(),
        };
        self.remove_placement_group(&group);
        Err(error)
    }

    /// The group with this name in this [namespace](Runtime::namespace), placed or not. Any job can have created it.
    ///
    /// # Errors
    /// If the name is invalid, or the control store cannot be reached.
    pub fn get_placement_group(&self, name: &str) -> Result<Option<PlacementGroup>> {
        let key = self.group_key(name)?;
        let gcs = &self.engine.gcs;
        let spec = briefly_blocked(&self.engine, || {
            let claim = gcs.kv_get(NAMESPACE, key)?;
            holder(gcs, claim.as_deref())
        })?;
        let Some(spec) = spec else { return Ok(None) };
        let bundles: Arc<[ResourceSet]> = spec.bundles.into();
        Ok(Some(PlacementGroup { bundles: OnceLock::from(bundles), ..PlacementGroup::of_id(spec.id) }))
    }

    fn group_key(&self, name: &str) -> Result<String> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let hint = format!("give the placement group a name of 1 to {NAME_BYTES_MAX} bytes");
            return Err(Error::Setting { name: "name", value: format!("'{name}'"), hint });
        }
        Ok(format!("{}/{}/{name}", self.namespace().len(), self.namespace()))
    }
}

/// The group of a claim, unless the claim is void.
fn holder(gcs: &GcsPort, claim: Option<&[u8]>) -> Result<Option<PlacementGroupSpec>, GcsError> {
    let Some(claim) = claim else { return Ok(None) };
    let (ids, _) = claim.as_chunks::<16>();
    let [group_id, home_id] = ids else { return Ok(None) };
    let info = gcs.group(PlacementGroupId(u128::from_be_bytes(*group_id)))?;
    let Some(info) = info else { return Ok(None) };
    if info.state == PlacementGroupState::Removed {
        return Ok(None);
    }
    let home = gcs.node_info(NodeId(u128::from_be_bytes(*home_id)))?;
    if home.is_some_and(|home| home.is_alive()) {
        return Ok(Some(info.spec));
    }
    // The node has ended. Only a detached group outlives its node, and only such a group has this record.
    let home_record = gcs.kv_get(CLUSTER_NAMESPACE, GroupHome::key(info.spec.id))?;
    if home_record.is_none() {
        return Ok(None);
    }
    Ok(Some(info.spec))
}

/// Fails if the control store lists the group as removed.
pub(super) fn check_not_removed(group: PlacementGroupId) -> Result<(), TaskError> {
    let Ok(engine) = context::with_thread(|thread| thread.engine().clone()) else { return Ok(()) };
    if super::is_own(&engine, group) {
        return Ok(());
    }
    match briefly_blocked(&engine, || engine.gcs.group(group)) {
        Ok(Some(info)) if info.state == PlacementGroupState::Removed => Err(group_refused(group, "it was removed")),
        _ => Ok(()),
    }
}

/// Gives a name to a group that the node `home` places. Returns `false` if another group has the name.
fn claim_name(gcs: &GcsPort, key: &str, group: PlacementGroupId, home: NodeId) -> Result<bool, GcsError> {
    let keys = gcs.kv_keys(NAMESPACE, "")?;
    // The group's id is a hash, so each key has the same chance of being swept.
    let first_swept = group.0 as usize % keys.len().max(1);
    for swept_key in keys.iter().cycle().skip(first_swept).take(SWEPT_PER_CLAIM) {
        replace_void(gcs, swept_key, None)?;
    }
    // This read waits until the row of the group exists. Without that row, the claim would be void.
    gcs.group(group)?;
    let ids = [group.0, home.0].map(u128::to_be_bytes);
    replace_void(gcs, key.as_bytes(), Some(ids.as_flattened()))
}

/// Replaces a void or missing claim. Returns `false` if the existing claim is valid.
fn replace_void(gcs: &GcsPort, key: &[u8], new: Option<&[u8]>) -> Result<bool, GcsError> {
    loop {
        let old = gcs.kv_get(NAMESPACE, key.to_vec())?;
        let old_holder = holder(gcs, old.as_deref())?;
        if old_holder.is_some() {
            return Ok(false);
        }
        let is_replaced = gcs.kv_compare_and_swap(NAMESPACE, key.to_vec(), old, new.map(|new| new.to_vec().into()))?;
        if is_replaced {
            return Ok(true);
        }
    }
}

/// The bundles of a group. `None` if the control store does not list it, or cannot be reached.
pub(super) fn bundles_of(group: PlacementGroupId) -> Option<Vec<ResourceSet>> {
    let engine = context::with_thread(|thread| thread.engine().clone()).ok()?;
    let (notify, changed) = mpsc::channel();
    let subscription = engine.gcs.subscribe(Filter::placement_group(group), move |_| {
        let _ = notify.send(());
    });
    let info = briefly_blocked(&engine, || {
        let listed = engine.gcs.group(group).ok()?;
        if listed.is_some() {
            return listed;
        }
        let _ = changed.recv_timeout(ROW_TIMEOUT);
        engine.gcs.group(group).ok().flatten()
    });
    engine.gcs.unsubscribe(subscription);
    info.map(|info| info.spec.bundles)
}
