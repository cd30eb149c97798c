//! The listener: accepts connections, and passes each to its shard or node.
//!
//! Invariants: a handshake has a time limit; the numbers of handshakes and of connections are limited; each refusal is sent to the
//! caller with its reason, and logged unless it is routine.

use std::{
    io,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use actinic_actors_base::{log_rate::LogRateLimit, sorted::SortedMap, spawn};
use actinic_gcs::replica::ReplicaId;
use actix::prelude::*;
use parking_lot::RwLock;
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};

use super::{
    addresses::ReplicaAddresses,
    admin,
    connection::{ConnectionSetup, NewestConnections, PeerKind, ServerConnection},
};
use crate::{
    gcs::GcsShard,
    net::{
        frame::{Handshake, NodeSessionRequest, Purpose},
        handshake::{self, FirstMessage},
        pending_handshakes::PendingHandshakes,
        rejection_log::RejectionLog,
        stream::Stream,
        Membership, NetLimits, Refusal,
    },
};

/// Pause after a failed `accept`.
const ACCEPT_AGAIN: Duration = Duration::from_millis(20);
/// Interval of the log lines about failed `accept` calls.
const ERROR_LINE_EVERY: Duration = Duration::from_secs(10);

/// A replica of this process.
#[derive(Clone)]
pub(crate) struct ShardRoute {
    pub(crate) replica: ReplicaId,
    pub(crate) shard: Addr<GcsShard>,
    pub(crate) arbiter: ArbiterHandle,
}

/// The replicas of a process, by shard.
pub(crate) type Routes = Arc<RwLock<SortedMap<usize, ShardRoute>>>;

/// A connection of another node.
pub enum InboundConnection {
    /// For messages between nodes.
    Node(Box<NodeSessionRequest>),
    /// For transfers of objects.
    Objects(actinic_gcs::NodeId),
    /// For a backup. The caller is a tool.
    Backup,
    /// For one request of a tool.
    Tool,
    /// For the rows of one shard in a backup.
    BackupShard(usize),
}

/// Receives the connections of other nodes.
#[derive(Clone)]
pub struct ConnectionSink(Arc<dyn Fn(InboundConnection, Stream) + Send + Sync>);

impl ConnectionSink {
    /// `take` runs on the listener's thread and must not block. The connection is already detached from that thread.
    pub fn new(take: impl Fn(InboundConnection, Stream) + Send + Sync + 'static) -> Self {
        Self(Arc::new(take))
    }
}

/// The data for the decision whether to accept a connection.
pub(crate) struct Admission {
    pub(crate) membership: Membership,
    pub(crate) routes: Routes,
    pub(crate) limits: NetLimits,
    pub(crate) places: Arc<Semaphore>,
    pub(crate) refused: Arc<RejectionLog>,
    pub(crate) newest: Arc<NewestConnections>,
    pub(crate) replica_addresses: Arc<ReplicaAddresses>,
    pub(crate) connection_sink: Option<ConnectionSink>,
}

/// The actor of the listener.
pub(crate) struct Listener {
    socket: Option<TcpListener>,
    admission: Rc<Admission>,
}

impl Listener {
    /// A listener on a bound socket.
    pub(crate) fn new(socket: TcpListener, admission: Admission) -> Self {
        Self { socket: Some(socket), admission: Rc::new(admission) }
    }
}

impl Actor for Listener {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if let Some(socket) = self.socket.take() {
            ctx.spawn(accept_all(socket, self.admission.clone()).into_actor(self));
        }
    }
}

async fn accept_all(socket: TcpListener, admission: Rc<Admission>) {
    let mut pending_handshakes = PendingHandshakes::new();
    let error_log_limit = LogRateLimit::new(1, ERROR_LINE_EVERY);
    loop {
        match socket.accept().await {
            Ok((stream, caller)) => {
                let answering = admission.clone().answer(stream, caller);
                if let Some(oldest) = pending_handshakes.admit(caller, answering) {
                    admission.note(oldest, "too many pending handshakes, and this one was the oldest");
                }
            }
            Err(error) => {
                if error_log_limit.on_event(Instant::now()).is_some() {
                    tracing::error!(%error, "the control store cannot accept a connection");
                }
                sleep(ACCEPT_AGAIN).await;
            }
        }
    }
}

/// The destination of an accepted connection.
enum Destination {
    Shard(usize, PeerKind, ShardRoute),
    Admin,
    Inbound(ConnectionSink, InboundConnection),
    Identity(String),
}

impl Admission {
    fn note(&self, address: SocketAddr, why: &str) {
        self.refused.note(address, why);
    }

    async fn answer(self: Rc<Self>, socket: TcpStream, address: SocketAddr) {
        let receiving = timeout(self.limits.handshake_max, handshake::receive(socket, &self.membership));
        let (mut caller, received) = match receiving.await {
            Err(_) => {
                self.note(address, "its handshake was not complete in time");
                return;
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => {
                self.note(address, &format!("TLS with it failed: {error}"));
                return;
            }
            Ok(Err(error)) => {
                tracing::debug!(%address, %error, "connection closed during the handshake");
                return;
            }
            Ok(Ok(received)) => received,
        };
        let refusal = match received {
            FirstMessage::Foreign => {
                self.note(address, "it does not speak the control store's protocol");
                return;
            }
            FirstMessage::Encrypted => {
                self.note(address, "it uses TLS, and this cluster is not encrypted");
                return;
            }
            FirstMessage::TlsFailed(error) => {
                self.note(address, &format!("TLS with it failed: {error}"));
                let _ = caller.linger().await;
                return;
            }
            FirstMessage::Refuse(refusal) => refusal,
            FirstMessage::Hello(hello) => match self.destination(&hello, caller.is_previous) {
                Ok((destination, place)) => {
                    caller.stream.take_place(place);
                    match timeout(self.limits.handshake_max, self.let_in(caller, destination)).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => {
                            tracing::debug!(%address, %error, "connection closed during the handshake")
                        }
                        Err(_) => self.note(address, "it did not read the reply to its handshake in time"),
                    }
                    return;
                }
                Err(refusal) => refusal,
            },
        };
        // Two refusals are routine. A caller that names no cluster only asks for this cluster's id. And a member may call a replica that
        // is still starting or moving.
        let is_routine = matches!(refusal, Refusal::Cluster { asked: 0, .. } | Refusal::Shard(_));
        if !is_routine {
            self.note(address, &refusal.to_string());
        }
        let _ = timeout(self.limits.handshake_max, caller.refuse(refusal)).await;
    }

    fn connection_sink(&self) -> Result<ConnectionSink, Refusal> {
        self.connection_sink.clone().ok_or(Refusal::NoNode)
    }

    fn inbound(&self, connection: InboundConnection) -> Result<Destination, Refusal> {
        let connection_sink = self.connection_sink()?;
        Ok(Destination::Inbound(connection_sink, connection))
    }

    fn destination(
        &self,
        hello: &Handshake,
        is_previous: bool,
    ) -> Result<(Destination, OwnedSemaphorePermit), Refusal> {
        self.membership.admit(hello)?;
        let route = |shard: usize| self.routes.read().get(&shard).cloned().ok_or(Refusal::Shard(shard));
        let proved_membership = match self.membership.previous.as_deref() {
            Some(previous) if is_previous => previous,
            _ => &self.membership,
        };
        let destination = match &hello.purpose {
            Purpose::Admin => Destination::Admin,
            // Workers and the replicas of a service have their own listeners.
            Purpose::Process { .. } | Purpose::Entities | Purpose::Ring(_) => return Err(Refusal::OtherProcess),
            Purpose::Identity => match proved_membership.tls.identity() {
                Some(identity) => Destination::Identity(identity.to_pem().to_owned()),
                None => return Err(Refusal::NoIdentity),
            },
            Purpose::Node(request) => self.inbound(InboundConnection::Node(request.clone()))?,
            Purpose::Objects(node) => self.inbound(InboundConnection::Objects(*node))?,
            Purpose::Backup => self.inbound(InboundConnection::Backup)?,
            Purpose::BackupShard(shard) => self.inbound(InboundConnection::BackupShard(*shard))?,
            Purpose::Tool => self.inbound(InboundConnection::Tool)?,
            Purpose::Client { shard, client } => {
                let route = route(*shard)?;
                Destination::Shard(*shard, PeerKind::Client(*client), route)
            }
            Purpose::Peer { shard, from, to, address } => {
                let shard = *shard;
                let from = *from;
                let to = *to;
                let route = route(shard)?;
                if route.replica != to {
                    return Err(Refusal::Replica { shard, asked: to, here: route.replica });
                }
                if let Some(address) = address {
                    self.replica_addresses.note_caller(shard, from, address.clone());
                }
                Destination::Shard(shard, PeerKind::Replica(from), route)
            }
        };
        let max = self.limits.connections_max;
        let place = self.places.clone().try_acquire_owned().map_err(|_| Refusal::Full { max })?;
        Ok((destination, place))
    }

    async fn let_in(&self, caller: handshake::Caller, destination: Destination) -> io::Result<()> {
        let addresses = match &destination {
            Destination::Shard(shard, PeerKind::Client(_), _) => self.replica_addresses.addresses(*shard),
            _ => Vec::new(),
        };
        let mut stream = caller.accept(addresses).await?;
        let (shard, peer, route) = match destination {
            Destination::Shard(shard, peer, route) => (shard, peer, route),
            Destination::Admin => {
                spawn::local(admin::serve(
                    stream,
                    self.routes.read().clone(),
                    self.replica_addresses.clone(),
                    self.limits,
                ));
                return Ok(());
            }
            Destination::Identity(pem) => {
                let frame = handshake::short_frame(&pem)?;
                stream.write_all(&frame).await?;
                return stream.shutdown().await;
            }
            Destination::Inbound(ConnectionSink(take), inbound) => {
                let stream = stream.leave()?;
                take(inbound, stream);
                return Ok(());
            }
        };
        let stream = stream.leave()?;
        let limits = self.limits;
        let newest = self.newest.clone();
        route.arbiter.spawn_fn(move || match stream.arrive() {
            Ok(stream) => {
                let setup = ConnectionSetup { shard, peer, to: route.shard, limits, newest };
                ServerConnection::new(setup, stream).start();
            }
            Err(error) => tracing::error!(%error, "cannot pass a connection to its shard"),
        });
        Ok(())
    }
}
