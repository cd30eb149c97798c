//! Floors of encrypted connections: a round trip and a stream over TLS 1.3 on loopback, with rustls, between two blocking threads.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::thread;

use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::rate;
use super::socket::{connected, read_chunks, round_trips, write_chunks, CHUNK_BYTES, ROUND_TRIPS, STREAM_BYTES};
use crate::row::{Ctx, Outcome, Reference, Unit};

/// A round trip of 64 bytes.
pub(crate) static ROUND_TRIP: Reference =
    Reference { name: "TLS loopback round trip, 64 B", unit: Unit::Seconds, measure: round_trip };

/// One stream, in writes of 1 MiB. One processor encrypts and another one decrypts.
pub(crate) static STREAM: Reference =
    Reference { name: "TLS loopback, one stream", unit: Unit::BytesPerSecond, measure: stream };

/// One end of an encrypted connection.
enum End {
    Calling(StreamOwned<ClientConnection, TcpStream>),
    Called(StreamOwned<ServerConnection, TcpStream>),
}

impl Read for End {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Calling(stream) => stream.read(into),
            Self::Called(stream) => stream.read(into),
        }
    }
}

impl Write for End {
    fn write(&mut self, from: &[u8]) -> std::io::Result<usize> {
        match self {
            Self::Calling(stream) => stream.write(from),
            Self::Called(stream) => stream.write(from),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        match self {
            Self::Calling(stream) => stream.flush(),
            Self::Called(stream) => stream.flush(),
        }
    }
}

/// Both ends of one connection. The first write starts the handshake.
fn encrypted() -> Outcome<(End, End)> {
    let issued = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()])?;
    let certificate = issued.cert.der().clone();
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let mut roots = RootCertStore::empty();
    roots.add(certificate.clone())?;
    #[allow(deprecated, reason = "the nodes use this provider")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key.into())?;
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (here, there) = connected()?;
    let server_name = ServerName::try_from("localhost")?;
    let calling = ClientConnection::new(Arc::new(client), server_name)?;
    let called = ServerConnection::new(Arc::new(server))?;
    Ok((End::Calling(StreamOwned::new(calling, here)), End::Called(StreamOwned::new(called, there))))
}

fn round_trip(ctx: &mut Ctx) -> Outcome<f64> {
    let (here, there) = encrypted()?;
    round_trips(ctx.size(ROUND_TRIPS), here, there)
}

fn stream(ctx: &mut Ctx) -> Outcome<f64> {
    let chunks = ctx.size(STREAM_BYTES / CHUNK_BYTES);
    let (mut here, mut there) = encrypted()?;
    let receiver = thread::spawn(move || -> std::io::Result<()> {
        let mut chunk = vec![0; CHUNK_BYTES];
        // The extra chunk completes the handshake before the measurement. One byte acknowledges the last chunk.
        read_chunks(&mut there, &mut chunk, 1 + chunks)?;
        there.write_all(&[1])?;
        there.flush()
    });
    let chunk = vec![7; CHUNK_BYTES];
    let mut acknowledgement = [0];
    here.write_all(&chunk)?;
    here.flush()?;
    let bytes_per_second = rate(chunks * CHUNK_BYTES, || {
        write_chunks(&mut here, &chunk, chunks)?;
        here.flush()?;
        Ok(here.read_exact(&mut acknowledgement)?)
    });
    let answered = receiver.join().map_err(|_| "the receiving thread panicked")?;
    answered?;
    bytes_per_second
}
