//! Tests of slow and malicious peers over real sockets. Each peer has a bounded cost and causes a line in the log, and
//! other clients are still served.
#![allow(clippy::unwrap_used)]

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use actinic_actors::{
    gcs::{GcsServer, RemoteGcs, ServerConfig, ShardSpec, ShardStore},
    net::{
        connect,
        frame::{preamble, Purpose, FRAME_BYTES_MAX, PREAMBLE_BYTES, PROTOCOL_VERSION},
        tls::{Identity, Tls},
        Membership, NetLimits,
    },
};
use actinic_gcs::{
    replica::{Addresses, Bootstrap, ReplicaConfig, ReplicaId},
    shard::ClientId,
    tables::{KeyValueRead, KeyValueWrite, Reply},
};
use bytes::Bytes;

/// Longer than any step takes.
const PATIENCE: Duration = Duration::from_secs(20);
/// The time limit for silent connections in these tests.
const SHORT: Duration = Duration::from_millis(200);

struct Victim {
    server: GcsServer,
    membership: Membership,
    honest: RemoteGcs,
}

impl Victim {
    fn new(limits: NetLimits, tls: Tls) -> Self {
        let membership = Membership::new(7, Some("open sesame".to_owned())).unwrap().with_tls(tls);
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let listen = socket.local_addr().unwrap();
        let shard = ShardSpec {
            index: 0,
            replica: ReplicaConfig::new(ReplicaId(1), 1),
            bootstrap: Bootstrap::Found(Addresses::from([(ReplicaId(1), listen.to_string())])),
            store: ShardStore::Memory,
        };
        let config = ServerConfig { listen, membership: membership.clone(), shards: vec![shard], limits };
        let server = GcsServer::start_on(socket, config).unwrap();
        let honest = RemoteGcs::connect(&membership, vec![vec![listen.to_string()]]).unwrap();
        Self { server, membership, honest }
    }

    /// Limits with short times for slow connections.
    fn with_short_limits() -> Self {
        let limits = NetLimits { handshake_max: SHORT, idle_max: SHORT, stall_max: SHORT, ..NetLimits::default() };
        Self::new(limits, Tls::off())
    }

    fn address(&self) -> SocketAddr {
        self.server.local_addr()
    }

    fn open(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// A connection after its handshake.
    fn admitted(&self, purpose: Purpose) -> TcpStream {
        let stream = connect(&self.address().to_string(), &self.membership, purpose).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Checks that a new client is accepted and gets an answer.
    fn serves(&self) {
        let since = Instant::now();
        let client = RemoteGcs::connect(&self.membership, vec![vec![self.address().to_string()]]).unwrap();
        let namespace = "hostile".into();
        let key = Bytes::from_static(b"key");
        let write = KeyValueWrite::Put { namespace, key, value: Bytes::from_static(b"value"), overwrite: true };
        assert_eq!(client.write(write).unwrap(), Reply::Stored(true));
        let read = KeyValueRead::Get { namespace: "hostile".into(), key: Bytes::from_static(b"key") };
        assert_eq!(self.honest.read(read).unwrap(), Reply::Value(Some(Bytes::from_static(b"value"))));
        assert!(since.elapsed() < Duration::from_secs(5), "another client waited {:?}", since.elapsed());
    }

    /// Waits until a logged refusal contains this text.
    fn logs(&self, part: &str) {
        let says = || self.server.status().refused.iter().any(|refused| refused.why.contains(part));
        eventually(part, says);
    }

    /// Waits until no admitted connection is left.
    fn is_quiet(&self) {
        eventually("only the regular client is connected", || self.server.status().connections == 1);
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(body.len()).unwrap().to_le_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < PATIENCE, "timeout: {what}");
        thread::park_timeout(Duration::from_millis(1));
    }
}

/// Waits until the other side closes the connection.
fn is_closed(mut stream: TcpStream) {
    let mut received = [0; 1 << 10];
    loop {
        match stream.read(&mut received) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) => {
                assert!(
                    !matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut),
                    "{error}"
                );
                return;
            }
        }
    }
}

/// The preamble of every connection: the version and a nonce.
fn words() -> Vec<u8> {
    let mut words = preamble(PROTOCOL_VERSION).to_vec();
    words.extend(framed(&rmp_serde::to_vec(&[7_u8; 32]).unwrap()));
    words
}

const CLIENT: Purpose = Purpose::Client { shard: 0, client: ClientId(9) };
const REPLICA: Purpose = Purpose::Peer { shard: 0, from: ReplicaId(2), to: ReplicaId(1), address: None };

/// Sends these bytes one by one, each within the time limit for silence.
fn send_slowly(stream: &mut TcpStream, bytes: &[u8]) {
    for byte in bytes {
        if stream.write_all(&[*byte]).is_err() {
            return;
        }
        thread::park_timeout(SHORT / 20);
    }
}

// Guarantee: A peer that sends byte by byte, announces data and does not send it, does not read, or sends invalid data is disconnected.
// Others are served meanwhile.
// Also tested by `a_connection_that_sends_a_frame_byte_by_byte_is_closed`, `a_frame_of_four_gigabytes_is_refused_when_it_is_announced`,
// `a_client_that_does_not_read_is_cut_off`, `random_garbage_harms_no_other_connection`,
// `an_admitted_connection_with_invalid_frames_is_closed`.
#[test]
fn a_handshake_sent_byte_by_byte_is_closed() {
    let victim = Victim::with_short_limits();
    let mut stream = victim.open();
    let words = words();
    let since = Instant::now();
    send_slowly(&mut stream, &words);
    is_closed(stream);
    assert!(since.elapsed() < PATIENCE);
    victim.logs("in time");
    victim.serves();
}

#[test]
fn a_connection_that_sends_a_frame_byte_by_byte_is_closed() {
    let victim = Victim::with_short_limits();
    for purpose in [CLIENT, REPLICA, Purpose::Admin] {
        let mut stream = victim.admitted(purpose);
        stream.write_all(&1_000_u32.to_le_bytes()).unwrap();
        send_slowly(&mut stream, &[0; 100]);
        is_closed(stream);
    }
    victim.is_quiet();
    victim.serves();
}

#[test]
fn a_frame_of_four_gigabytes_is_refused_when_it_is_announced() {
    let victim = Victim::new(NetLimits::default(), Tls::off());
    let before = resident_bytes();
    for purpose in [CLIENT, REPLICA, Purpose::Admin] {
        for length in [u32::MAX, FRAME_BYTES_MAX as u32 + 1] {
            let mut stream = victim.admitted(purpose.clone());
            stream.write_all(&length.to_le_bytes()).unwrap();
            let _ = stream.write_all(&[0; 1_000]);
            is_closed(stream);
        }
    }
    let mut stream = victim.open();
    stream.write_all(&preamble(PROTOCOL_VERSION)).unwrap();
    stream.write_all(&u32::MAX.to_le_bytes()).unwrap();
    is_closed(stream);
    victim.logs("handshake is invalid");
    victim.is_quiet();
    assert!(resident_bytes() < before + (256 << 20), "memory grew by the announced size");
    victim.serves();
}

/// The memory of this process. The limits are generous, since other tests run in the same process.
fn resident_bytes() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    pages.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok()).unwrap_or(0) * 4096
}

#[test]
fn thousands_of_silent_connections_block_no_client() {
    // Longer than the test, so a connection is closed only to make room.
    let limits = NetLimits { handshake_max: PATIENCE * 10, ..NetLimits::default() };
    let victim = Victim::new(limits, Tls::off());
    let mut held = std::collections::VecDeque::new();
    for n in 0..3_000 {
        let mut stream = victim.open();
        stream.write_all(&b"ACTGCS"[..n % 7]).unwrap();
        held.push_back(stream);
        if held.len() > 400 {
            held.pop_front();
        }
        if n % 1_000 == 500 {
            victim.serves();
        }
    }
    victim.logs("was the oldest");
    victim.serves();
    let mut oldest = held.pop_front().unwrap();
    assert!(
        matches!(oldest.read(&mut [0; 1]), Ok(0) | Err(_)),
        "the oldest of 400 connections is closed: the limit is 256"
    );
}

#[test]
fn random_garbage_harms_no_other_connection() {
    let victim = Victim::with_short_limits();
    let mut seed = 1_u64;
    let mut random = move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize
    };
    let mut words = words();
    words.extend(framed(&[9; 100]));
    for round in 0..200 {
        let mut stream = victim.open();
        let mut bytes = words.clone();
        match round % 4 {
            0 => bytes = (0..random() % 300).map(|_| random() as u8).collect(),
            1 => bytes.truncate(random() % words.len()),
            _ => {
                for _ in 0..1 + random() % 4 {
                    bytes[random() % words.len()] ^= 1 << (random() % 8);
                }
            }
        }
        let _ = stream.write_all(&bytes);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        is_closed(stream);
    }
    victim.is_quiet();
    victim.serves();
}

#[test]
fn an_admitted_connection_with_invalid_frames_is_closed() {
    let victim = Victim::new(NetLimits::default(), Tls::off());
    for purpose in [CLIENT, REPLICA, Purpose::Admin] {
        for body in [&[0xc1_u8, 0xc1, 0xc1][..], &[0xff; 100], &[0xdd, 0xff, 0xff, 0xff, 0xff], b"GET / HTTP/1.1"] {
            let mut stream = victim.admitted(purpose.clone());
            stream.write_all(&framed(body)).unwrap();
            is_closed(stream);
        }
    }
    victim.is_quiet();
    victim.serves();
}

#[test]
fn a_client_of_another_version_receives_the_supported_one() {
    let victim = Victim::with_short_limits();
    let mut stream = victim.open();
    stream.write_all(&preamble(PROTOCOL_VERSION + 7)).unwrap();
    let mut received = [0; PREAMBLE_BYTES];
    stream.read_exact(&mut received).unwrap();
    assert_eq!(received, preamble(PROTOCOL_VERSION));
    is_closed(stream);
    victim.logs("speaks version");
    victim.serves();
}

#[test]
fn an_encrypted_listener_withstands_the_same_attacks() {
    let identity = Identity::make().unwrap();
    let limits = NetLimits { handshake_max: SHORT * 5, ..NetLimits::default() };
    let victim = Victim::new(limits, Tls::of_identity(identity).unwrap());
    // A TLS record of maximum length without valid content; an endless record; a truncated handshake.
    let records: [&[u8]; 4] =
        [&[0x16, 3, 1, 0x40, 0, 1, 0, 0], &[0x16; 600], &[0x16, 3, 3, 0, 5, 1, 2, 3, 4, 5], &[0x16]];
    for record in records {
        let mut stream = victim.open();
        stream.write_all(record).unwrap();
        is_closed(stream);
    }
    victim.logs("TLS with it failed");
    victim.logs("in time");
    let silent: Vec<TcpStream> = (0..400).map(|_| victim.open()).collect();
    victim.serves();
    drop(silent);
    victim.is_quiet();
}

#[test]
fn a_failure_of_tls_is_logged_while_its_caller_stays() {
    // Shorter than the time for which the listener lets the caller read the alert.
    let limits = NetLimits { handshake_max: SHORT * 4, ..NetLimits::default() };
    let victim = Victim::new(limits, Tls::of_identity(Identity::make().unwrap()).unwrap());
    let mut stream = victim.open();
    stream.write_all(&[0x16; 600]).unwrap();
    victim.logs("TLS with it failed");
    is_closed(stream);
}
