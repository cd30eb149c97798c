//! Tests of clusters with encrypted connections.

#[path = "../support/addresses.rs"]
mod addresses;
#[path = "../support/pki.rs"]
mod pki;

use std::time::{Duration, Instant};

use crate::processes::{connect, node_settings};
use actinic::{
    cluster::{Cluster, NodeBuilder, NodeSettings, NodeTls, TlsFiles},
    prelude::*,
};
use addresses::beyond_loopback;
use pki::{Issued, Pki};

/// The time limit for an error.
const SECONDS: Duration = Duration::from_secs(8);

#[remote]
fn twice(bytes: Vec<u8>) -> Vec<u8> {
    bytes.repeat(2)
}

fn settings(listen: &str, join: Option<&str>, token: Option<&str>) -> NodeSettings {
    NodeSettings { listen: listen.parse().unwrap(), ..node_settings(join, token) }
}

/// Runs a task on the node with the resource `far`, and sends values over the network in both directions.
fn runs_far(address: &str) {
    let rt = connect(address);
    let far = twice.options().resource("far", 1.0).remote(vec![7; 1 << 20]);
    assert_eq!(rt.get(&far).unwrap().len(), 2 << 20);
}

#[test]
fn a_cluster_is_encrypted_if_its_head_is() {
    let mut cluster = Cluster::builder().tls(NodeTls { always: true, files: None }).start(&[]).unwrap();
    cluster.add_node(&[("far", 1.0)]).unwrap();
    let token = cluster.nodes()[0].card.token.clone();
    assert!(token.contains(".sha256-"), "the token names the certificate");
    runs_far(cluster.address());
    let since = Instant::now();
    let refused = |token: &str| {
        let join = settings("127.0.0.1:0", Some(cluster.address()), Some(token));
        NodeBuilder::from(join).spawn().unwrap_err().to_string()
    };
    let (secret, _) = token.rsplit_once(".sha256-").unwrap();
    let half = refused(secret);
    assert!(half.contains("give the whole join token"), "{half}");
    let other = refused(&format!("{secret}.sha256-{}", "0".repeat(64)));
    assert!(other.contains("its certificate is not the one that the token names"), "{other}");
    let wrong = refused(&token.replace(secret, "open barley"));
    assert!(wrong.contains("token is missing or wrong"), "{wrong}");
    let cut = refused(&token[..token.len() - 1]);
    assert!(cut.contains("64 hexadecimal digits"), "{cut}");
    assert!(since.elapsed() < SECONDS, "the errors took {:?}", since.elapsed());
}

// Guarantee: Beyond loopback every connection is encrypted. A process that cannot encrypt fails with an error.
// Also tested by `connections_beyond_loopback_are_always_encrypted`.
#[test]
fn a_head_beyond_loopback_is_always_encrypted() {
    let Some(at) = beyond_loopback() else {
        return crate::skips::skip("this machine has no address beyond loopback");
    };
    let head = NodeBuilder::from(settings(&at.to_string(), None, Some("open sesame"))).spawn().unwrap();
    assert!(head.card.token.starts_with("open sesame.sha256-"), "{}", head.card.token);
    let mut far = settings(&at.to_string(), Some(&head.card.address), Some(&head.card.token));
    far.resources.insert("far".to_owned(), 1.0);
    let _far = NodeBuilder::from(far).spawn().unwrap();
    runs_far(&head.card.address);
    let half = settings(&at.to_string(), Some(&head.card.address), Some("open sesame"));
    let refused = NodeBuilder::from(half).spawn().unwrap_err().to_string();
    assert!(refused.contains("nothing is sent unencrypted"), "{refused}");
    // An unencrypted cluster on loopback refuses nodes that listen beyond loopback.
    let plain = Cluster::local(1).unwrap();
    let address = plain.address().to_owned();
    let token = head.card.token.replace("open sesame", "other");
    let open = settings(&at.to_string(), Some(&address), Some(token.split(".sha256-").next().unwrap()));
    let refused = NodeBuilder::from(open).spawn().unwrap_err().to_string();
    assert!(refused.contains("token is missing or wrong"), "{refused}");
}

/// A certificate for nodes on this machine.
fn files(pki: &Pki) -> TlsFiles {
    let Issued { ca, cert, key } = pki.issue("node", "127.0.0.1", |_| {});
    TlsFiles { ca, cert, key }
}

#[test]
fn an_operator_s_pki_works_without_a_token() {
    let ours = Pki::new();
    let theirs = Pki::new();
    let mut cluster = Cluster::builder().tls(NodeTls { always: false, files: Some(files(&ours)) }).start(&[]).unwrap();
    cluster.add_node(&[("far", 1.0)]).unwrap();
    assert_eq!(cluster.nodes()[0].card.token, "");
    runs_far(cluster.address());
    let mut stranger = settings("127.0.0.1:0", Some(cluster.address()), None);
    stranger.tls.files = Some(files(&theirs));
    let refused = NodeBuilder::from(stranger).spawn().unwrap_err().to_string();
    assert!(refused.contains("not signed by the CA"), "{refused}");
    let bare = settings("127.0.0.1:0", Some(cluster.address()), Some("any"));
    let refused = NodeBuilder::from(bare).spawn().unwrap_err().to_string();
    assert!(refused.contains("the listener speaks TLS"), "{refused}");
}
