//! The outgoing connections of a replica to the other replicas of its group.
//!
//! There is one connection for each member; the answers arrive on the other replicas' own connections (see [`super::connection`]).
//! All connections run on the shard's arbiter, so that an outgoing message stays on one thread.
//!
//! Invariants:
//!
//! - Sending never blocks. Messages above the limit are dropped, as Raft allows.
//! - The end of an established connection is reported at once.
//! - Pauses limit the rate of connection attempts.

use std::{sync::Arc, time::Duration};

use actinic_actors_base::{sorted::SortedMap, spawn};
use actinic_gcs::replica::{Addresses, PeerMessage, ReplicaId};
use actix::Recipient;
use actix_rt::task::JoinHandle;
use tokio::{
    io::AsyncReadExt,
    time::{sleep, Instant},
};

use super::addresses::ReplicaAddresses;
use crate::{
    gcs::{client::messages::PeerGone, PeerLinks},
    net::{
        frame::Purpose,
        frame_writer::{FrameWriter, WriteError},
        handshake,
        stream::Stream,
        Membership, NetError,
    },
};

/// Limit of the unsent bytes for one replica.
const PEER_BYTES_MAX: usize = 16 << 20;
/// Time limit for a connection attempt with its handshake.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A connection is opened again if the other end reads nothing for this time.
const STALL_MAX: Duration = Duration::from_secs(5);
/// Interval of the keepalives on an idle connection.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);
/// The first pause between attempts.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_millis(500);

pub(crate) struct TcpLinks {
    shard: usize,
    me: ReplicaId,
    membership: Membership,
    gone: Recipient<PeerGone>,
    /// The address of this replica, once the list of members contains it.
    address: Option<String>,
    replica_addresses: Arc<ReplicaAddresses>,
    links: SortedMap<ReplicaId, PeerLink>,
}

/// A connection, or the attempts to open one.
struct PeerLink {
    address: String,
    outgoing: Arc<FrameWriter>,
    task: JoinHandle<()>,
}

impl Drop for PeerLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl TcpLinks {
    /// `gone` is the shard actor of this replica, which is notified when a connection ends.
    #[must_use]
    pub(crate) fn new(
        shard: usize,
        me: ReplicaId,
        membership: Membership,
        gone: Recipient<PeerGone>,
        replica_addresses: Arc<ReplicaAddresses>,
    ) -> Self {
        Self { shard, me, membership, gone, address: None, replica_addresses, links: SortedMap::new() }
    }

    fn start_link(&self, to: ReplicaId, address: &str) -> PeerLink {
        let outgoing = Arc::new(FrameWriter::new(PEER_BYTES_MAX));
        // Each link has its own seed, so that the random pauses of the links differ.
        let seed = self.me.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ to.0 ^ ((self.shard as u64) << 32);
        let connector = PeerConnector {
            to,
            address: address.to_owned(),
            membership: self.membership.clone(),
            purpose: Purpose::Peer { shard: self.shard, from: self.me, to, address: self.address.clone() },
            outgoing: outgoing.clone(),
            gone: self.gone.clone(),
            seed,
        };
        PeerLink { address: address.to_owned(), outgoing, task: spawn::local(connector.keep_connected()) }
    }
}

impl PeerLinks for TcpLinks {
    fn send(&mut self, to: ReplicaId, message: PeerMessage) {
        if !self.links.contains_key(&to) {
            // A replica that has just joined has no addresses of members yet. It uses the addresses of the replicas that have
            // connected to it.
            let Some(address) = self.replica_addresses.caller(self.shard, to) else { return };
            let link = self.start_link(to, &address);
            self.links.insert(to, link);
        }
        let Some(link) = self.links.get(&to) else { return };
        match link.outgoing.push_bytes(&message.encode()) {
            Ok(()) => {}
            Err(WriteError::Full) => {
                tracing::trace!(%to, "dropped a message to a replica that does not read")
            }
            Err(error) => tracing::error!(%to, ?error, "cannot send a message to a replica"),
        }
    }

    /// Must be called on the shard's arbiter.
    fn set_members(&mut self, members: &Addresses) {
        self.replica_addresses.set_members(self.shard, members);
        self.address = members.get(&self.me).filter(|address| !address.is_empty()).cloned();
        self.links.retain(|id, link| members.get(id) == Some(&link.address));
        for (id, address) in members {
            if *id != self.me && !address.is_empty() && !self.links.contains_key(id) {
                let link = self.start_link(*id, address);
                self.links.insert(*id, link);
            }
        }
    }
}

/// The task that keeps one connection open.
struct PeerConnector {
    to: ReplicaId,
    address: String,
    membership: Membership,
    purpose: Purpose,
    outgoing: Arc<FrameWriter>,
    gone: Recipient<PeerGone>,
    seed: u64,
}

impl PeerConnector {
    async fn keep_connected(mut self) {
        let mut pause = PAUSE_MIN;
        let mut last_logged = String::new();
        loop {
            match handshake::call(&self.address, &self.membership, self.purpose.clone(), CONNECT_MAX).await {
                Ok((stream, _)) => {
                    last_logged.clear();
                    let since = Instant::now();
                    self.write_until_closed(stream).await;
                    self.gone.do_send(PeerGone(self.to));
                    // The pause is not reset for a replica that accepts connections and closes them at once.
                    if since.elapsed() > PAUSE_MAX {
                        pause = PAUSE_MIN;
                    }
                }
                Err(error) => Self::log_if_new(&error, &mut last_logged),
            }
            // The unsent messages are dropped, since Raft sends newer ones.
            self.outgoing.clear();
            sleep(self.jittered(pause)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Writes until the connection ends. The other side sends nothing; reading only detects the end of the connection.
    async fn write_until_closed(&self, stream: Stream) {
        let (mut reader, mut writer) = stream.split();
        let mut discarded = [0; 64];
        let ended = async {
            loop {
                match reader.read(&mut discarded).await {
                    Ok(0) => return std::io::ErrorKind::ConnectionAborted.into(),
                    Ok(_) => {}
                    Err(error) => return error,
                }
            }
        };
        let error: std::io::Error = tokio::select! {
            error = ended => error,
            error = self.outgoing.write_to(&mut writer, Some(KEEPALIVE_EVERY), STALL_MAX) => error,
        };
        tracing::info!(to = %self.to, address = self.address, %error, "the connection to a replica has ended");
    }

    /// Logs an error, unless it is the same as the previous one.
    fn log_if_new(error: &NetError, last_logged: &mut String) {
        let text = error.to_string();
        if *last_logged == text {
            return;
        }
        match error {
            // This is expected: the node of a new member may still be starting its replica.
            NetError::Refused { refusal: crate::net::frame::Refusal::Shard(_), .. } => {
                tracing::debug!(%error, "a replica of the control store has not started yet");
            }
            NetError::Refused { .. }
            | NetError::Garbled { .. }
            | NetError::Tls { .. }
            | NetError::Unencrypted { .. } => {
                tracing::error!(%error, "cannot connect to a replica of the control store");
            }
            _ => tracing::debug!(%error, "cannot reach a replica of the control store"),
        }
        *last_logged = text;
    }

    /// A random time between half and all of the pause.
    fn jittered(&mut self, pause: Duration) -> Duration {
        // One step of a linear congruential generator.
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // The upper 24 bits give a uniform `f64` in [0, 1).
        let fraction = (self.seed >> 40) as f64 / (1_u64 << 24) as f64;
        let half = pause / 2;
        half + half.mul_f64(fraction)
    }
}
