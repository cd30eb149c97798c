//! Encryption and authentication of connections.
//!
//! ```text
//! pinned   all nodes of a cluster present one certificate, which its head creates; a caller has its SHA-256 fingerprint from
//!          the join token, and accepts no other. The caller authenticates by the token's secret.
//! files    certificates of the operator's PKI: both sides present one that the operator's CA has signed (mutual TLS).
//! off      on loopback only.
//! ```
//!
//! Invariants:
//!
//! - TLS 1.3 is the only version.
//! - A caller that has a fingerprint never connects unencrypted.
//! - The key is never printed, and its file can be read by its user only.

mod by_fingerprint;
mod ed25519;
mod error;
mod identity;
mod join_token;
mod pinned_verifier;
#[cfg_attr(not(feature = "tls-ring"), path = "tls/installed_provider.rs")]
mod provider;

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    client::{Resumption, WebPkiServerVerifier},
    pki_types::{pem::PemObject, CertificateDer, PrivateKeyDer, ServerName},
    server::WebPkiClientVerifier,
    version::TLS13,
    ClientConfig, RootCertStore, ServerConfig,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

pub use self::error::plainly;
pub use self::{
    error::{HandshakeError, TlsError},
    identity::{Fingerprint, Identity},
    join_token::{JoinToken, TokenError},
    provider::provider,
};
use super::stream::{Socket, Stream};

/// Certificates of the operator's own PKI, as PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsFiles {
    /// The CA that has signed the certificates of all nodes.
    pub ca: PathBuf,
    /// This node's certificate, and the intermediate ones up to the CA.
    pub cert: PathBuf,
    /// This node's key.
    pub key: PathBuf,
}

/// How connections of a cluster are encrypted.
#[derive(Clone, Default)]
pub struct Tls(Option<Arc<Inside>>);

struct Inside {
    connector: TlsConnector,
    acceptor: Option<TlsAcceptor>,
    kind: Kind,
}

enum Kind {
    Pinned(Option<Identity>),
    Files,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(inside) = &self.0 else { return f.write_str("Tls(off)") };
        match inside.kind {
            Kind::Pinned(_) => f.write_str("Tls(pinned)"),
            Kind::Files => f.write_str("Tls(files)"),
        }
    }
}

impl Tls {
    /// No encryption, for loopback.
    #[must_use]
    pub fn off() -> Self {
        Self(None)
    }

    /// For a caller that accepts only this certificate.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn pinned(fingerprint: Fingerprint) -> Result<Self, TlsError> {
        Self::pin(fingerprint, None)
    }

    /// For a node that presents the cluster's certificate and accepts no other.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn of_identity(identity: Identity) -> Result<Self, TlsError> {
        Self::pin(identity.fingerprint(), Some(identity))
    }

    fn pin(fingerprint: Fingerprint, identity: Option<Identity>) -> Result<Self, TlsError> {
        let provider = provider()?;
        let builder = client_of(pinned_verifier::verifier(fingerprint, provider))?;
        let mut client = builder.with_no_client_auth();
        client.resumption = Resumption::disabled();
        client.alpn_protocols = vec![by_fingerprint::label(fingerprint)];
        let acceptor = match &identity {
            Some(identity) => Some(acceptor_with(&[identity])?),
            None => None,
        };
        let connector = TlsConnector::from(Arc::new(client));
        let inside = Inside { connector, acceptor, kind: Kind::Pinned(identity) };
        Ok(Self(Some(Arc::new(inside))))
    }

    /// The same configuration, except that a caller that does not name the current certificate gets the certificate of `previous`.
    pub(super) fn also_presenting(&self, previous: &Self) -> Result<Self, TlsError> {
        let Some(inside) = &self.0 else { return Ok(self.clone()) };
        let Some(current_identity) = self.identity() else { return Ok(self.clone()) };
        let Some(previous_identity) = previous.identity() else { return Ok(self.clone()) };
        let acceptor = acceptor_with(&[current_identity, previous_identity])?;
        let kind = Kind::Pinned(Some(current_identity.clone()));
        let connector = inside.connector.clone();
        let inside = Inside { connector, acceptor: Some(acceptor), kind };
        Ok(Self(Some(Arc::new(inside))))
    }

    /// With certificates of the operator's own PKI.
    ///
    /// # Errors
    /// [`TlsError`], which names the file.
    pub fn of_files(files: &TlsFiles) -> Result<Self, TlsError> {
        let authorities = read_certificates(&files.ca)?;
        let mut roots = RootCertStore::empty();
        for ca in authorities {
            roots.add(ca)?;
        }
        let roots = Arc::new(roots);
        let chain = read_certificates(&files.cert)?;
        let key = PrivateKeyDer::from_pem_file(&files.key).map_err(|error| unreadable(&files.key, &error))?;
        let provider = provider()?;

        let server_verifier = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let builder = client_of(server_verifier)?;
        let mut client = builder.with_client_auth_cert(chain.clone(), key.clone_key())?;
        client.resumption = Resumption::disabled();

        let client_verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?;
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
        let server = builder.with_client_cert_verifier(client_verifier).with_single_cert(chain, key)?;
        let connector = TlsConnector::from(Arc::new(client));
        let acceptor = Some(acceptor_of(server));
        let inside = Inside { connector, acceptor, kind: Kind::Files };
        Ok(Self(Some(Arc::new(inside))))
    }

    /// Whether connections are encrypted.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Whether there is a certificate to present, so that inbound connections are possible.
    #[must_use]
    pub fn can_answer(&self) -> bool {
        self.0.as_ref().is_some_and(|inside| inside.acceptor.is_some())
    }

    /// Whether callers have to present certificates. Then they need no token.
    #[must_use]
    pub fn demands_certificates(&self) -> bool {
        self.0.as_ref().is_some_and(|inside| matches!(inside.kind, Kind::Files))
    }

    /// The cluster's certificate and key, unless the operator's PKI is used.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        let inside = self.0.as_ref()?;
        match &inside.kind {
            Kind::Pinned(identity) => identity.as_ref(),
            Kind::Files => None,
        }
    }

    /// The configurations for callers and listeners, for tests. Without a certificate, the listener's configuration is `None`.
    #[doc(hidden)] // For tests.
    #[must_use]
    pub fn configs(&self) -> Option<(Arc<ClientConfig>, Option<Arc<ServerConfig>>)> {
        let inside = self.0.as_ref()?;
        let server = inside.acceptor.as_ref().map(|acceptor| acceptor.config().clone());
        Some((inside.connector.config().clone(), server))
    }

    /// Starts TLS as a caller that has connected to `address`.
    pub(super) async fn call(&self, socket: TcpStream, address: &str) -> io::Result<Stream> {
        let Some(inside) = &self.0 else { return Ok(Stream::plain(socket)) };
        let name = match inside.kind {
            Kind::Pinned(_) => identity::NAME,
            Kind::Files => host_of(address),
        };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let stream = inside.connector.connect(name, Socket::Here(socket)).await?;
        Ok(Stream::encrypted(TlsStream::Client(stream)))
    }

    /// Starts TLS as a listener.
    ///
    /// # Errors
    /// The reason, and the connection without TLS. The alert has already been sent to the caller.
    pub(super) async fn answer(&self, socket: TcpStream) -> Result<Stream, (io::Error, Stream)> {
        let Some(inside) = &self.0 else { return Ok(Stream::plain(socket)) };
        let Some(acceptor) = &inside.acceptor else {
            return Err((io::ErrorKind::Unsupported.into(), Stream::plain(socket)));
        };
        match acceptor.accept(Socket::Here(socket)).into_fallible().await {
            Ok(stream) => Ok(Stream::encrypted(TlsStream::Server(stream))),
            Err((error, socket)) => Err((error, Stream::unencrypted(socket))),
        }
    }
}

/// The certificates of a PEM file, at least one.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let sections = CertificateDer::pem_file_iter(path).map_err(|error| unreadable(path, &error))?;
    let certs = sections.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable(path, &error))?;
    if certs.is_empty() {
        return Err(unreadable(path, &"it contains no certificate"));
    }
    Ok(certs)
}

fn unreadable(path: &Path, why: &dyn fmt::Display) -> TlsError {
    TlsError::File(path.to_owned(), why.to_string())
}

type ClientBuilder = rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>;

fn client_of(verifier: Arc<dyn rustls::client::danger::ServerCertVerifier>) -> Result<ClientBuilder, TlsError> {
    let provider = provider()?;
    let client = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    // rustls calls any custom verifier dangerous. The certificate is still checked, by `verifier`.
    Ok(client.dangerous().with_custom_certificate_verifier(verifier))
}

fn acceptor_with(identities: &[&Identity]) -> Result<TlsAcceptor, TlsError> {
    let provider = provider()?;
    let builder = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[&TLS13])?;
    let resolver = by_fingerprint::resolver(identities, &provider)?;
    Ok(acceptor_of(builder.with_no_client_auth().with_cert_resolver(resolver)))
}

fn acceptor_of(mut server: ServerConfig) -> TlsAcceptor {
    // Connections are long-lived, so the listener sends no tickets for resuming a TLS session.
    server.send_tls13_tickets = 0;
    TlsAcceptor::from(Arc::new(server))
}

/// The host in `host:port`, without the brackets of an IPv6 address.
fn host_of(address: &str) -> &str {
    let host = match address.rsplit_once(':') {
        Some((host, _port)) => host,
        None => address,
    };
    let unbracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    unbracketed.unwrap_or(host)
}
