//! The links of a run. Packets arrive late but in order, and each end learns of a break at its own time.

use std::{collections::BTreeMap, rc::Rc};

use actinic_actors::entities::links::{Endpoint, LinkEvent, LinkId, Network, OnLinkEvent};
use bytes::Bytes;

use super::world::{Time, World};

/// The time after which a handshake fails.
const HANDSHAKE_MAX: Time = 5_000;
/// The id that `dial` returns to a replica that is no longer alive. No link has this id.
const NO_LINK: LinkId = LinkId::MAX;

/// Names one end of a link: the link, and the number of the replica at that end.
type EndId = (LinkId, u32);

#[derive(Default)]
pub(super) struct Links {
    listeners: BTreeMap<u32, OnLinkEvent>,
    /// An end is removed when its replica learns of the close.
    ends: BTreeMap<EndId, End>,
    latest_id: LinkId,
}

struct End {
    peer: u32,
    /// When the latest event for this end arrives.
    busy_until: Time,
}

/// The network as one replica sees it.
struct Port {
    replica: u32,
}

pub(super) fn listen(world: &World, replica: u32, on_event: OnLinkEvent) -> Box<dyn Network> {
    world.links.borrow_mut().listeners.insert(replica, on_event);
    Box::new(Port { replica })
}

fn report(world: &World, end: EndId, event: LinkEvent) {
    let (link, replica) = end;
    let mut links = world.links.borrow_mut();
    if !links.ends.contains_key(&end) {
        return;
    }
    if matches!(event, LinkEvent::Closed(_)) {
        links.ends.remove(&end);
    }
    let listener = links.listeners.get(&replica).cloned();
    drop(links);
    if let Some(listener) = listener {
        listener(link, event);
    }
}

/// The time from which packets pass between two replicas.
fn passable_from(world: &World, replicas: [u32; 2]) -> Time {
    let processes = replicas.into_iter().filter_map(|replica| world.process(replica));
    let cuts_until = processes.map(|process| process.troubles.cut_until.get());
    cuts_until.fold(world.now(), Time::max)
}

/// Reports an event to an end, after the earlier events for that end.
fn carry(world: &World, to: EndId, not_before: Time, event: LinkEvent) {
    let mut links = world.links.borrow_mut();
    let Some(end) = links.ends.get_mut(&to) else { return };
    let (_, replica) = to;
    let leaves_at = passable_from(world, [replica, end.peer]).max(not_before);
    end.busy_until = end.busy_until.max(leaves_at + world.latency());
    world.at(end.busy_until, move |world| report(world, to, event));
}

fn close_at(world: &World, end: EndId, time: Time, reason: &str) {
    let closed = LinkEvent::Closed(reason.to_owned());
    world.at(time, move |world| report(world, end, closed));
}

/// Closes the links of a replica after `silence`. The packets that have not arrived by that time are lost.
pub(super) fn break_all(world: &World, replica: u32, silence: Time) {
    let reason = if silence > 0 { "it is silent" } else { "its connection was reset" };
    for (&(link, owner), end) in &world.links.borrow().ends {
        if owner == replica || end.peer == replica {
            close_at(world, (link, owner), world.now() + silence + world.latency(), reason);
        }
    }
}

impl Port {
    /// The world, unless this replica has ended.
    fn world(&self) -> Option<Rc<World>> {
        World::current().filter(|world| world.process(self.replica).is_some())
    }

    /// Sends an event to the other end of `link`. Returns `false` if this replica's end of the link is closed.
    fn send_to_peer(&self, world: &World, link: LinkId, event: LinkEvent) -> bool {
        let peer = world.links.borrow().ends.get(&(link, self.replica)).map(|end| end.peer);
        let Some(peer) = peer else { return false };
        carry(world, (link, peer), world.now(), event);
        true
    }
}

impl Network for Port {
    fn endpoint(&self) -> Endpoint {
        Endpoint { address: format!("replica-{}", self.replica), fingerprint: String::new() }
    }

    fn dial(&self, to: &Endpoint) -> LinkId {
        let Some(world) = self.world() else { return NO_LINK };
        // An address without a number yields 0. No replica has that number, so the connection is refused below.
        let peer = to.address.trim_start_matches("replica-").parse().unwrap_or_default();
        let now = world.now();
        let mut links = world.links.borrow_mut();
        links.latest_id += 1;
        let link = links.latest_id;
        let own_end = (link, self.replica);
        links.ends.insert(own_end, End { peer, busy_until: now });
        let Some(peer_process) = world.process(peer) else {
            close_at(&world, own_end, now + world.latency(), "it refuses connections");
            return link;
        };
        let passable_at = passable_from(&world, [self.replica, peer]);
        let answers_at = peer_process.troubles.paused_until.get().max(passable_at);
        if answers_at > now + HANDSHAKE_MAX {
            close_at(&world, own_end, now + HANDSHAKE_MAX, "it is silent");
            return link;
        }
        links.ends.insert((link, peer), End { peer: self.replica, busy_until: now });
        drop(links);
        for replica in [peer, self.replica] {
            carry(&world, (link, replica), answers_at, LinkEvent::Opened);
        }
        link
    }

    fn send(&self, link: LinkId, packet: Bytes) {
        if let Some(world) = self.world() {
            self.send_to_peer(&world, link, LinkEvent::Packet(packet));
        }
    }

    fn close(&self, link: LinkId) {
        const REASON: &str = "its connection was closed";
        let Some(world) = self.world() else { return };
        let was_open = self.send_to_peer(&world, link, LinkEvent::Closed(REASON.to_owned()));
        if was_open {
            close_at(&world, (link, self.replica), world.now(), REASON);
        }
    }
}
