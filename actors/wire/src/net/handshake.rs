//! The handshake on a socket, from both sides.
//!
//! Invariants:
//! - `TCP_NODELAY` is set before anything is sent.
//! - A caller of another version is refused. The preamble of the refusal names the listener's version.
//! - No bytes of the token are sent, and no connection is used before both ends have proved the token ([`super::proof`]).

use std::{io, net::SocketAddr, time::Duration};

use bytes::{Bytes, BytesMut};
use serde::Serialize;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{
    frame::{
        decode, preamble, version_of, FrameError, Handshake, HandshakeReply, Purpose, Refusal, Token, HELLO_BYTES_MAX,
        LENGTH_BYTES, PREAMBLE_BYTES, PROTOCOL_VERSION,
    },
    proof::{self, Challenge, Nonce, Side},
    stream::Stream,
    Membership, NetError,
};

/// How long a refused caller has to read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// Connects to `address` for `purpose`. `within` limits the whole handshake. Also returns the addresses of the shard's replicas, as
/// far as the listener knows them.
pub async fn call(
    address: &str,
    membership: &Membership,
    purpose: Purpose,
    within: Duration,
) -> Result<(Stream, Vec<String>), NetError> {
    // While the token is rotated, the listener may accept only the previous credentials.
    let greeting = async {
        let Some(previous) = &membership.previous else { return greet(address, membership, purpose).await };
        match greet(address, membership, purpose.clone()).await {
            Err(first_error) if first_error.is_about_credentials() => {
                let previous = Membership { cluster: membership.cluster, ..Membership::clone(previous) };
                match greet(address, &previous, purpose).await {
                    Err(second_error) if second_error.is_about_credentials() => Err(first_error),
                    called => called,
                }
            }
            called => called,
        }
    };
    let called = timeout(within, greeting).await;
    called.unwrap_or_else(|_| Err(NetError::Silent { address: address.to_owned(), waited: within }))
}

async fn greet(address: &str, membership: &Membership, purpose: Purpose) -> Result<(Stream, Vec<String>), NetError> {
    let failed = |source| NetError::of(address, source);
    let garbled = |source| NetError::Garbled { address: address.to_owned(), source };
    let refused = |refusal| NetError::Refused { address: address.to_owned(), refusal };
    let socket = TcpStream::connect(address).await.map_err(failed)?;
    socket.set_nodelay(true).map_err(failed)?;
    // Without encryption, a process in between could use the connection once it is open.
    if !membership.tls.is_on() {
        let peer = socket.peer_addr().map_err(failed)?;
        if is_beyond_loopback(peer) {
            return Err(NetError::Unencrypted { address: address.to_owned() });
        }
    }
    let begun = membership.tls.call(socket, address).await;
    let mut stream = begun.map_err(|source| NetError::at_begin(address, source))?;
    let caller_nonce: Nonce = proof::random().map_err(failed)?;
    let greeting = first_words(PROTOCOL_VERSION, &caller_nonce).map_err(failed)?;
    send(&mut stream, &greeting).await.map_err(failed)?;
    let mut opening = [0; PREAMBLE_BYTES];
    stream.read_exact(&mut opening).await.map_err(failed)?;
    let version = version_of(opening).map_err(garbled)?;
    if version != PROTOCOL_VERSION {
        return Err(refused(Refusal::Version { caller: PROTOCOL_VERSION, listener: version }));
    }
    let frame = read_frame(&mut stream).await.map_err(failed)?;
    let answer = frame.map_err(garbled)?;
    let reply: HandshakeReply = decode(&answer).map_err(garbled)?;
    let listener_nonce = match reply {
        HandshakeReply::Challenge(nonce) => nonce,
        HandshakeReply::Refused(refusal) if refusal.needs_no_proof() => return Err(refused(refusal)),
        _ => return Err(NetError::Unproven { address: address.to_owned() }),
    };
    let channel = stream.channel(Side::Caller).map_err(failed)?;
    let challenge = Challenge { caller: caller_nonce, listener: listener_nonce, channel };
    let hello =
        actinic_gcs::msgpack::to_vec(&membership.hello(purpose)).map_err(|error| failed(io::Error::other(error)))?;
    let sealed = challenge.seal(Side::Caller, membership.token.as_ref(), &hello);
    let request = framed(&sealed).map_err(failed)?;
    send(&mut stream, &request).await.map_err(failed)?;
    let frame = read_frame(&mut stream).await.map_err(failed)?;
    let answer = frame.map_err(garbled)?;
    let (proven, body) = challenge.open(Side::Listener, membership.token.as_ref(), &answer).map_err(garbled)?;
    // Certificates of both ends are sufficient proof.
    let is_trusted = proven || membership.token.is_none() || membership.tls.demands_certificates();
    let verdict: HandshakeReply = decode(body).map_err(garbled)?;
    match verdict {
        HandshakeReply::Accepted { addresses } if is_trusted => Ok((stream, addresses)),
        HandshakeReply::Refused(refusal) if is_trusted || refusal.needs_no_proof() => Err(refused(refusal)),
        _ => Err(NetError::Unproven { address: address.to_owned() }),
    }
}

async fn send(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

/// Whether the connection to this address leaves the machine.
pub fn is_beyond_loopback(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// The first message of a caller.
pub enum FirstMessage {
    /// A valid request from a caller that has proved the token. The caller waits for a decision.
    Hello(Box<Handshake>),
    /// The caller must be refused.
    Refuse(Refusal),
    /// Another protocol. The connection is closed without a reply.
    Foreign,
    /// The caller uses TLS, and this listener does not.
    Encrypted,
    /// The handshake of TLS has failed. [`Caller::linger`] lets the caller read the alert.
    TlsFailed(io::Error),
}

/// The first byte of a TLS connection.
const TLS_BEGINS: u8 = 0x16;

/// A caller that waits for a decision.
pub struct Caller {
    pub stream: Stream,
    /// Whether the caller has proved the previous token instead of the current one.
    pub(crate) is_previous: bool,
    answers: Answers,
}

/// The form of the listener's reply, which depends on the state of the handshake.
enum Answers {
    /// With a preamble, since the caller has not received a preamble yet.
    First,
    /// Without a proof: the caller has not proved the token.
    Unproven,
    /// With a proof.
    Proven(Challenge, Option<Token>),
}

/// Reads the request of an inbound connection. If `membership` has TLS, a caller without TLS is refused.
pub async fn receive(socket: TcpStream, membership: &Membership) -> io::Result<(Caller, FirstMessage)> {
    socket.set_nodelay(true)?;
    let mut first_byte = [0];
    if socket.peek(&mut first_byte).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let speaks_tls = first_byte == [TLS_BEGINS];
    let peer = socket.peer_addr()?;
    let is_local = !is_beyond_loopback(peer);
    // On loopback, a rotation of the token can turn encryption on or off.
    let fits_caller = |credentials: &Membership| credentials.tls.is_on() == speaks_tls;
    let needs_previous = |previous: &Membership| is_local && !fits_caller(membership) && fits_caller(previous);
    let tls = match &membership.previous {
        Some(previous) if needs_previous(previous) => &previous.tls,
        _ => &membership.tls,
    };
    let requires_tls = tls.is_on();
    if speaks_tls && !requires_tls {
        return Ok((Caller::new(Stream::plain(socket)), FirstMessage::Encrypted));
    }
    if requires_tls && !speaks_tls {
        let mut caller = Caller::new(Stream::plain(socket));
        let opening = caller.read_opening().await?;
        let received = match opening {
            Err(FirstMessage::Foreign) => FirstMessage::Foreign,
            _ => FirstMessage::Refuse(Refusal::Plaintext),
        };
        return Ok((caller, received));
    }
    let stream = match tls.answer(socket).await {
        Ok(stream) => stream,
        Err((error, stream)) => return Ok((Caller::new(stream), FirstMessage::TlsFailed(error))),
    };
    let mut caller = Caller::new(stream);
    let received = caller.read_request(membership).await?;
    Ok((caller, received))
}

impl Caller {
    fn new(stream: Stream) -> Self {
        Self { stream, is_previous: false, answers: Answers::First }
    }

    /// Reads the caller's version and nonce.
    async fn read_opening(&mut self) -> io::Result<Result<Nonce, FirstMessage>> {
        let mut opening = [0; PREAMBLE_BYTES];
        self.stream.read_exact(&mut opening).await?;
        let Ok(caller_version) = version_of(opening) else { return Ok(Err(FirstMessage::Foreign)) };
        if caller_version != PROTOCOL_VERSION {
            let refusal = Refusal::Version { caller: caller_version, listener: PROTOCOL_VERSION };
            return Ok(Err(FirstMessage::Refuse(refusal)));
        }
        let frame = read_frame(&mut self.stream).await?;
        let nonce = frame.and_then(|body| decode::<Nonce>(&body));
        Ok(nonce.map_err(|_| FirstMessage::Refuse(Refusal::Garbled)))
    }

    /// Sends the challenge, and reads the caller's request.
    async fn read_request(&mut self, membership: &Membership) -> io::Result<FirstMessage> {
        let caller_nonce = match self.read_opening().await? {
            Ok(nonce) => nonce,
            Err(received) => return Ok(received),
        };
        let listener_nonce = proof::random()?;
        let greeting = first_words(PROTOCOL_VERSION, &HandshakeReply::Challenge(listener_nonce))?;
        send(&mut self.stream, &greeting).await?;
        self.answers = Answers::Unproven;
        let channel = self.stream.channel(Side::Listener)?;
        let challenge = Challenge { caller: caller_nonce, listener: listener_nonce, channel };
        let frame = read_frame(&mut self.stream).await?;
        let Ok(sealed) = frame else { return Ok(FirstMessage::Refuse(Refusal::Garbled)) };
        let Ok((proven, body)) = challenge.open(Side::Caller, membership.token.as_ref(), &sealed) else {
            return Ok(FirstMessage::Refuse(Refusal::Garbled));
        };
        let token = if proven {
            membership.token.as_ref()
        } else if let Some(previous) = &membership.previous
            && let Some(previous_token) = &previous.token
            && let Ok((proves_previous, _)) = challenge.open(Side::Caller, Some(previous_token), &sealed)
            && proves_previous
        {
            self.is_previous = true;
            Some(previous_token)
        } else if membership.token.is_some() {
            return Ok(FirstMessage::Refuse(Refusal::Token));
        } else {
            None
        };
        self.answers = Answers::Proven(challenge, token.cloned());
        Ok(match decode::<Handshake>(body) {
            Ok(hello) => FirstMessage::Hello(Box::new(hello)),
            Err(_) => FirstMessage::Refuse(Refusal::Garbled),
        })
    }

    async fn answer(&mut self, verdict: &HandshakeReply) -> io::Result<()> {
        let encode_verdict = || actinic_gcs::msgpack::to_vec(verdict).map_err(io::Error::other);
        let bytes = match &self.answers {
            Answers::First => first_words(PROTOCOL_VERSION, verdict)?,
            Answers::Unproven => {
                let body = encode_verdict()?;
                framed(&proof::unsealed(&body))?
            }
            Answers::Proven(challenge, token) => {
                let body = encode_verdict()?;
                framed(&challenge.seal(Side::Listener, token.as_ref(), &body))?
            }
        };
        send(&mut self.stream, &bytes).await
    }

    /// Accepts the caller, and sends the addresses of the shard's replicas.
    pub async fn accept(mut self, addresses: Vec<String>) -> io::Result<Stream> {
        self.answer(&HandshakeReply::Accepted { addresses }).await?;
        Ok(self.stream)
    }

    /// Sends the reason for a refusal, and waits a moment until the caller has read it.
    pub async fn refuse(mut self, refusal: Refusal) -> io::Result<()> {
        self.answer(&HandshakeReply::Refused(refusal)).await?;
        self.linger().await
    }

    /// Closes the connection once the caller has closed its end, or after `LINGER`. If a socket is closed with unread input, the
    /// system can discard the reason that was sent to the caller.
    pub async fn linger(mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        let mut rest = [0; 1_024];
        let drained = async {
            let mut bytes = 0;
            while bytes < HELLO_BYTES_MAX {
                match self.stream.read(&mut rest).await {
                    Ok(0) | Err(_) => return,
                    Ok(read) => bytes += read,
                }
            }
        };
        let _ = timeout(LINGER, drained).await;
        Ok(())
    }
}

/// The first bytes that one end sends: the preamble, and a frame with `body`.
pub(crate) fn first_words(version: u16, body: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = preamble(version).to_vec();
    let frame = short_frame(body)?;
    bytes.extend(frame);
    Ok(bytes)
}

/// One frame of the handshake.
pub(crate) fn short_frame(body: &impl Serialize) -> io::Result<Vec<u8>> {
    let encoded = actinic_gcs::msgpack::to_vec(body).map_err(io::Error::other)?;
    framed(&encoded)
}

fn framed(body: &[u8]) -> io::Result<Vec<u8>> {
    if body.len() > HELLO_BYTES_MAX {
        return Err(io::Error::other(FrameError::TooLong { bytes: body.len(), max: HELLO_BYTES_MAX }));
    }
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    Ok([length.as_slice(), body].concat())
}

/// Reads exactly one frame of the handshake, and nothing behind it.
pub(super) async fn read_frame(stream: &mut Stream) -> io::Result<Result<Bytes, FrameError>> {
    let mut length = [0; LENGTH_BYTES];
    stream.read_exact(&mut length).await?;
    let bytes = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
    if bytes > HELLO_BYTES_MAX {
        return Ok(Err(FrameError::TooLong { bytes, max: HELLO_BYTES_MAX }));
    }
    let mut body = BytesMut::zeroed(bytes);
    stream.read_exact(&mut body).await?;
    Ok(Ok(body.freeze()))
}
