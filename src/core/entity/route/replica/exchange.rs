//! `Exchange`: carries requests and outcomes between the replicas of a service. Requests for the replica's own host take the same path,
//! but without a socket.
//!
//! Invariants:
//! - Each request gets one outcome, on the thread of the exchange. The outcome is `Lost` if the request's link closes first.
//! - The requests of one link reach the host in their order.

use std::{
    sync::{
        atomic::{AtomicBool, AtomicUsize, Ordering},
        Arc, Weak,
    },
    time::Duration,
};

use actinic_actors::{
    entities::{
        component::{Bell, Component, Next},
        core::directory::{Directory, Member},
        links::{Endpoint, LinkEvent, LinkId, Network, OnLinkEvent, PACKET_BYTES_MAX},
    },
    error::{TaskError, TaskErrorKind},
    protocol::{
        waits::{Awaited, WaitPoint, WaitVertex},
        CancelMode,
    },
    runtime::{cancel, engine::Engine, wait_chain::local_chains},
    sorted::{SortedMap, SortedSet},
};
use actinic_gcs::{ActorId, JobId};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Replica;
use crate::{
    entity::{
        pace,
        record::wire::{from_stored, Delivery, Outcome},
        route::{
            client::Client,
            member::{Request, RequestId},
        },
        warning::warn,
    },
    error::Result,
};

const LOOPBACK: LinkId = 0;
/// The time between two attempts to reach a replica.
const REDIAL: Duration = Duration::from_millis(200);
/// How long the link to a former member stays open for its last answers.
const LINGER: Duration = Duration::from_millis(400);

/// The partition of a request, and its number within that partition.
type RequestKey = (u16, u64);

#[derive(Serialize, Deserialize)]
pub(crate) enum Packet {
    Call(Box<Request>),
    Cancel(u16, RequestId, CancelMode),
    Withdraw(u16, RequestId),
    /// An outcome, with the partition and the number of its request.
    Outcome((u16, u64), Outcome),
    /// A new replica asks for a link to this address.
    CallBack(ActorId, Endpoint),
    /// For the search for deadlocks: a numbered question, and its answer.
    AskWaits(u64, Awaited),
    Waits(u64, Vec<(WaitPoint, WaitVertex)>),
}

enum Event {
    OfLink(LinkId, LinkEvent),
    /// A request was not sent.
    Unsent(RequestKey, Outcome),
}

#[derive(Default)]
struct Inbox {
    events: Mutex<Vec<Event>>,
    bell: Arc<Bell>,
}

impl Inbox {
    fn push(&self, event: Event) {
        self.events.lock().push(event);
        self.bell.ring();
    }
}

/// The link to one host.
struct Dialed {
    link: LinkId,
    address: String,
    /// The earliest time for another link. `None` until this link has closed.
    redial_at: Option<Duration>,
    /// The last time that the directory has listed the host, or that the link was requested.
    needed_at: Duration,
}

#[derive(Default)]
struct Links {
    dialed: SortedMap<ActorId, Dialed>,
    /// For each dialed link that is open: its requests without an outcome.
    sent: SortedMap<LinkId, SortedSet<RequestKey>>,
}

pub(crate) struct Exchange {
    network: Box<dyn Network>,
    inbox: Arc<Inbox>,
    links: Mutex<Links>,
    /// The number of open links from other replicas.
    callers: AtomicUsize,
    /// Whether another replica has ever opened a link to this one.
    was_called: AtomicBool,
}

fn encode(packet: &Packet) -> Result<Bytes, TaskError> {
    const WHY: &str = "between replicas, it cannot contain object references, or handles other than those to entities";
    let bytes =
        rmp_serde::to_vec_named(packet).map_err(|_| TaskErrorKind::codec("a call or its answer", WHY.to_owned()))?;
    if bytes.len() > PACKET_BYTES_MAX {
        let what = format!("a call between replicas, or its answer, has {} bytes", bytes.len());
        return Err(TaskErrorKind::LimitExceeded { what, limit: PACKET_BYTES_MAX }.into());
    }
    Ok(bytes.into())
}

impl Exchange {
    pub(super) fn new(listen: impl FnOnce(OnLinkEvent) -> Result<Box<dyn Network>>) -> Result<Self> {
        let inbox = Arc::<Inbox>::default();
        let shared_inbox = inbox.clone();
        let on_event = move |link, event| shared_inbox.push(Event::OfLink(link, event));
        let network = listen(Arc::new(on_event))?;
        let links = Links { sent: [(LOOPBACK, SortedSet::new())].into(), ..Links::default() };
        Ok(Self {
            network,
            inbox,
            links: Mutex::new(links),
            callers: AtomicUsize::new(0),
            was_called: AtomicBool::new(false),
        })
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        self.network.endpoint()
    }

    /// The link from the replica `own` to a host. Dials the host if necessary, and returns `None` until the link is open.
    pub(crate) fn link_to(&self, own: JobId, host: &Member) -> Option<LinkId> {
        if host.job == own {
            return Some(LOOPBACK);
        }
        let endpoint = host.endpoint.as_ref()?;
        self.reach(host.actor, endpoint)
    }

    fn reach(&self, host: ActorId, to: &Endpoint) -> Option<LinkId> {
        let Links { dialed, sent } = &mut *self.links.lock();
        let now = pace::lease_time();
        if let Some(known) = dialed.get_mut(&host)
            && known.redial_at.is_none_or(|at| now < at)
        {
            known.needed_at = now;
            let is_open = sent.contains_key(&known.link);
            if !is_open {
                return None;
            }
            return Some(known.link);
        }
        let link = self.network.dial(to);
        dialed.insert(host, Dialed { link, address: to.address.clone(), redial_at: None, needed_at: now });
        None
    }

    /// Asks the members to open a link to the new host `own`.
    pub(super) fn ask_for_calls(&self, own: &Member, directory: &Directory) {
        for member in &directory.members {
            if member.job != own.job
                && let Some(link) = self.link_to(own.job, member)
            {
                self.send(link, &Packet::CallBack(own.actor, self.endpoint()));
            }
        }
    }

    pub(super) fn was_called(&self) -> bool {
        self.was_called.load(Ordering::Acquire)
    }

    /// Closes the links to former members.
    pub(super) fn on_directory(&self, directory: &Directory) {
        let now = pace::lease_time();
        let is_needed = |dialed: &Dialed| now - dialed.needed_at < LINGER;
        let mut links = self.links.lock();
        for (host, dialed) in &mut links.dialed {
            if directory.member(*host).is_some() {
                dialed.needed_at = now;
            }
            if !is_needed(dialed) {
                self.network.close(dialed.link);
            }
        }
        links.dialed.retain(|_, dialed| is_needed(dialed));
    }

    pub(super) fn has_callers(&self) -> bool {
        self.callers.load(Ordering::Acquire) > 0
    }

    /// Closes the links to all hosts.
    pub(super) fn hang_up(&self) {
        let mut links = self.links.lock();
        let removed = std::mem::take(&mut links.dialed);
        for dialed in removed.values() {
            self.network.close(dialed.link);
        }
    }

    pub(super) fn close(&self) {
        self.hang_up();
        self.inbox.bell.ring();
    }

    fn transmit(&self, link: LinkId, packet: Bytes) {
        match link {
            LOOPBACK => self.inbox.push(Event::OfLink(link, LinkEvent::Packet(packet))),
            _ => self.network.send(link, packet),
        }
    }

    pub(crate) fn call(&self, link: LinkId, request: Request) {
        let (_, number) = request.id;
        let key = (request.message.to.partition(), number);
        let packet = match encode(&Packet::Call(Box::new(request))) {
            Ok(packet) => packet,
            Err(error) => {
                self.inbox.push(Event::Unsent(key, Outcome::Failed(error)));
                return;
            }
        };
        let is_open = self.add_unanswered(link, key);
        if is_open {
            self.transmit(link, packet);
        } else {
            self.inbox.push(Event::Unsent(key, Outcome::Rejected));
        }
    }

    /// Adds a request to the unanswered requests of its link. Returns `false` if the link is not open.
    fn add_unanswered(&self, link: LinkId, key: RequestKey) -> bool {
        let mut links = self.links.lock();
        let Some(sent) = links.sent.get_mut(&link) else { return false };
        sent.insert(key);
        true
    }

    /// Sends a packet. If an outcome cannot be encoded, the error of the encoding is sent instead.
    pub(crate) fn send(&self, link: LinkId, packet: &Packet) {
        let encoded = encode(packet).or_else(|error| match packet {
            Packet::Outcome(key, Outcome::Done(_)) => encode(&Packet::Outcome(*key, Outcome::Done(Err(error)))),
            Packet::Outcome(key, _) => encode(&Packet::Outcome(*key, Outcome::Failed(error))),
            _ => Err(error),
        });
        if let Ok(packet) = encoded {
            self.transmit(link, packet);
        }
    }
}

pub(super) fn start(engine: &Arc<Engine>, replica: &Arc<Replica>, client: &Arc<Client>) -> Result<(), TaskError> {
    let dispatch = Dispatch { replica: replica.clone(), client: client.clone(), received: SortedMap::new() };
    pace::start(engine, "exchange", &replica.exchange.inbox.bell, dispatch)
}

/// Passes the events of the links to the client and the host.
struct Dispatch {
    replica: Arc<Replica>,
    client: Arc<Client>,
    /// The requests of each link from another replica. The lists may still include requests that have ended.
    received: SortedMap<LinkId, Vec<Weak<Delivery>>>,
}

impl Dispatch {
    fn on_opened(&mut self, link: LinkId) {
        let mut links = self.replica.exchange.links.lock();
        let is_dialed = links.dialed.values().any(|dialed| dialed.link == link);
        if is_dialed {
            links.sent.insert(link, SortedSet::new());
        } else {
            self.received.insert(link, Vec::new());
            self.replica.exchange.was_called.store(true, Ordering::Release);
        }
    }

    fn on_packet(&mut self, engine: &Engine, link: LinkId, packet: Packet) {
        let member = self.replica.member();
        match packet {
            Packet::Call(request) => {
                let replica = self.replica.clone();
                let (_, number) = request.id;
                let key = (request.message.to.partition(), number);
                let reply = move |outcome| replica.exchange.send(link, &Packet::Outcome(key, outcome));
                let Some(member) = member else {
                    reply(Outcome::Rejected);
                    return;
                };
                let delivery = member.receive(*request, None, reply);
                if let Some(received) = self.received.get_mut(&link) {
                    // Before the list would grow, remove the requests that have ended. Then reserve room, so that such removals stay rare.
                    if received.len() == received.capacity() {
                        received.retain(|delivery| delivery.strong_count() > 0);
                        received.reserve(received.len());
                    }
                    received.push(delivery);
                }
            }
            Packet::CallBack(host, endpoint) => {
                self.replica.exchange.reach(host, &endpoint);
            }
            Packet::AskWaits(number, start) => {
                let replica = self.replica.clone();
                // Run this on a worker thread, since the search can drop the last reference to a call, and that drop runs user code.
                engine.call_back("the search for deadlocks", move |engine| {
                    let waits = local_chains(engine, start, None).into_iter().collect();
                    replica.exchange.send(link, &Packet::Waits(number, waits));
                });
            }
            Packet::Waits(number, waits) => self.replica.questions.on_answer(number, waits),
            Packet::Cancel(partition, id, mode) => {
                if let Some(member) = &member {
                    member.cancel(partition, id, mode);
                }
            }
            Packet::Withdraw(partition, id) => {
                if let Some(member) = member
                    && let Some(call) = member.recall(partition, id)
                {
                    cancel::on_caller_left(&call);
                }
            }
            Packet::Outcome((partition, number), outcome) => {
                let is_awaited = match self.replica.exchange.links.lock().sent.get_mut(&link) {
                    Some(sent) => sent.remove(&(partition, number)),
                    None => false,
                };
                if is_awaited {
                    self.client.on_outcome(partition, number, Ok(outcome));
                }
            }
        }
    }

    fn on_closed(&mut self, link: LinkId, reason: &str) {
        let mut links = self.replica.exchange.links.lock();
        let lost = links.sent.remove(&link).unwrap_or_default();
        let mut address = None;
        if let Some(dialed) = links.dialed.values_mut().find(|dialed| dialed.link == link) {
            dialed.redial_at = Some(pace::lease_time() + REDIAL);
            address = Some(dialed.address.clone());
        }
        drop(links);
        if let Some(address) = &address {
            warn(|| format!("the replica at {address} cannot be reached: {reason}"));
        }
        for (partition, number) in lost {
            self.client.on_outcome(partition, number, Ok(Outcome::Lost));
        }
        let abandoned = self.received.remove(&link).unwrap_or_default();
        // Cancel the latest call first. Otherwise a call could start because the calls before it were cancelled.
        for call in abandoned.iter().rev().filter_map(Delivery::call_of) {
            cancel::on_caller_left(&call);
        }
    }
}

impl Component for Dispatch {
    fn step(&mut self, engine: &Arc<Engine>) -> Next {
        if self.replica.stage() == super::Stage::Closed || engine.is_down() {
            return Next::End;
        }
        let events = std::mem::take(&mut *self.replica.exchange.inbox.events.lock());
        if events.is_empty() {
            return Next::RING;
        }
        for event in events {
            match event {
                Event::OfLink(link, LinkEvent::Opened) => self.on_opened(link),
                Event::OfLink(link, LinkEvent::Packet(bytes)) => match from_stored(&bytes) {
                    Ok(packet) => self.on_packet(engine, link, packet),
                    Err(error) => {
                        warn(|| format!("a replica has sent a packet that this build cannot read: {error}"));
                        self.replica.exchange.network.close(link);
                    }
                },
                Event::OfLink(link, LinkEvent::Closed(reason)) => self.on_closed(link, &reason),
                Event::Unsent((partition, number), outcome) => self.client.on_outcome(partition, number, Ok(outcome)),
            }
        }
        self.replica.exchange.callers.store(self.received.len(), Ordering::Release);
        engine.rouse();
        Next::Now
    }
}
