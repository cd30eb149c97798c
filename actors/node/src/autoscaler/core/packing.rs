//! Packs the waiting demand of one answer into rooms, and adds nodes for the rest. A *room* is the free resources of one node.
//!
//! Groups come first, the largest first. Classes of tasks follow, beginning with those that the fewest kinds can run. Each demand takes the
//! cheapest room. From cheap to expensive, a room belongs to a running node, a launch, a node with a drain that can be cancelled, or a new
//! node.
//!
//! Work without GPUs gets a new node with GPUs only if the other kinds can never run it, or are paused.

use std::{cmp::Reverse, collections::BTreeMap};

use actinic_actors_base::{
    options::SchedulingStrategy,
    placement::{plan_bundles, NodeResources, PlacementStrategy},
    sorted::{OrderBy, SortedMap},
};
use actinic_actors_wire::{
    protocol::ClassSpec,
    state::demand::{NodeDemand, WaitingGroup},
};
use actinic_gcs::{
    resources::{CPU, GPU, MEMORY},
    Millis, NodeId, Quantity, ResourceSet,
};

use super::kind::KindState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoomSource<'a> {
    Node(NodeId),
    /// A launch under way.
    Launch,
    /// A node of this kind that is yet to be launched.
    New(&'a str),
}

/// The free resources of one node, present or future.
#[derive(Clone)]
pub(super) struct Room<'a> {
    pub(super) source: RoomSource<'a>,
    /// Whether waiting demand was packed into it.
    pub(super) is_needed: bool,
    free: NodeResources,
    total: &'a ResourceSet,
    labels: &'a BTreeMap<String, String>,
}

impl<'a> Room<'a> {
    pub(super) fn of_node(node: &'a NodeDemand) -> Self {
        Self {
            source: RoomSource::Node(node.spec.id),
            is_needed: false,
            free: NodeResources::new(node.free.clone()),
            total: &node.spec.resources,
            labels: &node.spec.labels,
        }
    }

    pub(super) fn of_kind(source: RoomSource<'a>, kind: &'a KindState) -> Self {
        let free = NodeResources::new(kind.resources.clone());
        Self { source, is_needed: false, free, total: &kind.resources, labels: &kind.labels }
    }

    fn emptied(&self) -> Self {
        Self { free: NodeResources::new(self.total.clone()), ..self.clone() }
    }

    fn can_hold(&self, class: &ClassSpec) -> bool {
        class.admits(self.labels) && self.total.covers(&class.demand)
    }

    /// Allocates up to `count` leases of a class, and returns their number.
    fn fill(&mut self, class: &ClassSpec, count: u64) -> u64 {
        if !class.admits(self.labels) {
            return 0;
        }
        let mut leases_max = count;
        for (name, Quantity(each)) in class.demand.iter() {
            let Quantity(free) = self.free.free().of(name);
            leases_max = leases_max.min(free / each);
        }
        let mut taken = 0;
        if class.demand.of(GPU).is_zero() {
            let mut total_demand = ResourceSet::new();
            for (name, Quantity(each)) in class.demand.iter() {
                total_demand.set(name, Quantity(each * leases_max));
            }
            let is_allocated = self.free.try_allocate(&total_demand).is_ok();
            if is_allocated {
                taken = leases_max;
            }
        } else {
            // Each lease must fit on its own devices.
            while taken < leases_max {
                let is_allocated = self.free.try_allocate(&class.demand).is_ok();
                if !is_allocated {
                    break;
                }
                taken += 1;
            }
        }
        if taken > 0 {
            self.is_needed = true;
        }
        taken
    }

    /// The sort key of a new node that holds `leases` of a class. The cheapest node has the smallest key.
    fn cost(&self, class: &ClassSpec, leases: u64) -> impl Ord + use<> {
        let is_unused = |name: &str| ![CPU, MEMORY].contains(&name) && class.demand.of(name).is_zero();
        let unused_resources = self.total.iter().filter(|(name, _)| is_unused(name)).count();
        let [Quantity(gpus), Quantity(cpus), memory] = size(self.total);
        let misses_preference = !class.prefers(self.labels);
        (misses_preference, unused_resources, gpus / leases, cpus / leases, Reverse(leases), memory)
    }
}

pub(super) struct Packing<'a> {
    pub(super) now: Millis,
    pub(super) kinds: &'a SortedMap<String, KindState>,
    /// In the order in which they are filled.
    pub(super) rooms: Vec<Room<'a>>,
    /// The nodes with a drain that can be cancelled. A node that is needed moves to `rooms`.
    pub(super) drained: Vec<Room<'a>>,
    /// By kind: how many nodes may be launched now.
    pub(super) launchable: SortedMap<&'a str, usize>,
    /// By kind: how many nodes its maximum allows besides those in `rooms` and `drained`.
    pub(super) headroom: SortedMap<&'a str, usize>,
}

/// The sort key of demands and nodes.
fn size(resources: &ResourceSet) -> [Quantity; 3] {
    [GPU, CPU, MEMORY].map(|name| resources.of(name))
}

impl<'a> Packing<'a> {
    /// Packs the demand of `nodes`. Returns a description of each demand that no node and no kind can ever meet.
    pub(super) fn pack(&mut self, nodes: &[NodeDemand]) -> Vec<String> {
        let mut impossible = Vec::new();
        let mut groups: Vec<&WaitingGroup> = nodes.iter().flat_map(|node| &node.groups).collect();
        groups.order_by_key(|group| Reverse(group.missing.iter().map(size).max()));
        for group in groups {
            let is_packed = self.pack_group(group);
            if !is_packed && !self.can_ever_place(group, |_| true) {
                let largest = group.missing.iter().max_by_key(|bundle| size(bundle)).cloned().unwrap_or_default();
                let count = group.missing.len();
                impossible.push(format!("a {} group with {count} bundles of up to {largest}", group.strategy));
            }
        }
        let mut counts: SortedMap<ClassSpec, u64> = SortedMap::new();
        for (class, count) in nodes.iter().flat_map(|node| &node.waiting).filter(|(_, count)| *count > 0) {
            let class = ClassSpec { near: None, retriable: false, ..class.clone() };
            *counts.entry(class).or_default() += u64::from(*count);
        }
        let mut classes: Vec<_> = counts.into_iter().map(|(class, count)| (self.fall_back(class), count)).collect();
        // A class that few kinds can run comes first, so that other classes do not take its room.
        classes.sort_by_cached_key(|(class, _)| {
            let fitting_kinds = self.kinds.values().filter(|kind| kind.can_hold(class)).count();
            (fitting_kinds, Reverse(size(&class.demand)))
        });
        for (class, count) in classes {
            let is_possible = self.pack_class(&class, count);
            if !is_possible {
                impossible.push(class.to_string());
            }
        }
        impossible
    }

    fn is_held_by_a_room(&self, class: &ClassSpec) -> bool {
        self.rooms.iter().chain(&self.drained).any(|room| room.can_hold(class))
    }

    /// Returns `class` with the first of its label selectors that an existing node or an available kind meets.
    fn fall_back(&self, class: ClassSpec) -> ClassSpec {
        let SchedulingStrategy::LabelFallback(fallbacks) = &class.strategy else { return class };
        for labels in std::iter::once(&class.labels).chain(fallbacks) {
            let candidate = ClassSpec { labels: labels.clone(), ..class.clone() };
            if self.is_held_by_a_room(&candidate) || self.available_kinds(&candidate).next().is_some() {
                return candidate;
            }
        }
        class
    }

    /// The kinds that are not paused, and can run a task of this class.
    fn available_kinds(&self, class: &ClassSpec) -> impl Iterator<Item = (&'a String, &'a KindState)> {
        self.kinds.iter().filter(|(_, kind)| !kind.is_paused(self.now) && kind.can_hold(class))
    }

    /// Returns false if the class needs a node that cannot exist. A class that is bound to a group or to one node never counts as such.
    fn pack_class(&mut self, class: &ClassSpec, mut count: u64) -> bool {
        match class.strategy {
            // The bundles of the group are the demand.
            SchedulingStrategy::PlacementGroup { .. } => return true,
            SchedulingStrategy::NodeAffinity { node, soft } => {
                let is_target = |room: &Room<'_>| room.source == RoomSource::Node(node) && room.can_hold(class);
                if let Some(at) = self.drained.iter().position(is_target) {
                    let room = self.drained.remove(at);
                    self.rooms.push(room);
                }
                if let Some(room) = self.rooms.iter_mut().find(|room| is_target(room)) {
                    room.fill(class, count);
                    return true;
                }
                if !soft {
                    return true;
                }
            }
            _ => {}
        }
        for room in &mut self.rooms {
            if count == 0 {
                break;
            }
            count -= room.fill(class, count);
        }
        for mut room in std::mem::take(&mut self.drained) {
            count -= room.fill(class, count);
            if room.is_needed {
                self.rooms.push(room);
            } else {
                self.drained.push(room);
            }
        }
        while count > 0 {
            let Some((room, taken)) = self.cheapest_new_room(class, count) else { break };
            self.add(room);
            count -= taken;
        }
        count == 0 || self.is_held_by_a_room(class) || self.kinds.values().any(|kind| kind.can_hold(class))
    }

    /// The new node with the lowest cost per lease, filled with up to `count` leases. Also returns the number of those leases.
    fn cheapest_new_room(&self, class: &ClassSpec, count: u64) -> Option<(Room<'a>, u64)> {
        let avoids_gpus = self.available_kinds(class).any(|(_, kind)| !kind.has_gpus());
        let allowed = self.available_kinds(class).filter(|(name, kind)| {
            let is_avoided = avoids_gpus && kind.has_gpus();
            self.launchable[name.as_str()] > 0 && !is_avoided
        });
        let filled = allowed.map(|(name, kind)| {
            let mut room = Room::of_kind(RoomSource::New(name), kind);
            let taken = room.fill(class, count);
            (room, taken)
        });
        filled.filter(|(_, taken)| *taken > 0).min_by_key(|(room, taken)| room.cost(class, *taken))
    }

    fn add(&mut self, room: Room<'a>) {
        if let RoomSource::New(kind) = room.source {
            for by_kind in [&mut self.launchable, &mut self.headroom] {
                by_kind.entry(kind).and_modify(|left| *left = left.saturating_sub(1));
            }
        }
        self.rooms.push(room);
    }

    /// Returns one offer for each allowed kind, the cheapest kind first. An offer is as many new nodes as `left` permits and the group
    /// could use.
    fn offers(
        &self,
        group: &WaitingGroup,
        left: &SortedMap<&'a str, usize>,
        is_allowed: impl Fn(&KindState) -> bool,
    ) -> Vec<Vec<Room<'a>>> {
        let mut kinds: Vec<_> = self.kinds.iter().filter(|(_, kind)| is_allowed(kind)).collect();
        kinds.order_by_key(|(_, kind)| (kind.resources.of(GPU), kind.resources.iter().count(), size(&kind.resources)));
        let useful = if group.strategy == PlacementStrategy::StrictPack { 1 } else { group.missing.len() };
        let mut offers = Vec::with_capacity(kinds.len());
        for (name, kind) in kinds {
            let count = left[name.as_str()].min(useful);
            offers.push(vec![Room::of_kind(RoomSource::New(name), kind); count]);
        }
        offers
    }

    /// Whether the group fits once all other work has ended, and the allowed kinds are at their maximum.
    fn can_ever_place(&self, group: &WaitingGroup, is_allowed: impl Fn(&KindState) -> bool) -> bool {
        let present: Vec<_> = self.rooms.iter().chain(&self.drained).map(Room::emptied).collect();
        let offers = self.offers(group, &self.headroom, is_allowed);
        let rooms = present.iter().chain(offers.iter().flatten());
        place(group, rooms).is_some()
    }

    /// Adds nodes for all bundles or for none, and returns whether the group fits. The search begins with all offers. Then it drops as
    /// many offered nodes as it can, the most expensive first.
    fn pack_group(&mut self, group: &WaitingGroup) -> bool {
        let mut offers = Vec::new();
        if place(group, self.rooms.iter()).is_none() {
            let needs_no_gpus = group.missing.iter().all(|bundle| bundle.of(GPU).is_zero());
            let avoids_gpus =
                needs_no_gpus && self.can_ever_place(group, |kind| !kind.has_gpus() && !kind.is_paused(self.now));
            let is_avoided = |kind: &KindState| avoids_gpus && kind.has_gpus();
            offers.push(self.drained.clone());
            offers.extend(self.offers(group, &self.launchable, |kind| !is_avoided(kind)));
        }
        let place_with = |counts: &[usize]| {
            let taken = offers.iter().zip(counts).flat_map(|(rooms, count)| &rooms[..*count]);
            place(group, self.rooms.iter().chain(taken))
        };
        let mut counts: Vec<usize> = offers.iter().map(Vec::len).collect();
        let Some(mut placed) = place_with(&counts) else { return false };
        for at in (0..counts.len()).rev() {
            // A binary search for the least number of this offer's rooms with which the group fits.
            let mut undecided = 0..counts[at];
            while !undecided.is_empty() {
                counts[at] = undecided.start.midpoint(undecided.end);
                match place_with(&counts) {
                    Some(rooms) => {
                        placed = rooms;
                        undecided.end = counts[at];
                    }
                    None => undecided.start = counts[at] + 1,
                }
            }
            counts[at] = undecided.end;
        }
        let added = placed.split_off(self.rooms.len());
        self.rooms = placed;
        for room in added.into_iter().filter(|room| room.is_needed) {
            self.drained.retain(|drained| drained.source != room.source);
            self.add(room);
        }
        true
    }
}

/// Copies of `rooms` in which the missing bundles are allocated. `None` if they do not fit.
fn place<'a: 'r, 'r>(group: &WaitingGroup, rooms: impl Iterator<Item = &'r Room<'a>>) -> Option<Vec<Room<'a>>> {
    let mut rooms: Vec<Room<'a>> = rooms.cloned().collect();
    // The position of each room serves as its node id, since the planner prefers low ids.
    let mut pools = rooms.iter().enumerate().map(|(at, room)| (NodeId(at as u128), room.free.clone())).collect();
    let mut placed = Vec::with_capacity(group.placed.len());
    for (number, node) in group.placed.iter().enumerate() {
        let position = rooms.iter().position(|room| room.source == RoomSource::Node(*node));
        // A node without a room gets an unused position.
        let position = position.unwrap_or(rooms.len() + number);
        placed.push(NodeId(position as u128));
    }
    let bundles: Vec<_> = group.missing.iter().enumerate().collect();
    let plan = plan_bundles(&mut pools, group.strategy, &bundles, &placed)?;
    for (_, NodeId(position)) in plan {
        rooms[position as usize].is_needed = true;
    }
    for (room, free) in rooms.iter_mut().zip(pools.into_values()) {
        room.free = free;
    }
    Some(rooms)
}
