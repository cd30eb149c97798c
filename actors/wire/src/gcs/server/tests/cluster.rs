//! Tests of clients that write, read and subscribe while the leader changes.

use std::sync::mpsc;

use actinic_gcs::shard::{Filter, Request};

use super::*;

/// Subscribes to all values. Changes after this returns are delivered.
fn subscribe(client: &RemoteGcs, changed: mpsc::Sender<u64>) {
    client.subscribe(Filter::values("default", b""), move |change| {
        let _ = changed.send(change.sequence);
    });
    // Otherwise the subscription could take effect after the next write. This read is answered after it.
    assert_eq!(value(client, "barrier"), None);
}

#[test]
fn three_replicas_answer_writes_reads_and_subscriptions() {
    let cluster = Cluster::start(3, 1, NetLimits::default());
    let client = cluster.client();
    let (changed, changes) = mpsc::channel();
    subscribe(&client, changed);
    assert_eq!(client.write(put("a", "1")), Ok(Reply::Stored(true)));
    assert_eq!(value(&client, "a"), Some(Bytes::from_static(b"1")));
    assert_eq!(value(&client, "b"), None);
    assert_eq!(changes.recv_timeout(PATIENCE), Ok(1));
}

#[test]
fn a_client_with_a_follower_s_address_is_redirected_to_the_leader() {
    let cluster = Cluster::start(3, 1, NetLimits::default());
    let follower = (cluster.leader() + 1) % 3;
    let client = cluster.client_of(vec![cluster.addresses[follower].to_string()]).unwrap();
    assert_eq!(client.write(put("a", "1")), Ok(Reply::Stored(true)));
}

#[test]
fn a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start(3, 1, NetLimits::default());
    let client = cluster.client();
    let (changed, changes) = mpsc::channel();
    subscribe(&client, changed);
    for n in 0..100 {
        client.write(put(&n.to_string(), "before")).unwrap();
    }
    let leader = cluster.leader();
    let pending: Vec<_> = (100..200).map(|n| client.submit(put(&n.to_string(), "during").into())).collect();
    drop(cluster.servers[leader].take());
    let since = Instant::now();
    for n in 200..300 {
        client.write(put(&n.to_string(), "after")).unwrap();
    }
    println!("a hundred writes, the first through an election: {:?}", since.elapsed());
    for answer in pending {
        assert_eq!(answer.wait(), Ok(Reply::Stored(true)));
    }
    for n in 0..300 {
        assert!(value(&client, &n.to_string()).is_some(), "key {n} is lost");
    }
    let logs_refusal: Vec<u64> = (0..300).map_while(|_| changes.recv_timeout(PATIENCE).ok()).collect();
    assert_eq!(logs_refusal, (1..=300).collect::<Vec<_>>(), "every change is delivered once, in order");
}

#[test]
fn an_orderly_shutdown_hands_leadership_over() {
    let mut cluster = Cluster::start(3, 1, NetLimits::default());
    let client = cluster.client();
    client.write(put("a", "1")).unwrap();
    let leader = cluster.leader();
    cluster.servers[leader].take().unwrap().shut_down();
    assert_eq!(value(&client, "a"), Some(Bytes::from_static(b"1")));
    assert_ne!(cluster.leader(), leader);
}

#[test]
fn a_client_of_several_shards_has_all_of_its_requests_answered() {
    let cluster = Cluster::start(1, 3, NetLimits::default());
    let client = cluster.client();
    let write = |n: u32| client.submit(Request::from(put(&n.to_string(), "x")));
    let pending: Vec<_> = (0..5_000).map(write).collect();
    for (n, answer) in pending.into_iter().enumerate() {
        assert_eq!(answer.wait(), Ok(Reply::Stored(true)), "write {n}");
    }
    assert!((0..5_000).step_by(500).all(|n| value(&client, &n.to_string()).is_some()));
}

#[test]
fn a_client_that_is_dropped_leaves_nothing_behind() {
    let cluster = Cluster::start(1, 1, NetLimits::default());
    let server = cluster.servers[0].as_ref().unwrap();
    let client = cluster.client();
    client.write(put("a", "1")).unwrap();
    assert_eq!(server.status().connections, 1);
    drop(client);
    eventually("no connection is left", || server.status().connections == 0);
}

#[test]
fn without_a_majority_requests_fail_with_an_error() {
    let mut cluster = Cluster::start(3, 1, NetLimits::default());
    cluster.leader();
    (cluster.servers[1], cluster.servers[2]) = (None, None);
    let single_replica = vec![cluster.addresses[0].to_string()];
    let within = Duration::from_millis(500);
    let refused = RemoteGcs::connect_within(&membership(), vec![single_replica], within).unwrap_err();
    assert!(matches!(refused, NetError::NoLeader { shard: 0, .. }), "{refused}");
}

#[test]
fn many_large_values_can_be_read_and_written_at_once() {
    let cluster = Cluster::start(1, 1, NetLimits { outgoing_bytes_max: 8 << 20, ..NetLimits::default() });
    let client = cluster.client();
    let value = "x".repeat(1 << 20);
    let since = Instant::now();
    let writes: Vec<_> = (0..100).map(|n| client.submit(put(&n.to_string(), &value).into())).collect();
    assert!(writes.into_iter().all(|write| write.wait() == Ok(Reply::Stored(true))));
    let reads: Vec<_> = (0..100).map(|n| client.submit(Request::Read(get(&n.to_string()).into()))).collect();
    for read in reads {
        assert!(matches!(read.wait(), Ok(Reply::Value(Some(read))) if read.len() == 1 << 20));
    }
    println!("a hundred values of 1 MiB, written and read: {:?}", since.elapsed());
}
