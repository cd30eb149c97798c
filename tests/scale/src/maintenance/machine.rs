//! A machine with its disk, its node and its replicas.

use std::{cell::RefCell, rc::Rc};

use actinic_actors::{
    node::replica_placement::{replica_of, GcsMembershipCore, ProgressWatch},
    protocol::ReplicaReport,
};
use actinic_gcs::{
    replica::{
        Addresses, Bootstrap, DiskCore, MembershipChange, ReplicaConfig, ReplicaCore, ReplicaEffect, ReplicaId,
        ReplicaStatus,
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

/// What a machine has of one shard.
pub(super) struct ShardPart {
    pub(super) membership: GcsMembershipCore,
    /// Set while the list of voters may lack a change of this leader: the index of that change.
    pub(super) changing_until: Option<u64>,
    progress: ProgressWatch,
    pub(super) replica: Option<OpenReplica>,
    pub(super) device: Rc<RefCell<Device>>,
    /// Whether the device has a replica.
    is_written: bool,
}

pub(super) struct Machine {
    pub(super) has_folder: bool,
    pub(super) phase: Phase,
    /// The latest node.
    pub(super) node: NodeId,
    /// Its copies of the lists of nodes and of voters.
    pub(super) view: Vec<(NodeId, String)>,
    pub(super) listed: Vec<Addresses>,
    pub(super) shards: Vec<ShardPart>,
    pub(super) reports: Vec<ReplicaReport>,
    /// Whether its replicas are closed, while its node runs.
    pub(super) has_failed_disk: bool,
    /// During a drain: the rounds in a row in which it has had the permit to leave.
    pub(super) drain: Option<u32>,
    /// The time limit of its orderly end.
    pub(super) ends_at: Option<u64>,
}

impl Machine {
    /// A machine with an empty disk.
    pub(super) fn new(has_folder: bool, shards: usize) -> Self {
        let empty = |_| ShardPart {
            membership: GcsMembershipCore::default(),
            changing_until: None,
            progress: ProgressWatch::default(),
            replica: None,
            device: Device::new(),
            is_written: false,
        };
        let shards = (0..shards).map(empty).collect();
        Self {
            has_folder,
            phase: Phase::Off,
            node: NodeId(0),
            view: Vec::new(),
            listed: Vec::new(),
            shards,
            reports: Vec::new(),
            has_failed_disk: false,
            drain: None,
            ends_at: None,
        }
    }

    pub(super) fn id(&self) -> ReplicaId {
        replica_of(self.node)
    }

    pub(super) fn has_replica(&self) -> bool {
        self.shards.iter().any(|part| part.replica.is_some())
    }

    pub(super) fn describe(&self) -> String {
        let replicas: Vec<_> = self.shards.iter().map(ShardPart::status).collect();
        format!("{}, folder: {}, {:?}, {replicas:?}", self.id(), self.has_folder, self.phase)
    }

    /// Starts a node. It inherits the id of the replicas in its folder.
    pub(super) fn start(&mut self, rng: &mut Rng) -> Checked {
        let replica = if self.shards.iter().any(|part| part.is_written) { self.id().0 } else { rng.next() >> 32 };
        self.node = NodeId(u128::from(rng.next()) << 64 | u128::from(replica));
        self.phase = Phase::Running;
        self.open_written()
    }

    /// Opens the replicas on its disk, which works.
    pub(super) fn open_written(&mut self) -> Checked {
        self.has_failed_disk = false;
        for shard in 0..self.shards.len() {
            if self.shards[shard].is_written && self.shards[shard].replica.is_none() {
                self.open(shard, &Bootstrap::Join)?;
            }
        }
        Ok(())
    }

    pub(super) fn fail_disk(&mut self, rng: &mut Rng) {
        self.has_failed_disk = true;
        for part in &mut self.shards {
            part.replica = None;
            part.device.borrow_mut().crash(rng);
        }
    }

    pub(super) fn report_progress(&mut self) {
        self.reports.clear();
        for (shard, part) in self.shards.iter_mut().enumerate().filter(|(_, part)| part.is_written) {
            let status = part.status();
            self.reports.push(part.progress.report(shard, status.as_ref(), self.has_failed_disk));
        }
    }

    pub(super) fn open(&mut self, shard: usize, bootstrap: &Bootstrap) -> Checked {
        let config = ReplicaConfig {
            election_ticks: 10,
            read_lease_ms: 0,
            log_entries_max: 24,
            may_return: true,
            ..ReplicaConfig::new(self.id(), (self.node.0 >> 64) as u64 ^ shard as u64)
        };
        let part = &mut self.shards[shard];
        let (disk, recovered) = DiskCore::open(SimStore(part.device.clone()), bootstrap, ShardLimits::default())?;
        part.replica = Some(OpenReplica { core: ReplicaCore::open(config, recovered)?, effects: Vec::new(), disk });
        part.is_written = true;
        Ok(())
    }

    /// Ends the node at once. Without a folder, its replicas are lost.
    pub(super) fn end(&mut self, rng: &mut Rng) {
        let empty = Self { node: self.node, ..Self::new(self.has_folder, self.shards.len()) };
        let before = std::mem::replace(self, empty);
        for (part, kept) in self.shards.iter_mut().zip(before.shards).filter(|_| before.has_folder) {
            part.device = kept.device;
            part.is_written = kept.is_written;
            part.device.borrow_mut().crash(rng);
        }
    }

    pub(super) fn hand_leaderships_over(&mut self) {
        for part in &mut self.shards {
            part.transfer_leadership(None);
        }
    }
}

impl ShardPart {
    pub(super) fn status(&self) -> Option<ReplicaStatus> {
        self.replica.as_ref().map(|replica| replica.core.status())
    }

    /// After a refusal, the next round tries again.
    pub(super) fn change_members(&mut self, change: &MembershipChange) {
        let _ = self.replica.as_mut().map(|replica| replica.core.change_members(change));
    }

    pub(super) fn transfer_leadership(&mut self, to: Option<ReplicaId>) {
        if let Some(replica) = &mut self.replica {
            replica.core.transfer_leadership(to);
        }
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
