//! The detached placement group: the shells of its placement, of its rows, and of its takeover.

use actinic_actors::{
    net::frame::decode,
    node::placement_groups::{PlacementGroupCore, PlacementGroupEffect},
    placement::{GroupRequest, PlacementStrategy},
    protocol::{
        placement_groups::{GroupHome, GroupJob, PlacementGroupMessage, Requester},
        ProcessId,
    },
    sorted::SortedSet,
};
use actinic_gcs::{
    resources::CPU,
    spec::{self, Lifetime, PlacementGroupSpec},
    tables::{keys::CLUSTER_NAMESPACE, GroupRead, GroupWrite, KeyValueRead, KeyValueWrite, Reply},
    JobId, NodeId, PlacementGroupId, ResourceSet,
};

use super::{read, Bug, PlannedMessage, Purpose, World, HEAD};
use crate::recovery::node_id;

pub(in crate::recovery) const GROUP: PlacementGroupId = PlacementGroupId(1);
const BUNDLES: usize = 2;

/// The request of a takeover that the control store answers next.
pub(in crate::recovery) enum GroupStep {
    Home,
    Claim,
    Row(GroupJob),
}

impl World {
    /// The creator of the group has ended.
    pub(super) fn create_group(&mut self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let home = self.pick(&nodes).unwrap_or(HEAD);
        let strategies = [
            (PlacementStrategy::Pack, spec::PlacementStrategy::Pack),
            (PlacementStrategy::StrictPack, spec::PlacementStrategy::StrictPack),
            (PlacementStrategy::StrictSpread, spec::PlacementStrategy::StrictSpread),
        ];
        let (strategy, stored_strategy) = strategies[self.rng.below(3) as usize];
        let bundles = vec![ResourceSet::new().with(CPU, 1.0); BUNDLES];
        let spec = PlacementGroupSpec {
            id: GROUP,
            name: None,
            strategy: stored_strategy,
            bundles: bundles.clone(),
            lifetime: Lifetime::Detached,
        };
        if let Some(node) = self.nodes.get_mut(&home) {
            node.ask(GroupWrite::Create(Box::new(spec)), Purpose::Nothing);
        }
        let job = GroupJob { id: JobId(1), share: Default::default() };
        self.change_groups(home, |groups, effects| {
            let request = GroupRequest { id: GROUP, bundles, strategy, wait_for_nodes: true };
            groups.on_create(Requester { process: ProcessId::manager(home), job }, request, effects);
            groups.on_detach(GROUP, effects);
        });
    }

    /// Whether one node places the group, and each of its bundles is reserved once.
    pub(super) fn is_group_whole(&self) -> bool {
        let Some(planned) = &self.planned else { return false };
        let homes = planned.parts.values().filter(|parts| parts.groups.places(GROUP));
        let bundles: usize = self.nodes.values().map(|node| node.local.bundle_count()).sum();
        homes.count() == 1 && bundles == BUNDLES && !planned.parts.values().any(|parts| parts.groups.is_busy())
    }

    pub(in crate::recovery) fn send_group_message(&mut self, from: NodeId, to: NodeId, message: PlacementGroupMessage) {
        self.send_planned(from, to, PlannedMessage::Group(message));
    }

    pub(super) fn on_group_message(&mut self, id: NodeId, from: NodeId, message: PlacementGroupMessage) {
        let now = self.millis();
        if let PlacementGroupMessage::Prepared { group, round, taken } = message {
            self.change_groups(id, |groups, effects| groups.on_prepared(now, from, (group, round), taken, effects));
        } else if let Some(node) = self.nodes.get_mut(&id) {
            node.local.on_group(now, from, message, &mut node.effects.local);
        }
    }

    pub(super) fn place_groups(&mut self, id: NodeId) {
        if !self.parts(id).is_some_and(|parts| parts.groups.is_busy()) {
            return;
        }
        let now = self.millis();
        let Some(reported) = self.nodes.get(&id).map(|node| node.global.resources()) else { return };
        self.change_groups(id, |groups, effects| groups.pass(now, || reported, effects));
    }

    pub(super) fn change_groups(
        &mut self,
        id: NodeId,
        event: impl FnOnce(&mut PlacementGroupCore, &mut Vec<PlacementGroupEffect>),
    ) {
        let mut effects = Vec::new();
        if let Some(parts) = self.parts(id) {
            event(&mut parts.groups, &mut effects);
            parts.groups.sanity_check();
        }
        for effect in effects {
            self.carry_out_group(id, effect);
        }
    }

    fn carry_out_group(&mut self, id: NodeId, effect: PlacementGroupEffect) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match effect {
            PlacementGroupEffect::Send(to, message) => self.send_group_message(id, to, message),
            PlacementGroupEffect::Broadcast(message) => {
                for to in node.connected.clone() {
                    self.send_group_message(id, to, message.clone());
                }
            }
            PlacementGroupEffect::RecordMove { group, from, nodes } => {
                node.ask(GroupWrite::LoseNode { group, node: from }, Purpose::Nothing);
                node.ask(GroupWrite::Place { group, nodes }, Purpose::Nothing);
            }
            PlacementGroupEffect::RecordPlaced(group, nodes) => {
                node.ask(GroupWrite::Place { group, nodes }, Purpose::Nothing);
            }
            PlacementGroupEffect::RecordLost(group, lost) => {
                node.ask(GroupWrite::LoseNode { group, node: lost }, Purpose::Nothing);
            }
            PlacementGroupEffect::RecordHome(group, Some(home)) => {
                let namespace = CLUSTER_NAMESPACE.into();
                let key = GroupHome::key(group).into();
                node.ask(
                    KeyValueWrite::Put { namespace, key, value: home.encode(), overwrite: true },
                    Purpose::Nothing,
                );
            }
            PlacementGroupEffect::RecordHome(_, None) | PlacementGroupEffect::Record(_) => {
                self.fail("the group was removed".to_owned());
            }
            PlacementGroupEffect::Tell(..) => {}
        }
    }

    /// The node lists the detached actors. The oldest one also looks for groups without a home.
    pub(in crate::recovery) fn begin_group_takeover(&mut self, id: NodeId) {
        if self.planned.is_none() || self.has_bug(Bug::GroupWithoutHome) {
            return;
        }
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.alive.first() == Some(&id)) {
            let home = KeyValueRead::Get { namespace: CLUSTER_NAMESPACE.into(), key: GroupHome::key(GROUP).into() };
            node.ask(read(home), Purpose::Group(GroupStep::Home));
        }
    }

    pub(super) fn on_group_reply(&mut self, id: NodeId, step: GroupStep, reply: Reply) {
        let now = self.millis();
        let Some(next_node) = self.planned.as_ref().map(|planned| planned.next_node) else { return };
        let is_dead = |other: &NodeId| !self.nodes.contains_key(other) && !self.nodes[&id].alive.contains(other);
        let dead: SortedSet<NodeId> = (1..next_node).map(node_id).filter(is_dead).collect();
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match (step, reply) {
            (GroupStep::Home, Reply::Value(Some(row))) => {
                let Ok(former) = decode::<GroupHome>(&row) else { return };
                if former.node == id {
                    node.ask_next(read(GroupRead::Get(GROUP)), Purpose::Group(GroupStep::Row(former.job)));
                } else if dead.contains(&former.node) {
                    let claim = KeyValueWrite::CompareAndSwap {
                        namespace: CLUSTER_NAMESPACE.into(),
                        key: GroupHome::key(GROUP).into(),
                        expected: Some(row),
                        new: Some(GroupHome { node: id, ..former }.encode()),
                    };
                    node.ask_next(claim, Purpose::Group(GroupStep::Claim));
                }
            }
            // The reply to a repeated claim says that it has failed. The row tells.
            (GroupStep::Claim, _) => {
                let home = KeyValueRead::Get { namespace: CLUSTER_NAMESPACE.into(), key: GroupHome::key(GROUP).into() };
                node.ask_next(read(home), Purpose::Group(GroupStep::Home));
            }
            (GroupStep::Row(job), Reply::PlacementGroup(Some(info))) => self.change_groups(id, |groups, effects| {
                groups.on_taken_over(*info, job, effects);
                groups.on_declared_dead(now, &dead, effects);
            }),
            _ => {}
        }
    }
}
