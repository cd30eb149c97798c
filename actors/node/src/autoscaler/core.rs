//! The core of the autoscaler. Each answer of the cluster passes four steps:
//!
//! 1. The instances follow their nodes ([`instance`]).
//! 2. Each kind is raised to its minimum.
//! 3. The waiting demand is packed ([`packing`]). This cancels drains and launches nodes.
//! 4. Idle nodes are drained.
//!
//! Its tests and its simulation are in `tests/scale`.

mod instance;
mod kind;
mod packing;

use actinic_actors_base::sorted::{OrderBy, SortedMap, SortedSet};
use actinic_actors_wire::state::demand::NodeDemand;
use actinic_gcs::{Millis, NodeId};

use self::{
    instance::{DrainState, InstancePhase, InstanceState},
    kind::KindState,
    packing::{Packing, Room, RoomSource},
};
use super::{AutoscalerEffect, AutoscalerSettings, ClusterDemand, Instance};

/// An impossible demand is reported again if it comes back after an absence of this length.
const REPORT_MS: u64 = 600_000;
const REPORTS_MAX: usize = 100;

/// The shell calls [`on_found`](Self::on_found) for each instance that its provider already has. Then it reports each answer of the
/// cluster, or the lack of one, a few times a second. The shell MUST request an answer only after it has passed on the previous one.
pub struct AutoscalerCore {
    kinds: SortedMap<String, KindState>,
    instances: SortedMap<String, InstanceState>,
    idle_ms: u64,
    start_ms: u64,
    run: String,
    launches: u64,
    /// Before the first complete answer, nodes of an earlier autoscaler may be unknown. So nothing is launched.
    knows_all_nodes: bool,
    has_warned_of_votes: bool,
    /// Each demand that was reported as impossible, with the last time at which it was seen waiting.
    reported: SortedMap<String, Millis>,
}

impl AutoscalerCore {
    #[must_use]
    pub fn new(settings: AutoscalerSettings) -> Self {
        let AutoscalerSettings { kinds, idle_ms, start_ms, run } = settings;
        Self {
            kinds: kinds.into_iter().map(|(name, kind)| (name.clone(), KindState::new(&name, kind))).collect(),
            instances: SortedMap::new(),
            idle_ms,
            start_ms,
            run,
            launches: 0,
            knows_all_nodes: false,
            has_warned_of_votes: false,
            reported: SortedMap::new(),
        }
    }

    /// The provider has this instance. Its node may not have joined yet.
    pub fn on_found(&mut self, now: Millis, instance: Instance) {
        if self.kinds.contains_key(&instance.kind) {
            self.instances.entry(instance.name.clone()).or_insert_with(|| InstanceState::starting(now, instance));
        }
    }

    /// The start of an instance has failed, or the provider has found that the instance has ended.
    pub fn on_ended(&mut self, now: Millis, instance: Instance, why: &str, effects: &mut Vec<AutoscalerEffect>) {
        let Some(kind) = self.kinds.get_mut(&instance.kind) else { return };
        // An unknown instance was left by an earlier autoscaler. It is stopped, and does not pause its kind.
        let phase = InstancePhase::Starting { since: now, has_failed: true };
        let state = self.instances.entry(instance.name.clone()).or_insert(InstanceState { id: instance, phase });
        state.on_ended(now, why, kind, effects);
    }

    /// The result of [`AutoscalerEffect::Stop`].
    pub fn on_stopped(
        &mut self,
        now: Millis,
        name: &str,
        result: Result<(), String>,
        effects: &mut Vec<AutoscalerEffect>,
    ) {
        let Some(state) = self.instances.get_mut(name) else { return };
        match result {
            Err(why) => {
                let is_retried = state.on_stop_failed(now, &why, effects);
                if is_retried {
                    return;
                }
            }
            Ok(()) => effects.push(AutoscalerEffect::Inform(format!("{name} is stopped"))),
        }
        self.instances.remove(name);
    }

    /// The cluster does not answer. The silence counts neither as idle time nor as time with demand.
    pub fn on_silence(&mut self, now: Millis) {
        for state in self.instances.values_mut() {
            state.touch(now);
        }
        for kind in self.kinds.values_mut() {
            let _ = kind.on_needed(now, 0);
        }
    }

    pub fn on_answer(&mut self, now: Millis, cluster: &ClusterDemand, effects: &mut Vec<AutoscalerEffect>) {
        self.follow_nodes(now, cluster, effects);
        if cluster.is_complete {
            self.knows_all_nodes = true;
        }
        if !self.knows_all_nodes {
            return;
        }
        self.keep_minimums(now, effects);
        let needed = self.meet_demand(now, cluster, effects);
        if cluster.is_complete {
            self.drain_idle(now, cluster, &needed, effects);
        }
    }

    fn follow_nodes(&mut self, now: Millis, cluster: &ClusterDemand, effects: &mut Vec<AutoscalerEffect>) {
        let mut present: SortedMap<String, &NodeDemand> = SortedMap::new();
        for node in &cluster.nodes {
            let Some(instance) = Instance::of_labels(&node.spec.labels) else { continue };
            // Of several nodes with the labels of one instance, the core follows one at a time.
            let followed = self.instances.get(&instance.name).and_then(InstanceState::joined);
            let is_followed = followed.is_some_and(|followed| followed.id == node.spec.id);
            if is_followed || !present.contains_key(&instance.name) {
                present.insert(instance.name.clone(), node);
            }
            self.on_found(now, instance);
        }
        let inherits_drains = !self.knows_all_nodes;
        for (name, state) in &mut self.instances {
            let Some(kind) = self.kinds.get_mut(&state.id.kind) else { continue };
            match present.get(name) {
                Some(node) => state.on_present(now, node, inherits_drains, kind, effects),
                None if cluster.is_complete => state.on_absent(now, self.start_ms, kind, effects),
                None => state.touch(now),
            }
        }
    }

    fn count(&self, kind: &str, is_counted: impl Fn(&InstanceState) -> bool) -> usize {
        self.instances.values().filter(|state| state.id.kind == kind && is_counted(state)).count()
    }

    /// Counts the instances that take work, or will.
    fn count_active(&self, kind: &str) -> usize {
        self.count(kind, |state| state.is_starting() || state.is_serving())
    }

    /// How many instances of the kind `name` may be launched now.
    fn launchable(&self, now: Millis, name: &str) -> usize {
        let kind = &self.kinds[name];
        if kind.is_paused(now) {
            return 0;
        }
        let existing = self.count(name, |_| true);
        kind.declared.max.saturating_sub(existing)
    }

    fn launch(&mut self, now: Millis, kind: &str, why: &str, effects: &mut Vec<AutoscalerEffect>) {
        self.launches += 1;
        let name = format!("actinic-{kind}-{}-{}", self.run, self.launches);
        let instance = Instance { name, kind: kind.to_owned() };
        effects.push(AutoscalerEffect::Inform(format!("starting {}: {why}", instance.name)));
        effects.push(AutoscalerEffect::Start(instance.clone()));
        self.on_found(now, instance);
    }

    fn keep_minimums(&mut self, now: Millis, effects: &mut Vec<AutoscalerEffect>) {
        const WHY: &str = "its kind is below its minimum";
        let minimums: Vec<_> = self.kinds.iter().map(|(name, kind)| (name.clone(), kind.declared.min)).collect();
        for (kind, min) in minimums {
            let missing = min.saturating_sub(self.count_active(&kind));
            let drained = self.instances.values_mut().filter(|state| state.id.kind == kind && state.is_draining());
            for state in drained.take(missing) {
                state.cancel_drain(now, WHY, effects);
            }
            let still_missing = min.saturating_sub(self.count_active(&kind));
            let launches = still_missing.min(self.launchable(now, &kind));
            for _ in 0..launches {
                self.launch(now, &kind, WHY, effects);
            }
        }
    }

    /// Builds the packing before any waiting demand is in it. A room is the free resources of one present or future node.
    fn packing<'a>(&'a self, now: Millis, cluster: &'a ClusterDemand) -> Packing<'a> {
        let mut owners: SortedMap<NodeId, &InstanceState> = SortedMap::new();
        for state in self.instances.values() {
            if let Some(node) = state.joined() {
                owners.insert(node.id, state);
            }
        }
        let mut headroom: SortedMap<&str, usize> = SortedMap::new();
        for (name, kind) in &self.kinds {
            headroom.insert(name, kind.declared.max.saturating_sub(self.count_active(name)));
        }
        // Nodes that stay anyway are filled first.
        let mut nodes: Vec<&NodeDemand> = cluster.nodes.iter().collect();
        nodes.order_by_key(|node| {
            let may_be_drained = !node.is_busy && owners.contains_key(&node.spec.id);
            (may_be_drained, node.spec.id)
        });
        let mut rooms = Vec::new();
        let mut drained = Vec::new();
        for node in nodes {
            let owner = owners.get(&node.spec.id);
            let takes_work = match owner {
                Some(state) => state.is_serving(),
                None => !node.is_draining,
            };
            if takes_work {
                rooms.push(Room::of_node(node));
            } else if let Some(state) = owner
                && state.is_draining()
                && let Some(left) = headroom.get_mut(state.id.kind.as_str())
                && *left > 0
            {
                *left -= 1;
                drained.push(Room::of_node(node));
            }
        }
        let starting = self.instances.values().filter(|state| state.is_starting());
        rooms.extend(starting.map(|state| Room::of_kind(RoomSource::Launch, &self.kinds[&state.id.kind])));
        let launchable = self.kinds.keys().map(|name| (name.as_str(), self.launchable(now, name))).collect();
        Packing { now, kinds: &self.kinds, rooms, drained, launchable, headroom }
    }

    /// Cancels drains and launches nodes for the waiting demand. Returns the existing nodes that this demand needs.
    fn meet_demand(
        &mut self,
        now: Millis,
        cluster: &ClusterDemand,
        effects: &mut Vec<AutoscalerEffect>,
    ) -> SortedSet<NodeId> {
        const WHY: &str = "work waits for it";
        let mut packing = self.packing(now, cluster);
        let impossible = packing.pack(&cluster.nodes);
        // Each kind has an entry, since a count of zero restarts the time for which the kind has been needed.
        let mut new_nodes: SortedMap<String, usize> = self.kinds.keys().map(|name| (name.clone(), 0)).collect();
        let mut needed = SortedSet::new();
        for room in packing.rooms.iter().filter(|room| room.is_needed) {
            match room.source {
                RoomSource::Node(node) => {
                    needed.insert(node);
                }
                RoomSource::New(kind) => *new_nodes.entry(kind.to_owned()).or_default() += 1,
                RoomSource::Launch => {}
            }
        }
        for state in self.instances.values_mut() {
            if state.joined().is_some_and(|node| needed.contains(&node.id)) {
                state.touch(now);
                if state.is_draining() {
                    state.cancel_drain(now, WHY, effects);
                }
            }
        }
        for (name, count) in new_nodes {
            let Some(kind) = self.kinds.get_mut(&name) else { continue };
            let due = kind.on_needed(now, count);
            for _ in 0..due {
                self.launch(now, &name, WHY, effects);
            }
        }
        // Only a complete answer shows that a demand is impossible: a node that has not answered might meet it.
        if cluster.is_complete {
            self.report(now, impossible, effects);
        }
        needed
    }

    fn report(&mut self, now: Millis, impossible: Vec<String>, effects: &mut Vec<AutoscalerEffect>) {
        self.reported.retain(|_, waited_at| now.since(*waited_at) < REPORT_MS);
        for demand in impossible {
            if let Some(waited_at) = self.reported.get_mut(&demand) {
                *waited_at = now;
            } else if self.reported.len() < REPORTS_MAX {
                let text = format!("no kind of node can meet the demand for {demand}; add a kind, or raise a `max`");
                effects.push(AutoscalerEffect::Warn(text));
                self.reported.insert(demand, now);
            }
        }
    }

    /// A node with a vote in the control store is drained last and alone, and only while all voters are alive. The core must ensure
    /// this, since each node checks only that the majority survives the end of that one node.
    fn drain_idle(
        &mut self,
        now: Millis,
        cluster: &ClusterDemand,
        needed: &SortedSet<NodeId>,
        effects: &mut Vec<AutoscalerEffect>,
    ) {
        let mut owners: SortedMap<NodeId, String> = SortedMap::new();
        for (name, state) in &self.instances {
            if let Some(node) = state.joined() {
                owners.insert(node.id, name.clone());
            }
        }
        let has_vote = |node: &NodeDemand| cluster.voters.contains_key(&node.spec.address);
        let has_autoscaled_voter =
            cluster.nodes.iter().any(|node| has_vote(node) && owners.contains_key(&node.spec.id));
        if has_autoscaled_voter && !self.has_warned_of_votes {
            self.has_warned_of_votes = true;
            let text = "an autoscaled node has a replica of the control store, and stays while the majority needs it; start the \
                        head with --gcs-folder to keep replicas off such nodes";
            effects.push(AutoscalerEffect::Warn(text.to_owned()));
        }
        for voter in cluster.nodes.iter().filter(|node| has_vote(node)) {
            let is_ending =
                voter.is_draining || owners.get(&voter.spec.id).is_some_and(|name| self.instances[name].is_draining());
            if is_ending {
                return;
            }
        }
        let are_voters_alive = cluster.voters.values().all(|is_alive| *is_alive);
        let mut may_drain_a_voter = are_voters_alive && !self.instances.values().any(InstanceState::is_draining);
        let mut idle: Vec<&NodeDemand> = cluster.nodes.iter().filter(|node| !node.is_busy).collect();
        idle.order_by_key(|node| (has_vote(node), node.spec.id));
        for node in idle {
            let Some(name) = owners.get(&node.spec.id) else { continue };
            if !may_drain_a_voter && has_vote(node) {
                continue;
            }
            let Some(why) = self.reason_to_drain(now, &self.instances[name], needed) else { continue };
            if let Some(state) = self.instances.get_mut(name) {
                state.begin_drain(now, why, effects);
            }
            may_drain_a_voter = false;
        }
    }

    /// Why a node without work should end now.
    fn reason_to_drain(&self, now: Millis, state: &InstanceState, needed: &SortedSet<NodeId>) -> Option<&'static str> {
        let node = state.joined()?;
        if node.drain != DrainState::Off || now < node.kept_until {
            return None;
        }
        let kind = &self.kinds[&state.id.kind].declared;
        let serving = self.count(&state.id.kind, InstanceState::is_serving);
        if serving > kind.max {
            return Some("its kind is above its maximum");
        }
        let is_idle = now.since(node.used_at) >= self.idle_ms && !needed.contains(&node.id);
        if is_idle && serving > kind.min {
            return Some("it is idle");
        }
        None
    }
}
