//! `TcpNetwork`: the links between replicas as connections with TLS. A simulation has another [`Network`].

use std::{
    io,
    net::SocketAddr,
    sync::{
        atomic::{AtomicU64, Ordering},
        Arc,
    },
    time::Duration,
};

use actinic_actors_base::{reply, sorted::SortedMap, spawn};
use actinic_actors_wire::net::{
    frame::Purpose,
    frame_reader::FrameReader,
    frame_writer::FrameWriter,
    handshake::{self, FirstMessage},
    pending_handshakes::PendingHandshakes,
    stream::Stream,
    tls::{Identity, Tls},
    Membership, NetError, NetLimits, Refusal, Token,
};
use actix::prelude::*;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{Endpoint, LinkEvent, LinkId, Network, OnLinkEvent, PACKET_BYTES_MAX, SILENCE_MAX};

const KEEPALIVE: Duration = Duration::from_secs(1);
/// The pause after a failed `accept`, for example when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A link that has not closed. Dropping this value closes the link.
struct Open {
    outgoing: Arc<FrameWriter>,
    _close: oneshot::Sender<()>,
}

struct Shared {
    /// Includes the certificate of this replica.
    membership: Membership,
    open: Mutex<SortedMap<LinkId, Open>>,
    latest_id: AtomicU64,
    on_event: OnLinkEvent,
}

pub struct TcpNetwork {
    shared: Arc<Shared>,
    endpoint: Endpoint,
    arbiter: ArbiterHandle,
}

impl TcpNetwork {
    /// Accepts links until the arbiter stops. `service` tells services with the same secret apart.
    ///
    /// # Errors
    /// If no certificate can be made, or the socket cannot be used.
    pub fn start(
        arbiter: &ArbiterHandle,
        (listener, address): (std::net::TcpListener, String),
        (service, secret): (u128, Token),
        on_event: OnLinkEvent,
    ) -> io::Result<Self> {
        let identity = Identity::make().map_err(io::Error::other)?;
        let endpoint = Endpoint { address, fingerprint: identity.fingerprint().to_string() };
        let tls = Tls::of_identity(identity).map_err(io::Error::other)?;
        let membership = Membership { cluster: service, token: Some(secret), tls, previous: None };
        let shared = Arc::new(Shared { membership, open: Mutex::default(), latest_id: AtomicU64::new(0), on_event });
        listener.set_nonblocking(true)?;
        let for_listener = shared.clone();
        Listener::start_in_arbiter(arbiter, move |_| Listener { socket: Some(listener), shared: for_listener });
        Ok(Self { shared, endpoint, arbiter: arbiter.clone() })
    }

    /// Blocks for a handshake. Returns the refusal if the other replica answers, but refuses links from this replica.
    #[must_use]
    pub fn refusal_of(&self, other: &Endpoint) -> Option<Refusal> {
        let shared = self.shared.clone();
        let other = other.clone();
        let (answer, answered) = reply::channel();
        self.arbiter.spawn_fn(move || {
            spawn::local(async move {
                let error = shared.call(&other).await.err();
                let _ = answer.send(error);
            });
        });
        match answered.recv() {
            Ok(Some(NetError::Refused { refusal, .. })) => Some(refusal),
            _ => None,
        }
    }
}

impl Network for TcpNetwork {
    fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    fn dial(&self, to: &Endpoint) -> LinkId {
        let link = self.shared.register_link(Origin::Dialed(to.clone()));
        let id = link.id;
        Link::start_in_arbiter(&self.arbiter, move |_| link);
        id
    }

    fn send(&self, link: LinkId, packet: Bytes) {
        let outgoing = self.shared.open.lock().get(&link).map(|open| open.outgoing.clone());
        let Some(outgoing) = outgoing else { return };
        let pushed = outgoing.push_bytes(&packet);
        if pushed.is_err() {
            self.close(link);
        }
    }

    fn close(&self, link: LinkId) {
        self.shared.open.lock().remove(&link);
    }
}

impl Shared {
    fn register_link(self: &Arc<Self>, origin: Origin) -> Link {
        let id = self.latest_id.fetch_add(1, Ordering::Relaxed) + 1;
        let outgoing = Arc::new(FrameWriter::with_frames_up_to(usize::MAX, PACKET_BYTES_MAX));
        let (close, closed) = oneshot::channel();
        self.open.lock().insert(id, Open { outgoing: outgoing.clone(), _close: close });
        Link { id, shared: self.clone(), outgoing, start: Some((origin, closed)) }
    }

    async fn call(&self, to: &Endpoint) -> Result<Stream, NetError> {
        let failed = |error| NetError::of(&to.address, error);
        let fingerprint = to.fingerprint.parse().map_err(|error| failed(io::Error::other(error)))?;
        let tls = Tls::pinned(fingerprint).map_err(|error| failed(io::Error::other(error)))?;
        let membership = Membership { tls, ..self.membership.clone() };
        let time_limit = NetLimits::default().handshake_max;
        let (stream, ..) = handshake::call(&to.address, &membership, Purpose::Entities, time_limit).await?;
        Ok(stream)
    }

    async fn answer(self: Arc<Self>, socket: TcpStream) -> io::Result<()> {
        let (caller, message) = handshake::receive(socket, &self.membership).await?;
        let admitted = match message {
            FirstMessage::Hello(hello) if hello.purpose == Purpose::Entities => self.membership.admit(&hello),
            FirstMessage::Hello(_) => Err(Refusal::OtherProcess),
            FirstMessage::Refuse(refusal) => Err(refusal),
            FirstMessage::Foreign | FirstMessage::Encrypted | FirstMessage::TlsFailed(_) => {
                return caller.linger().await
            }
        };
        match admitted {
            Ok(()) => {
                let stream = caller.accept(Vec::new()).await?;
                self.register_link(Origin::Accepted(Box::new(stream))).start();
            }
            Err(refusal) => caller.refuse(refusal).await?,
        }
        Ok(())
    }
}

struct Listener {
    socket: Option<std::net::TcpListener>,
    shared: Arc<Shared>,
}

impl Actor for Listener {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some(Ok(listener)) = self.socket.take().map(TcpListener::from_std) else {
            ctx.stop();
            return;
        };
        let shared = self.shared.clone();
        let accept = async move {
            let mut pending = PendingHandshakes::<SocketAddr>::new();
            loop {
                let Ok((socket, caller)) = listener.accept().await else {
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                };
                let answer = timeout(NetLimits::default().handshake_max, shared.clone().answer(socket));
                pending.admit(caller, async {
                    let _ = answer.await;
                });
            }
        };
        ctx.spawn(accept.into_actor(self));
    }
}

enum Origin {
    Dialed(Endpoint),
    Accepted(Box<Stream>),
}

struct Link {
    id: LinkId,
    shared: Arc<Shared>,
    outgoing: Arc<FrameWriter>,
    start: Option<(Origin, oneshot::Receiver<()>)>,
}

/// Carries packets in both directions until the link closes. Returns why it has closed.
async fn carry(id: LinkId, shared: &Shared, origin: Origin, outgoing: &FrameWriter) -> String {
    let (reading, mut writing) = match origin {
        Origin::Accepted(stream) => stream.split(),
        Origin::Dialed(to) => match shared.call(&to).await {
            Ok(stream) => stream.split(),
            Err(error) => return actinic_actors_base::error::sentence(&error),
        },
    };
    (shared.on_event)(id, LinkEvent::Opened);
    let mut incoming = FrameReader::new(reading, PACKET_BYTES_MAX);
    let read = async {
        loop {
            let packets = match incoming.frames_within(SILENCE_MAX).await {
                Ok(Some(packets)) => packets,
                Ok(None) => return "its connection was closed".to_owned(),
                Err(error) => return error.to_string(),
            };
            // An empty frame is a keepalive.
            for packet in packets.into_iter().filter(|packet| !packet.is_empty()) {
                (shared.on_event)(id, LinkEvent::Packet(packet));
            }
        }
    };
    tokio::select! {
        reason = read => reason,
        error = outgoing.write_to(&mut writing, Some(KEEPALIVE), NetLimits::default().stall_max) => error.to_string(),
    }
}

impl Actor for Link {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        let Some((origin, closed)) = self.start.take() else {
            ctx.stop();
            return;
        };
        let id = self.id;
        let shared = self.shared.clone();
        let outgoing = self.outgoing.clone();
        let life = async move {
            let reason = tokio::select! {
                reason = carry(id, &shared, origin, &outgoing) => reason,
                _ = closed => "it has left the service".to_owned(),
            };
            shared.open.lock().remove(&id);
            (shared.on_event)(id, LinkEvent::Closed(reason));
        };
        ctx.spawn(life.into_actor(self).map(|(), _, ctx| ctx.stop()));
    }
}
