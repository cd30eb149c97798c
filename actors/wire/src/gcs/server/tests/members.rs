//! Tests of administration requests.

use actinic_gcs::replica::MembershipChange;

use super::*;
use crate::gcs::server::{ask_admin, AdminReply, AdminRequest, ReplicaSummary};

fn status(address: SocketAddr) -> ReplicaSummary {
    match ask_admin(&address.to_string(), &membership(), &AdminRequest::Status) {
        Ok(AdminReply::Status(mut all)) => all.remove(0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_replica_joins_and_another_leaves_while_clients_write() {
    let mut cluster = Cluster::start(1, 1, NetLimits::default());
    let client = cluster.client();
    client.write(put("a", "1")).unwrap();
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.addresses.push(socket.local_addr().unwrap());
    let joined = GcsServer::start_on(socket, cluster.config(1, Bootstrap::Join)).unwrap();
    cluster.servers.push(Some(joined));
    let first = cluster.addresses[0];
    let second = cluster.addresses[1];
    for change in [
        MembershipChange::AddLearner(ReplicaId(2), second.to_string()),
        MembershipChange::AddVoter(ReplicaId(2), second.to_string()),
    ] {
        let ask = AdminRequest::Change { shard: 0, change };
        assert_eq!(ask_admin(&first.to_string(), &membership(), &ask).unwrap(), AdminReply::Done);
    }
    client.write(put("b", "2")).unwrap();
    eventually("the new replica has all", || status(second).applied == status(first).applied);
    assert_eq!(status(second).voters, [ReplicaId(1), ReplicaId(2)]);
    let transfer = AdminRequest::Transfer { shard: 0, to: Some(ReplicaId(2)) };
    assert_eq!(ask_admin(&first.to_string(), &membership(), &transfer).unwrap(), AdminReply::Done);
    eventually("the new replica leads", || status(second).leader == Some(ReplicaId(2)));
    client.write(put("b", "3")).unwrap();
    let removal = AdminRequest::Change { shard: 0, change: MembershipChange::Remove(ReplicaId(1)) };
    let asked = |address: SocketAddr| ask_admin(&address.to_string(), &membership(), &removal).unwrap();
    assert!(matches!(asked(first), AdminReply::Refused(_)), "only the leader changes the members");
    assert_eq!(asked(second), AdminReply::Done);
    drop(cluster.servers[0].take());
    assert_eq!(value(&client, "a"), Some(Bytes::from_static(b"1")));
    assert_eq!(value(&client, "b"), Some(Bytes::from_static(b"3")));
}

// Guarantee on a cluster: A cluster can shrink to one node while it works, if its nodes are stopped by `actinic stop` or SIGTERM.
#[test]
fn the_last_replica_works_after_the_others_have_left() {
    let mut cluster = Cluster::start(3, 1, NetLimits::default());
    let client = cluster.client();
    client.write(put("a", "1")).unwrap();
    for _ in 0..2 {
        // The leader leaves, which is the hardest case.
        let leader = cluster.leader();
        let server = cluster.servers[leader].take().unwrap();
        server.leave();
        drop(server);
    }
    client.write(put("b", "2")).unwrap();
    assert_eq!(value(&client, "a"), Some(Bytes::from_static(b"1")));
    let last = cluster.leader();
    assert_eq!(status(cluster.addresses[last]).voters, [ReplicaId(last as u64 + 1)]);
}

#[test]
fn a_shard_without_a_majority_blocks_no_other_departure() {
    let sockets = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
    let limits = NetLimits::default();
    let cluster = Cluster { membership: membership(), shards: 2, limits, addresses, servers: Vec::new() };
    let all_four = cluster.members();
    let first_two: Addresses = all_four.clone().into_iter().take(2).collect();
    // Only the first two servers start. They are no majority of shard 0, and all members of shard 1.
    let start = |place, socket| {
        let mut config = cluster.config(place, Bootstrap::Found(all_four.clone()));
        config.shards[1].bootstrap = Bootstrap::Found(first_two.clone());
        GcsServer::start_on(socket, config).unwrap()
    };
    let [first, second, third, fourth] = sockets;
    drop((third, fourth));
    let leaving = start(0, first);
    let staying = start(1, second);
    let shard_1 = || staying.status().replicas[&1].clone();
    eventually("shard 1 has a leader", || shard_1().is_some_and(|replica| replica.leader.is_some()));

    leaving.leave();
    drop(leaving);

    assert_eq!(shard_1().unwrap().voters, [ReplicaId(2)]);
}
