//! Tests of slow and malicious connections to processes of a cluster. Other connections must be served.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    os::unix::net::UnixStream,
    path::PathBuf,
    time::Duration,
};

use actinic::{cluster::Cluster, prelude::*};
use actinic_actors::protocol::run_dir::find;
use actinic_actors::{
    net::{
        connect,
        frame::{decode, NodeSessionRequest, Purpose, PROTOCOL_VERSION},
        session::core::SessionCore,
        Membership, NetError,
    },
    protocol::{Caller, Hello, NodeToWorker},
};
use actinic_gcs::{spec::NodeSpec, NodeId, ResourceSet, WorkerId};

/// Longer than any step takes.
const PATIENCE: Duration = Duration::from_secs(30);

#[remote]
fn add(a: i64, b: i64) -> i64 {
    a + b
}

fn serves(cluster: &Cluster) {
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    assert_eq!(rt.get(&add.remote(1, 2)).unwrap(), 3);
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(body.len()).unwrap().to_le_bytes().to_vec();
    bytes.extend_from_slice(body);
    bytes
}

/// The first segment of a session.
fn segment(payload: &[u8]) -> Vec<u8> {
    let mut session = SessionCore::default();
    let mut segment = bytes::BytesMut::new();
    session.write(payload);
    session.next_segment(&mut segment);
    segment.to_vec()
}

fn read_until_closed(stream: &mut impl Read) -> Vec<u8> {
    let mut received = Vec::new();
    match stream.read_to_end(&mut received) {
        Ok(_) => {}
        Err(error) => assert!(!matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut), "{error}"),
    }
    received
}

fn socket_of(cluster: &Cluster) -> PathBuf {
    let head = cluster.pids()[0];
    find().unwrap().into_iter().find(|found| found.card.pid == head).unwrap().socket()
}

// Guarantee: A node continues to serve while local processes or cluster members send nothing or invalid data.
// Also tested by `a_node_that_sends_invalid_data_is_disconnected`.
#[test]
fn silent_and_invalid_connections_block_no_driver() {
    let cluster = Cluster::local(1).unwrap();
    let socket = socket_of(&cluster);
    let open = || {
        let stream = UnixStream::connect(&socket).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    };
    let mut silent: Vec<UnixStream> = (0..400).map(|_| open()).collect();
    serves(&cluster);
    assert_eq!(read_until_closed(&mut silent[0]), b"", "the limit is 256, and the slowest connection is closed");
    for words in [u32::MAX.to_le_bytes().to_vec(), framed(&[0xc1; 50]), framed(b"GET / HTTP/1.1")] {
        let mut stream = open();
        stream.write_all(&words).unwrap();
        let received = read_until_closed(&mut stream);
        assert!(matches!(decode::<NodeToWorker>(&received[4..]).unwrap(), NodeToWorker::Refused(_)));
    }
    let newer = Hello { version: PROTOCOL_VERSION + 1, caller: Caller::Status };
    let mut stream = open();
    stream.write_all(&framed(&rmp_serde::to_vec(&newer).unwrap())).unwrap();
    let received = read_until_closed(&mut stream);
    let NodeToWorker::Refused(why) = decode(&received[4..]).unwrap() else { panic!("{received:02x?}") };
    assert!(why.contains("one release of Actinic"), "{why}");
    serves(&cluster);
}

fn membership(cluster: &mut Cluster, token: Option<&str>) -> Membership {
    let card = cluster.nodes()[0].card.clone();
    let token = token.map_or(card.token, str::to_owned);
    Membership::new(u128::from_str_radix(&card.cluster, 16).unwrap(), Some(token)).unwrap()
}

/// Connects to a process of the cluster. Fails if the handshake is refused.
fn connect_as(address: &str, membership: &Membership, purpose: Purpose) -> Result<TcpStream, NetError> {
    let stream = connect(address, membership, purpose)?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    Ok(stream)
}

/// Connects as another node of the cluster.
fn as_node(cluster: &mut Cluster, id: u128) -> TcpStream {
    let address = cluster.nodes()[0].card.address.clone();
    let spec = NodeSpec {
        id: NodeId(id),
        address: "127.0.0.1:1".to_owned(),
        hostname: "nowhere".to_owned(),
        head: false,
        resources: ResourceSet::new(),
        labels: Default::default(),
        object_store_bytes: 0,
        shared_memory: None,
    };
    let request = NodeSessionRequest { from: spec, to: crate::nodes::id_of(cluster, 0), number: 0 };
    connect_as(&address, &membership(cluster, None), Purpose::Node(Box::new(request))).unwrap()
}

#[test]
fn a_node_that_sends_invalid_data_is_disconnected() {
    let mut cluster = Cluster::local(1).unwrap();
    let nonsense: [&[u8]; 4] =
        [&[0xff; 4], &[5, 0, 0, 0, 0xdd, 0xff, 0xff, 0xff, 0xff], &[3, 0, 0, 0, 0xc1, 0xc1, 0xc1], &[9, 0]];
    for (id, words) in (1..).zip([vec![0x7f; 64]].into_iter().chain(nonsense.map(segment))) {
        let mut stream = as_node(&mut cluster, id);
        stream.write_all(&words).unwrap();
        // The last connection sends half of a length, then nothing. The timeout closes it.
        let _ = read_until_closed(&mut stream);
        serves(&cluster);
    }
}

/// The worker's process, and the ports at which it listens.
#[remote(num_returns = 1)]
fn own_ports() -> (u32, Vec<u16>) {
    let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten().map(|entry| std::fs::read_link(entry.path()));
    let own: Vec<String> = links.flatten().map(|link| link.to_string_lossy().into_owned()).collect();
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let ports = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_own = own.contains(&format!("socket:[{}]", fields[9]));
        let listens = fields[3] == "0A" && is_own;
        fields[1].split_once(':').filter(|_| listens).and_then(|(_, port)| u16::from_str_radix(port, 16).ok())
    });
    (std::process::id(), ports.collect())
}

// Guarantee on a cluster: A worker's listener accepts members of its cluster only. Invalid data closes that connection and nothing
// else.
#[test]
fn a_worker_s_listener_accepts_members_of_its_cluster_only() {
    let mut cluster = Cluster::local(1).unwrap();
    let rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let (worker, ports) = rt.get(&own_ports.remote()).unwrap();
    let [port] = ports[..] else { panic!("one port: {ports:?}") };
    let address = format!("127.0.0.1:{port}");
    let node = find().unwrap().into_iter().find(|found| found.card.pid == cluster.pids()[0]).unwrap();
    let node = NodeId(u128::from_str_radix(&node.card.node, 16).unwrap());
    let to = |worker: u32| Purpose::Process {
        from: (NodeId(5), WorkerId(5)),
        to: (node, WorkerId(worker)),
        call: 1,
        closed_connections: Vec::new(),
    };
    let refused = |called: Result<TcpStream, NetError>| matches!(called, Err(NetError::Refused { .. }));
    let stranger = membership(&mut cluster, Some("not the token"));
    let member = membership(&mut cluster, None);
    // A client without the token is refused for every requested worker. A member is accepted only for the worker of
    // this process.
    assert!((0..50).all(|worker| refused(connect_as(&address, &stranger, to(worker)))));
    assert!(refused(connect_as(&address, &member, Purpose::Admin)));
    let mut admitted: Vec<TcpStream> =
        (0..50).filter_map(|worker| connect_as(&address, &member, to(worker)).ok()).collect();
    assert_eq!(admitted.len(), 1);
    // Invalid data closes a connection, with or without a handshake, and the worker continues.
    admitted[0].write_all(&segment(&[3, 0, 0, 0, 0xc1, 0xc1, 0xc1])).unwrap();
    let _ = read_until_closed(&mut admitted[0]);
    let mut invalid = TcpStream::connect(&address).unwrap();
    invalid.set_read_timeout(Some(PATIENCE)).unwrap();
    invalid.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let _ = read_until_closed(&mut invalid);
    let again: Vec<_> = (0..20).map(|_| own_ports.remote()).collect();
    assert!(rt.get(&again).unwrap().iter().any(|(process, _)| *process == worker), "it still serves");
}
