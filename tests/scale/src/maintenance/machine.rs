//! A machine with its disk, its node and its replica.

use std::{cell::RefCell, rc::Rc};

use actinic_actors::node::replica_placement::{replica_of, GcsMembershipCore};
use actinic_gcs::{
    replica::{
        Bootstrap, DiskCore, MembershipChange, ReplicaConfig, ReplicaCore, ReplicaEffect, ReplicaId, ReplicaStatus,
    },
    shard::ShardLimits,
    Millis, NodeId,
};

use super::{
    rng::Rng,
    store::{Device, SimStore},
    Checked,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Off,
    Running,
    /// The node waits until it is not the only voter.
    HandingOver,
    /// The node waits until the group has removed its replica.
    Leaving,
}

pub(super) struct OpenReplica {
    pub(super) core: ReplicaCore,
    pub(super) effects: Vec<ReplicaEffect>,
    disk: DiskCore<SimStore>,
}

pub(super) struct Machine {
    pub(super) has_folder: bool,
    pub(super) phase: Phase,
    /// The latest node.
    pub(super) node: NodeId,
    /// Its copy of the list of nodes.
    pub(super) view: Vec<(NodeId, String)>,
    pub(super) membership: GcsMembershipCore,
    pub(super) replica: Option<OpenReplica>,
    pub(super) device: Rc<RefCell<Device>>,
    /// Whether the device has a replica.
    is_written: bool,
}

impl Machine {
    /// A machine with an empty disk.
    pub(super) fn new(has_folder: bool) -> Self {
        Self {
            has_folder,
            phase: Phase::Off,
            node: NodeId(0),
            view: Vec::new(),
            membership: GcsMembershipCore::default(),
            replica: None,
            device: Device::new(),
            is_written: false,
        }
    }

    pub(super) fn id(&self) -> ReplicaId {
        replica_of(self.node)
    }

    pub(super) fn status(&self) -> Option<ReplicaStatus> {
        self.replica.as_ref().map(|replica| replica.core.status())
    }

    pub(super) fn describe(&self) -> String {
        format!("{}, folder: {}, {:?}, {:?}", self.id(), self.has_folder, self.phase, self.status())
    }

    /// Starts a node. It inherits the id of a replica in its folder.
    pub(super) fn start(&mut self, rng: &mut Rng) -> Checked {
        let replica = if self.is_written { self.id().0 } else { rng.next() >> 32 };
        self.node = NodeId(u128::from(rng.next()) << 64 | u128::from(replica));
        self.phase = Phase::Running;
        if self.is_written {
            self.open(&Bootstrap::Join)?;
        }
        Ok(())
    }

    pub(super) fn open(&mut self, bootstrap: &Bootstrap) -> Checked {
        let config = ReplicaConfig {
            election_ticks: 10,
            read_lease_ms: 0,
            log_entries_max: 24,
            may_return: true,
            ..ReplicaConfig::new(self.id(), (self.node.0 >> 64) as u64)
        };
        let (disk, recovered) = DiskCore::open(SimStore(self.device.clone()), bootstrap, ShardLimits::default())?;
        self.replica = Some(OpenReplica { core: ReplicaCore::open(config, recovered)?, effects: Vec::new(), disk });
        self.is_written = true;
        Ok(())
    }

    /// Ends the node at once. Without a folder, its replica is lost.
    pub(super) fn end(&mut self, rng: &mut Rng) {
        let before = std::mem::replace(self, Self { node: self.node, ..Self::new(self.has_folder) });
        if self.has_folder {
            self.device = before.device;
            self.is_written = before.is_written;
            self.device.borrow_mut().crash(rng);
        }
    }

    /// After a refusal, the next round tries again.
    pub(super) fn change_members(&mut self, change: &MembershipChange) {
        let _ = self.replica.as_mut().map(|replica| replica.core.change_members(change));
    }

    pub(super) fn transfer_leadership(&mut self, to: Option<ReplicaId>) {
        self.replica.iter_mut().for_each(|replica| replica.core.transfer_leadership(to));
    }

    /// Runs the replica and its disk until both are idle. Returns the effects for others.
    pub(super) fn tick(&mut self, now: Millis) -> Checked<Vec<ReplicaEffect>> {
        let mut outward = Vec::new();
        let Some(OpenReplica { core, effects, disk }) = &mut self.replica else { return Ok(outward) };
        core.on_tick(now, effects);
        loop {
            core.poll(effects)?;
            let mut jobs = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    ReplicaEffect::Disk(job) => jobs.push(job),
                    other => outward.push(other),
                }
            }
            if jobs.is_empty() {
                return Ok(outward);
            }
            let mut done = Vec::new();
            disk.run(jobs, &mut done)?;
            disk.flush(&mut done)?;
            done.into_iter().try_for_each(|done| core.on_disk(done, effects))?;
        }
    }
}
