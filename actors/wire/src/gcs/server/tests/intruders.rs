//! Tests of connections that are refused or closed: each gets the reason, and none affects others.

use actinic_gcs::{
    shard::{ClientId, Request},
    tables::Read as Question,
};

use super::*;
use crate::{
    gcs::client::messages::Frame,
    net::{
        connect,
        frame::{decode, preamble, Token},
        proof::{Challenge, Side},
    },
};

const CLIENT: Purpose = Purpose::Client { shard: 0, client: ClientId(9) };

fn single_replica() -> Cluster {
    Cluster::start(1, 1, NetLimits::default())
}

/// Waits until a logged refusal contains this text.
pub(super) fn logs_refusal(cluster: &Cluster, part: &str) {
    let server = cluster.servers[0].as_ref().unwrap();
    let says = || server.status().refused.iter().any(|refused| refused.why.contains(part));
    eventually(part, says);
}

/// A connection after its handshake.
fn enter(cluster: &Cluster, purpose: Purpose) -> Result<TcpStream, Refusal> {
    match connect(&cluster.addresses[0].to_string(), &membership(), purpose) {
        Ok(stream) => {
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            Ok(stream)
        }
        Err(NetError::Refused { refusal, .. }) => Err(refusal),
        Err(error) => panic!("{error}"),
    }
}

pub(super) fn refusal_of(cluster: &Cluster, membership: &Membership) -> Refusal {
    match RemoteGcs::connect(membership, vec![vec![cluster.addresses[0].to_string()]]) {
        Err(NetError::Refused { refusal, .. }) => refusal,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_client_of_another_cluster_is_refused_and_logged() {
    let cluster = single_replica();
    let foreign = Membership { cluster: 8, ..membership() };
    assert_eq!(refusal_of(&cluster, &foreign), Refusal::Cluster { asked: 8, here: 7 });
    logs_refusal(&cluster, "expects cluster 00000000000000000000000000000008");
}

#[test]
fn a_client_without_the_token_receives_only_the_refusal() {
    let cluster = single_replica();
    for token in [None, Some("open barley".to_owned())] {
        let other_client = Membership::new(8, token).unwrap();
        assert_eq!(refusal_of(&cluster, &other_client), Refusal::Token);
    }
    logs_refusal(&cluster, "token is missing or wrong");
}

/// Listens like another program that has taken over a node's port, and passes the connection to `answer`.
fn impostor(answer: impl Fn(TcpStream) + Send + 'static) -> (String, thread::JoinHandle<()>) {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let listener = thread::spawn(move || answer(socket.accept().unwrap().0));
    (address, listener)
}

#[test]
fn a_listener_without_the_token_is_rejected_and_never_receives_it() {
    let verdicts = [HandshakeReply::Accepted { addresses: Vec::new() }, HandshakeReply::Refused(Refusal::Shard(0))];
    for verdict in verdicts {
        let (received, handler) = std::sync::mpsc::channel();
        let (address, listener) = impostor(move |mut stream| {
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            let mut read_frame = |before: usize| {
                let mut length = vec![0; before + 4];
                stream.read_exact(&mut length).unwrap();
                let bytes = u32::from_le_bytes(length[before..].try_into().unwrap()) as usize;
                let mut body = vec![0; bytes];
                stream.read_exact(&mut body).unwrap();
                received.send(body).unwrap();
                stream.try_clone().unwrap()
            };
            let words = first_words(PROTOCOL_VERSION, &HandshakeReply::Challenge([7; 32])).unwrap();
            read_frame(PREAMBLE_BYTES).write_all(&words).unwrap();
            let body = rmp_serde::to_vec(&verdict).unwrap();
            // A proof with a guessed token.
            let challenge = Challenge { caller: [0; 32], listener: [7; 32], channel: Vec::new() };
            let guess = challenge.seal(Side::Listener, Some(&Token::new("open barley").unwrap()), &body);
            let mut words = (guess.len() as u32).to_le_bytes().to_vec();
            words.extend(guess);
            read_frame(0).write_all(&words).unwrap();
        });
        let refused = connect(&address, &membership(), CLIENT).unwrap_err();
        assert!(matches!(refused, NetError::Unproven { .. }), "{refused}");
        assert!(refused.to_string().contains("has not proved"), "{refused}");
        listener.join().unwrap();
        let sent: Vec<Vec<u8>> = handler.iter().collect();
        assert_eq!(sent.len(), 2);
        assert!(!sent.concat().windows(6).any(|part| part == b"sesame"), "the token was sent");
    }
}

#[test]
fn a_listener_that_relays_a_handshake_to_a_node_is_not_trusted() {
    let cluster = single_replica();
    let node = cluster.addresses[0];
    let (address, relay) = impostor(move |mut caller| {
        let mut node = TcpStream::connect(node).unwrap();
        let mut from_node = node.try_clone().unwrap();
        let mut to_caller = caller.try_clone().unwrap();
        let back = thread::spawn(move || {
            let _ = std::io::copy(&mut from_node, &mut to_caller);
            let _ = to_caller.shutdown(std::net::Shutdown::Both);
        });
        let _ = std::io::copy(&mut caller, &mut node);
        let _ = node.shutdown(std::net::Shutdown::Both);
        back.join().unwrap();
    });
    let refused = connect(&address, &membership(), CLIENT).unwrap_err();
    assert!(matches!(refused, NetError::Refused { refusal: Refusal::Token, .. }), "{refused}");
    relay.join().unwrap();
    logs_refusal(&cluster, "token is missing or wrong");
}

#[test]
fn a_client_of_another_version_is_refused_and_logged() {
    let cluster = single_replica();
    let words = first_words(PROTOCOL_VERSION + 1, &membership().hello(CLIENT)).unwrap();
    let (_, said) = exchange(cluster.addresses[0], &words);
    let version = Refusal::Version { caller: PROTOCOL_VERSION + 1, listener: PROTOCOL_VERSION };
    assert_eq!(decode::<HandshakeReply>(&said).unwrap(), HandshakeReply::Refused(version.clone()));
    logs_refusal(&cluster, &version.to_string());
}

#[test]
fn a_listener_of_another_version_is_named_by_the_caller() {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let listener = thread::spawn(move || {
        let (mut stream, _) = socket.accept().unwrap();
        let mut words = [0; PREAMBLE_BYTES];
        stream.read_exact(&mut words).unwrap();
        stream.write_all(&preamble(PROTOCOL_VERSION + 1)).unwrap();
        // Open until the caller has read the data.
        let _ = stream.read_to_end(&mut Vec::new());
    });
    let refused = RemoteGcs::connect(&membership(), vec![vec![address]]).unwrap_err();
    let expected = Refusal::Version { caller: PROTOCOL_VERSION, listener: PROTOCOL_VERSION + 1 };
    assert!(matches!(refused, NetError::Refused { refusal, .. } if refusal == expected));
    listener.join().unwrap();
}

#[test]
fn a_connection_to_the_wrong_replica_receives_its_id() {
    let cluster = single_replica();
    let purpose = Purpose::Peer { shard: 0, from: ReplicaId(2), to: ReplicaId(3), address: None };
    let refusal = Refusal::Replica { shard: 0, asked: ReplicaId(3), here: ReplicaId(1) };
    assert_eq!(enter(&cluster, purpose).unwrap_err(), refusal);
    let purpose = Purpose::Client { shard: 5, client: ClientId(1) };
    assert_eq!(enter(&cluster, purpose).unwrap_err(), Refusal::Shard(5));
}

#[test]
fn garbage_does_no_harm() {
    let cluster = single_replica();
    let client = cluster.client();
    let mut long = preamble(PROTOCOL_VERSION).to_vec();
    long.extend_from_slice(&u32::MAX.to_le_bytes());
    let mut broken = preamble(PROTOCOL_VERSION).to_vec();
    broken.extend_from_slice(&[5, 0, 0, 0, 1, 2, 3, 4, 5]);
    for garbage in [b"GET / HTTP/1.1\r\nHost: here\r\n\r\n".to_vec(), vec![0xff; 4_096], long, broken] {
        exchange(cluster.addresses[0], &garbage);
    }
    // A caller that sends invalid data after the handshake.
    let mut stream = enter(&cluster, CLIENT).unwrap();
    stream.write_all(&[3, 0, 0, 0, 0xc1, 0xc1, 0xc1]).unwrap();
    let ended = stream.read(&mut [0; 16]);
    assert!(matches!(ended, Ok(0) | Err(_)), "the connection is closed: {ended:?}");
    logs_refusal(&cluster, "does not speak");
    assert_eq!(client.write(put("a", "1")), Ok(Reply::Stored(true)));
}

#[test]
fn a_handshake_that_takes_too_long_is_closed() {
    let cluster = Cluster::start(1, 1, NetLimits { handshake_max: Duration::from_millis(20), ..NetLimits::default() });
    let (_stream, said) = exchange(cluster.addresses[0], b"ACT");
    assert!(said.is_empty());
    logs_refusal(&cluster, "in time");
}

#[test]
fn a_client_that_does_not_read_is_cut_off() {
    let limits = NetLimits { outgoing_bytes_max: 2 << 20, ..NetLimits::default() };
    let cluster = Cluster::start(1, 1, limits);
    let server = cluster.servers[0].as_ref().unwrap();
    let client = cluster.client();
    client.write(put("large", &"x".repeat(1 << 20))).unwrap();
    let mut stream = enter(&cluster, CLIENT).unwrap();
    assert_eq!(server.status().connections, 2);
    let mut asks = Vec::new();
    for n in 0..64 {
        let what = Request::Read(Question::from(get("large"))).into();
        let body = rmp_serde::to_vec(&Frame::Request { request: actinic_gcs::shard::RequestId(n), what }).unwrap();
        asks.extend_from_slice(&(body.len() as u32).to_le_bytes());
        asks.extend_from_slice(&body);
    }
    stream.write_all(&asks).unwrap();
    eventually("the connection is closed", || server.status().connections == 1);
    assert!(value(&client, "large").is_some(), "others are served");
}

#[test]
fn connections_are_bounded_and_surplus_ones_get_an_error() {
    let cluster = Cluster::start(1, 1, NetLimits { connections_max: 1, ..NetLimits::default() });
    let client = cluster.client();
    assert_eq!(enter(&cluster, CLIENT).unwrap_err(), Refusal::Full { max: 1 });
    drop(client);
    eventually("there is room again", || enter(&cluster, CLIENT).is_ok());
}

#[test]
fn a_listener_beyond_loopback_requires_a_token() {
    let cluster = single_replica();
    let mut config = cluster.config(0, Bootstrap::Found(cluster.members()));
    config.listen = "0.0.0.0:0".parse().unwrap();
    config.membership.token = None;
    let refused = GcsServer::start(config).unwrap_err();
    assert!(matches!(refused, ServerError::OpenToAll(_)), "{refused}");
    assert!(refused.to_string().contains("token"), "{refused}");
}

#[test]
fn the_error_names_a_port_in_use() {
    let cluster = single_replica();
    let refused = GcsServer::start(cluster.config(0, Bootstrap::Join)).unwrap_err();
    assert!(refused.to_string().contains(&cluster.addresses[0].to_string()), "{refused}");
}
