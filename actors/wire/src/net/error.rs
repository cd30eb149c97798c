//! Errors of connections and servers. Each error names the address and, where one is known, the remedy.

use std::{io, net::SocketAddr, time::Duration};

use thiserror::Error;

use super::{
    frame::{FrameError, Refusal},
    tls::HandshakeError,
};

/// Why a connection failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NetError {
    /// The other side refused the connection.
    #[error("{address} refused the connection: {refusal}")]
    Refused {
        /// The called address.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// The other side has not proved that it has the token.
    #[error(
        "the process at {address} has not proved that it has the cluster's token: another program, or a node of another \
         cluster, listens there; check the address, and the owner of that port"
    )]
    Unproven {
        /// The called address.
        address: String,
    },
    /// The other side has sent invalid data.
    #[error("invalid protocol data from {address}: is another service listening there?")]
    Garbled {
        /// The called address.
        address: String,
        /// What is invalid.
        source: FrameError,
    },
    /// The address is beyond loopback, and there is no certificate for an encrypted connection.
    #[error(
        "{address} is beyond loopback, where nothing is sent unencrypted, and the token names no certificate; give the whole \
         join token, as `actinic token` prints it on a node of the cluster, or certificates: --tls-ca, --tls-cert, --tls-key"
    )]
    Unencrypted {
        /// The called address.
        address: String,
    },
    /// TLS failed, or the certificate is not the expected one.
    #[error("no secure connection to {address}: {source}")]
    Tls {
        /// The called address.
        address: String,
        /// The reason, and what to do.
        source: HandshakeError,
    },
    /// The connection failed, or could not be opened.
    #[error("the connection to {address} failed")]
    Io {
        /// The called address.
        address: String,
        /// The system's error.
        source: io::Error,
    },
    /// Nothing has arrived for too long.
    #[error("{address} sent nothing for {waited:?}")]
    Silent {
        /// The called address.
        address: String,
        /// The waiting time.
        waited: Duration,
    },
    /// The shard has no leader, or none of its replicas can be reached.
    #[error("no leader of shard {shard} was found for {waited:?}; last error: {last}")]
    NoLeader {
        /// The shard.
        shard: usize,
        /// The time spent searching.
        waited: Duration,
        /// The latest error.
        last: String,
    },
    /// The cluster has no shards, or the shard has no addresses.
    #[error("no address of shard {shard} is known")]
    NoAddress {
        /// The shard.
        shard: usize,
    },
    /// The client's thread could not be started, or has ended.
    #[error("the client's thread is not running")]
    Thread(#[source] Option<io::Error>),
}

impl NetError {
    /// Whether another token or certificate might be accepted.
    pub fn is_about_credentials(&self) -> bool {
        matches!(
            self,
            Self::Tls { .. }
                | Self::Unproven { .. }
                | Self::Refused { refusal: Refusal::Token | Refusal::Plaintext, .. }
        )
    }

    /// An error of the connection to `address`.
    pub fn of(address: &str, source: io::Error) -> Self {
        let address = address.to_owned();
        match HandshakeError::of(&source) {
            Some(source) => Self::Tls { address, source },
            None => Self::Io { address, source },
        }
    }

    /// An error at the start of TLS.
    pub(crate) fn at_begin(address: &str, source: io::Error) -> Self {
        match HandshakeError::at_begin(&source) {
            Some(source) => Self::Tls { address: address.to_owned(), source },
            None => Self::of(address, source),
        }
    }

    /// Whether another attempt would fail in the same way.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } => matches!(
                refusal,
                Refusal::Version { .. }
                    | Refusal::Token
                    | Refusal::Cluster { .. }
                    | Refusal::Shard(_)
                    | Refusal::Plaintext
                    | Refusal::NoIdentity
            ),
            Self::Tls { source, .. } => source.is_final(),
            Self::Unencrypted { .. } => true,
            _ => false,
        }
    }
}

/// Why a process cannot serve its shards.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServerError {
    /// Other machines could connect without a token.
    #[error(
        "{0} can be reached from other machines, so a cluster token is needed; give a token, or certificates of your own \
         (--tls-ca, --tls-cert, --tls-key), or listen on a loopback address"
    )]
    OpenToAll(SocketAddr),
    /// Other machines could read the messages.
    #[error(
        "{0} can be reached from other machines, and the cluster is not encrypted; start its head with --tls, or let that \
         listen beyond loopback, too, and join with the token that it prints then"
    )]
    Unencrypted(SocketAddr),
    /// The listener needs a certificate for TLS and has none.
    #[error(
        "there is no certificate to present to callers at {0}; a process that serves needs the cluster's, or its own"
    )]
    NoCertificate(SocketAddr),
    /// The listener cannot be opened.
    #[error("cannot listen on {address}; is it in use, or not of this machine?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The same shard was given twice.
    #[error("shard {0} was given twice; a process serves one replica of each shard")]
    Twice(usize),
    /// A replica has no valid id.
    #[error("the replica of shard {0} has id zero; ids begin at one")]
    Nameless(usize),
    /// The store of a replica cannot be opened.
    #[error("the store of shard {shard} cannot be opened")]
    Store {
        /// The shard.
        shard: usize,
        /// The reason.
        source: actinic_gcs::store::StoreError,
    },
    /// A replica did not start in time.
    #[error("the replica of shard {shard} did not open within {waited:?}; the log says why")]
    Unopened {
        /// The shard.
        shard: usize,
        /// The time limit.
        waited: Duration,
    },
    /// A thread could not be started.
    #[error("the server's threads could not be started")]
    Thread(#[source] Option<io::Error>),
}
