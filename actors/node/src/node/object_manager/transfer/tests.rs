//! Tests of transfers over connections within this process.

use std::future::Future;

use actinic_actors_base::store::{ObjectStore, StoreConfig};
use actinic_actors_wire::net::tls::{Identity, Tls};
use tokio::io::duplex;

use super::*;

const STORED: StoredId = StoredId { node: NodeId(7 << 64 | 9), serial: 3 };
const BYTES: usize = 600_000;

fn on_a_runtime(test: impl Future<Output = ()>) {
    actix_rt::System::new().block_on(test);
}

fn served() -> (Arc<ObjectStore>, Arc<Served>) {
    let store = ObjectStore::open(StoreConfig { capacity_bytes: 4 << 20, ..StoreConfig::default() }).unwrap();
    let filling = store.room(BYTES).unwrap().fill().unwrap();
    for (at, byte) in filling.part(0..BYTES).unwrap().bytes_mut().iter_mut().enumerate() {
        *byte = (at % 251) as u8;
    }
    let served = Arc::new(Served::default());
    served.sealed.write().insert(STORED, Arc::new(filling.finish().unwrap().seal()));
    (store, served)
}

fn chunk(offset: u64, bytes: u64) -> Chunk {
    Chunk { stored: STORED, pull: 1, offset, bytes }
}

#[test]
fn a_chunk_arrives_unchanged_and_a_missing_object_is_an_error() {
    on_a_runtime(async {
        let (_store, served) = served();
        let (mut here, there) = duplex(64 << 10);
        actix_rt::spawn(serve(there, served.clone()));
        let mut into = vec![0; 500_000];
        fetch_by(&mut here, &chunk(1_000, 500_000), &mut into).await.unwrap();
        assert!(into.iter().enumerate().all(|(at, byte)| *byte == ((at + 1_000) % 251) as u8));
        assert_eq!(served.sent_bytes.load(Ordering::Relaxed), 500_000);
        for beyond in [chunk(BYTES as u64, 1), chunk(u64::MAX, 2), chunk(599_999, 2)] {
            let mut into = vec![0; beyond.bytes as usize];
            let refused = fetch_by(&mut here, &beyond, &mut into).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::NotFound);
        }
        let other = Chunk { stored: StoredId { serial: 4, ..STORED }, ..chunk(0, 1) };
        assert_eq!(fetch_by(&mut here, &other, &mut [0]).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    });
}

#[test]
fn an_oversized_chunk_request_is_refused_and_the_connection_stays() {
    on_a_runtime(async {
        let (_store, served) = served();
        let (mut here, there) = duplex(64 << 10);
        actix_rt::spawn(serve(there, served.clone()));
        for bytes in [CHUNK_BYTES + 1, u64::MAX] {
            let refused = fetch_by(&mut here, &chunk(0, bytes), &mut []).await.unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::InvalidInput, "{refused}");
        }
        assert_eq!(served.sent_bytes.load(Ordering::Relaxed), 0);
        let mut into = [0; 10];
        fetch_by(&mut here, &chunk(5, 10), &mut into).await.unwrap();
        assert_eq!(into, [5, 6, 7, 8, 9, 10, 11, 12, 13, 14]);
    });
}

#[test]
fn a_byte_changed_in_transit_is_detected() {
    on_a_runtime(async {
        let (_store, served) = served();
        let (client, server) = Tls::of_identity(Identity::make().unwrap()).unwrap().configs().unwrap();
        let (local, mut wire_local) = duplex(64 << 10);
        let (mut wire_remote, remote) = duplex(64 << 10);
        actix_rt::spawn(async move {
            let remote = tokio_rustls::TlsAcceptor::from(server.unwrap()).accept(remote).await.unwrap();
            serve(remote, served).await;
        });
        // A proxy between the two changes one byte, long after the handshake.
        actix_rt::spawn(async move {
            let mut passed = 0;
            let mut from_local = vec![0; 4_096];
            let mut from_remote = vec![0; 4_096];
            loop {
                tokio::select! {
                    Ok(read @ 1..) = wire_local.read(&mut from_local) => {
                        wire_remote.write_all(&from_local[..read]).await.unwrap();
                    }
                    Ok(read @ 1..) = wire_remote.read(&mut from_remote) => {
                        if (100_000..100_000 + read).contains(&(passed + read)) {
                            from_remote[0] ^= 1;
                        }
                        passed += read;
                        if wire_local.write_all(&from_remote[..read]).await.is_err() {
                            return;
                        }
                    }
                    else => return,
                }
            }
        });
        let name = rustls::pki_types::ServerName::try_from("cluster.actinic.internal").unwrap();
        let mut local = tokio_rustls::TlsConnector::from(client).connect(name, local).await.unwrap();
        let mut into = vec![0; 500_000];
        fetch_by(&mut local, &chunk(0, 50_000), &mut into[..50_000]).await.unwrap();
        let damaged = fetch_by(&mut local, &chunk(0, 500_000), &mut into).await.unwrap_err();
        assert_eq!(damaged.kind(), io::ErrorKind::InvalidData);
    });
}

#[test]
fn a_connection_closed_during_a_chunk_is_an_error() {
    on_a_runtime(async {
        let (mut here, mut there) = duplex(64 << 10);
        actix_rt::spawn(async move {
            let mut ask = [0; ASK_BYTES];
            there.read_exact(&mut ask).await.unwrap();
            there.write_all(b"\0half").await.unwrap();
        });
        let mut into = [0; 8];
        let cut = fetch_by(&mut here, &chunk(0, 8), &mut into).await.unwrap_err();
        assert_eq!(cut.kind(), io::ErrorKind::UnexpectedEof);
    });
}

#[test]
fn requests_to_a_lost_source_fail_at_once() {
    let _system = actix_rt::System::new();
    let arbiter = Arbiter::new();
    // A source that does not answer.
    let source = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = source.local_addr().unwrap().to_string();
    let membership = Membership::new(7, None).unwrap();
    let client = TransferClient::start(&[arbiter.handle()], NodeId(1), &address, &membership, &Arc::default());
    let store = ObjectStore::open(StoreConfig { capacity_bytes: 4 << 20, ..StoreConfig::default() }).unwrap();
    let filling = store.room(100).unwrap().fill().unwrap();
    let (done, results) = std::sync::mpsc::channel();
    for offset in 0..10 {
        let part = filling.part(offset..offset + 1).unwrap();
        let done = done.clone();
        let then = Box::new(move |_, came| done.send(came).unwrap());
        client.fetch(Job { chunk: chunk(offset as u64, 1), part, then });
    }
    let _called = source.accept().unwrap();
    drop(client);
    for _ in 0..10 {
        assert_eq!(results.recv_timeout(CALL_MAX / 2), Ok(false));
    }
    arbiter.stop();
}
