//! Checks that errors about invalid use name the problem and a remedy.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use actinic_actors::{
    gcs::RemoteGcs,
    net::{
        frame::{decode, preamble, HandshakeReply, PREAMBLE_BYTES, PROTOCOL_VERSION},
        Membership, NetError, Refusal,
    },
};
use actinic_gcs::{
    shard::ClientId,
    tables::{KeyValueRead, KeyValueWrite, Reply},
};
use actinic_gcs_tests::{cluster::Cluster, replica::Spec};
use bytes::Bytes;

use super::PROGRAM;

fn assert_contains(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "{part:?} is not in: {said}");
    }
}

fn refused(cluster: &Cluster, membership: &Membership) -> String {
    match RemoteGcs::connect(membership, cluster.contacts().shards.clone()) {
        Err(error @ NetError::Refused { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

// Guarantee of a replicated control store: Callers with another protocol version, cluster or token are refused, and so are oversized
// values, a folder in use, and a store of a newer version. The error says what to do.
// Also tested by `a_folder_in_use_or_of_another_owner_is_refused`, `a_store_of_a_newer_version_is_refused_with_a_remedy`,
// `an_oversized_request_is_refused_and_its_client_continues`.
#[test]
fn a_refused_client_receives_a_remedy() {
    let cluster = Cluster::start(PROGRAM, 1);
    let membership = &cluster.contacts().membership;
    let address = &cluster.spec(0).members[0];

    let foreign = Membership { cluster: 0xdef, ..membership.clone() };
    assert_contains(
        &refused(&cluster, &foreign),
        &[
            "expects cluster 00000000000000000000000000000def, but this is cluster 0000000000000000000000000000ac71",
            "check the address and the cluster's id",
        ],
    );
    for token in [None, Some("open barley".to_owned())] {
        let stranger = Membership::new(membership.cluster, token).unwrap();
        let said = refused(&cluster, &stranger);
        assert_contains(&said, &["token is missing or wrong", "give the one that the whole cluster was started with"]);
    }

    let mut words = preamble(PROTOCOL_VERSION + 1).to_vec();
    let purpose = actinic_actors::net::frame::Purpose::Client { shard: 0, client: ClientId(1) };
    let hello = rmp_serde::to_vec(&membership.hello(purpose)).unwrap();
    words.extend_from_slice(&u32::try_from(hello.len()).unwrap().to_le_bytes());
    words.extend_from_slice(&hello);
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&words).unwrap();
    let mut said = Vec::new();
    stream.read_to_end(&mut said).unwrap();
    let verdict = decode::<HandshakeReply>(&said[PREAMBLE_BYTES + 4..]).unwrap();
    let HandshakeReply::Refused(refusal @ Refusal::Version { .. }) = verdict else { panic!("{verdict:?}") };
    let versions =
        format!("version {} of Actinic's protocol, the listener version {PROTOCOL_VERSION}", PROTOCOL_VERSION + 1);
    assert_contains(&refusal.to_string(), &[&versions, "one release of Actinic"]);
}

#[test]
fn an_oversized_request_is_refused_and_its_client_continues() {
    let cluster = Cluster::start(PROGRAM, 1);
    let client = cluster.contacts().client();
    let put = |bytes: usize| {
        let key = Bytes::from_static(b"large");
        let value = Bytes::from(vec![7; bytes]);
        client.write(KeyValueWrite::Put { namespace: "sizes".into(), key, value, overwrite: true })
    };
    // Larger than a value, than a request to a shard, and than a frame may be.
    for bytes in [(1 << 20) + 1, 20 << 20, 40 << 20] {
        let refused = put(bytes).unwrap_err().to_string();
        assert_contains(&refused, &["object"]);
        let limit = match bytes {
            1_048_577 => "a value's size in bytes of 1048577 is over the limit of 1048576",
            _ => "bytes, more than the",
        };
        assert_contains(&refused, &[limit]);
        println!("{bytes} bytes: {refused}");
    }
    assert_eq!(put(1 << 20), Ok(Reply::Stored(true)));
    let get = KeyValueRead::Get { namespace: "sizes".into(), key: Bytes::from_static(b"large") };
    assert!(matches!(client.read(get), Ok(Reply::Value(Some(value))) if value.len() == 1 << 20));
}

#[test]
fn a_folder_in_use_or_of_another_owner_is_refused() {
    let mut cluster = Cluster::start(PROGRAM, 2);
    drop(cluster.contacts().client());
    let taken = cluster.spec(0).folder.clone();
    let path = taken.join("shard-0").display().to_string();

    // Another port, so that only the folder is invalid.
    let mut members = cluster.spec(0).members.clone();
    members[0] = format!("{}:0", members[0].split(':').next().unwrap());
    let second = Spec { members, ..cluster.spec(0).clone() };
    let said = cluster.refusal(&second);
    assert_contains(&said, &[&path, "another process uses it; end that process, or choose another folder"]);

    cluster.kill(&[0]);
    let said = cluster.refusal(&Spec { cluster: 0xdef, ..cluster.spec(0).clone() });
    assert_contains(&said, &[&path, "it belongs to cluster 0000000000000000000000000000ac71", "choose another folder"]);
    let members = second.members.iter().rev().cloned().collect();
    let said = cluster.refusal(&Spec { replica: 3, members, ..cluster.spec(0).clone() });
    assert_contains(&said, &["it holds replica 1 of shard 0, not replica 3 of shard 0; choose another folder"]);
    // The client still works.
    cluster.spawn(0);
}

#[test]
fn a_store_of_a_newer_version_is_refused_with_a_remedy() {
    let mut cluster = Cluster::start(PROGRAM, 1);
    drop(cluster.contacts().client());
    cluster.kill(&[1]);
    let path = cluster.spec(1).folder_of(0);
    let options = rocksdb::Options::default();
    let families = rocksdb::DB::list_cf(&options, &path).unwrap();
    let newer = rocksdb::DB::open_cf(&options, &path, families).unwrap();
    newer.put(b"format", 9_u32.to_be_bytes()).unwrap();
    drop(newer);
    let said = cluster.refusal(cluster.spec(1));
    assert_contains(&said, &["it has format 9, and this build reads formats up to 2; use a newer version of Actinic"]);
    assert_contains(&said, &[&path.display().to_string()]);
}
