//! Tests of encryption: which connections are accepted, and the errors of the others.

#[path = "../../../../../../tests/support/skips.rs"]
mod skips;

use std::{net::SocketAddr, os::unix::fs::MetadataExt};

use actinic_gcs::replica::Bootstrap;
use rcgen::CertificateParams;

use self::{
    addresses::beyond_loopback,
    pki::{Issued, Pki},
};
use super::{
    intruders::{logs_refusal, refusal_of},
    *,
};
use crate::{
    gcs::server::{ask_admin, AdminRequest},
    net::{
        ask_identity,
        tls::{Fingerprint, HandshakeError, Identity, JoinToken, Tls, TlsFiles, TokenError},
    },
};

#[path = "../../../../../../tests/support/addresses.rs"]
mod addresses;
#[path = "../../../../../../tests/support/pki.rs"]
mod pki;

/// Time limit for a final error.
const SECONDS: Duration = Duration::from_secs(5);

fn encrypted(identity: Identity) -> Membership {
    membership().with_tls(Tls::of_identity(identity).unwrap())
}

fn single_replica(membership: Membership) -> Cluster {
    Cluster::start_as(membership, "127.0.0.1:0", 1, 1, NetLimits::default())
}

/// The membership of a caller with the cluster's secret that accepts this certificate.
fn caller(fingerprint: Fingerprint) -> Membership {
    let token = JoinToken { secret: "open sesame".to_owned(), fingerprint: Some(fingerprint) };
    Membership::new(7, Some(token.to_string())).unwrap()
}

/// The error of a caller with this membership. It must arrive soon, and be the same for all kinds of connections.
fn failure_of(address: SocketAddr, membership: &Membership) -> NetError {
    let since = Instant::now();
    let asked = ask_admin(&address.to_string(), membership, &AdminRequest::Status).unwrap_err();
    let connected = RemoteGcs::connect(membership, vec![vec![address.to_string()]]).unwrap_err();
    assert!(since.elapsed() < SECONDS, "it took {:?}", since.elapsed());
    assert_eq!(connected.to_string(), asked.to_string());
    connected
}

// Guarantee: Replicas, clients, nodes and drivers encrypt if their cluster does.
// Also tested by `a_cluster_is_encrypted_if_its_head_is`.
#[test]
fn replicas_and_clients_use_encrypted_connections() {
    let identity = Identity::make().unwrap();
    let fingerprint = identity.fingerprint();
    let mut cluster = Cluster::start_as(encrypted(identity), "127.0.0.1:0", 3, 1, NetLimits::default());
    let addresses: Vec<String> = cluster.addresses.iter().map(ToString::to_string).collect();
    let client = RemoteGcs::connect(&caller(fingerprint), vec![addresses]).unwrap();
    let large = "x".repeat(900_000);
    client.write(put("a", "1")).unwrap();
    client.write(put("large", &large)).unwrap();
    assert_eq!(value(&client, "large"), Some(Bytes::from(large)));
    let leader = cluster.leader();
    drop(cluster.servers[leader].take());
    client.write(put("a", "2")).unwrap();
    assert_eq!(value(&client, "a"), Some(Bytes::from_static(b"2")), "the client finds the new leader");
}

// Guarantee: An unencrypted caller, a wrong or expired certificate and an incomplete token lead to an error within seconds that says
// what to do.
// Also tested by `an_expired_certificate_is_refused`, `a_certificate_for_another_host_is_refused`,
// `a_join_token_round_trips_and_a_truncated_one_is_refused`.
#[test]
fn an_unencrypted_client_is_refused_and_logged() {
    let cluster = single_replica(encrypted(Identity::make().unwrap()));
    let refusal = refusal_of(&cluster, &membership());
    assert_eq!(refusal, Refusal::Plaintext);
    assert!(refusal.to_string().contains("actinic token"), "{refusal}");
    logs_refusal(&cluster, "speaks TLS and the caller does not");
}

// Guarantee: If the token names a certificate, no other certificate is accepted.
// Also tested by `the_error_names_an_unencrypted_listener`.
#[test]
fn a_certificate_that_differs_from_the_token_s_is_refused() {
    let cluster = single_replica(encrypted(Identity::make().unwrap()));
    let other = Identity::make().unwrap().fingerprint();
    let failure = failure_of(cluster.addresses[0], &caller(other));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Fingerprint, .. }), "{failure}");
    logs_refusal(&cluster, "TLS with it failed");
}

#[test]
fn an_expired_certificate_is_refused() {
    let past = |params: &mut CertificateParams| params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let identity = Identity::make_with(past).unwrap();
    let fingerprint = identity.fingerprint();
    let cluster = single_replica(encrypted(identity));
    let failure = failure_of(cluster.addresses[0], &caller(fingerprint));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Dates, .. }), "{failure}");
}

#[test]
fn the_error_names_an_unencrypted_listener() {
    let cluster = single_replica(membership());
    let failure = failure_of(cluster.addresses[0], &caller(Identity::make().unwrap().fingerprint()));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Plaintext, .. }), "{failure}");
    logs_refusal(&cluster, "uses TLS");
}

#[test]
fn the_certificate_is_sent_to_clients_with_the_secret() {
    let identity = Identity::make().unwrap();
    let cluster = single_replica(encrypted(identity.clone()));
    let address = cluster.addresses[0].to_string();
    assert_eq!(ask_identity(&address, &caller(identity.fingerprint())).unwrap(), identity);
    let mut other_client = caller(identity.fingerprint());
    other_client.token = Membership::new(7, Some("open barley".to_owned())).unwrap().token;
    let refused = ask_identity(&address, &other_client).unwrap_err();
    assert!(matches!(refused, NetError::Refused { refusal: Refusal::Token, .. }), "{refused}");
    let plain = single_replica(membership());
    let refused = ask_identity(&plain.addresses[0].to_string(), &membership()).unwrap_err();
    assert!(matches!(refused, NetError::Refused { refusal: Refusal::NoIdentity, .. }), "{refused}");
}

fn files(Issued { ca, cert, key }: Issued) -> TlsFiles {
    TlsFiles { ca, cert, key }
}

fn by_files(issued: Issued) -> Membership {
    let files = &files(issued);
    Membership::new(7, None).unwrap().with_tls(Tls::of_files(files).unwrap())
}

// Guarantee: With certificates of an operator's PKI both ends present one, and a token is optional.
// Also tested by `an_operator_s_pki_works_without_a_token`.
#[test]
fn certificates_of_a_pki_work_without_a_token() {
    let pki = Pki::new();
    let cluster = single_replica(by_files(pki.issue("node", "127.0.0.1", |_| {})));
    let address = cluster.addresses[0];
    let of_client = by_files(pki.issue("client", "client.example", |_| {}));
    let client = RemoteGcs::connect(&of_client, vec![vec![address.to_string()]]).unwrap();
    client.write(put("a", "1")).unwrap();
    let refused = ask_identity(&address.to_string(), &of_client).unwrap_err();
    assert!(matches!(refused, NetError::Refused { refusal: Refusal::NoIdentity, .. }), "{refused}");
    // The same name, signed by another CA.
    let strange = Pki::new();
    let issue = || strange.issue("client", "client.example", |_| {});
    let failure = failure_of(address, &by_files(issue()));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Issuer, .. }), "{failure}");
    // A caller that trusts the listener, but has a certificate of another CA.
    let of_stranger = Issued { ca: pki.at("ca.pem"), ..issue() };
    let failure = failure_of(address, &by_files(of_stranger));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Refused(_), .. }), "{failure}");
    let expired = pki.issue("old", "client.example", |params| params.not_after = rcgen::date_time_ymd(2001, 1, 1));
    let failure = failure_of(address, &by_files(expired));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Refused(_), .. }), "{failure}");
}

#[test]
fn a_certificate_for_another_host_is_refused() {
    let pki = Pki::new();
    let cluster = single_replica(by_files(pki.issue("node", "10.9.8.7", |_| {})));
    let failure = failure_of(cluster.addresses[0], &by_files(pki.issue("client", "client.example", |_| {})));
    assert!(matches!(failure, NetError::Tls { source: HandshakeError::Name, .. }), "{failure}");
}

#[test]
fn the_error_names_an_invalid_certificate_file() {
    let pki = Pki::new();
    let mut files = files(pki.issue("node", "127.0.0.1", |_| {}));
    files.cert = pki.at("absent.pem");
    let refused = Tls::of_files(&files).unwrap_err().to_string();
    assert!(refused.contains("absent.pem"), "{refused}");
    std::fs::write(&files.cert, "no certificate").unwrap();
    let refused = Tls::of_files(&files).unwrap_err().to_string();
    assert!(refused.contains("absent.pem") && refused.contains("contains no certificate"), "{refused}");
}

#[test]
fn connections_beyond_loopback_are_always_encrypted() {
    let Some(at) = beyond_loopback() else {
        return skips::skip("this machine has no address beyond loopback");
    };
    let identity = Identity::make().unwrap();
    let cluster = Cluster::start_as(encrypted(identity.clone()), &at.to_string(), 1, 1, NetLimits::default());
    cluster.client().write(put("a", "1")).unwrap();
    let mut config = cluster.config(0, Bootstrap::Found(cluster.members()));
    config.listen = at;
    config.membership = membership();
    let refused = GcsServer::start(config.clone()).unwrap_err();
    assert!(matches!(refused, ServerError::Unencrypted(_)), "{refused}");
    config.membership = caller(identity.fingerprint());
    let refused = GcsServer::start(config).unwrap_err();
    assert!(matches!(refused, ServerError::NoCertificate(_)), "{refused}");
    // A caller that could only connect unencrypted.
    let listener = TcpListener::bind(at).unwrap();
    let failure =
        ask_admin(&listener.local_addr().unwrap().to_string(), &membership(), &AdminRequest::Status).unwrap_err();
    assert!(matches!(failure, NetError::Unencrypted { .. }), "{failure}");
    let mut said = Vec::new();
    listener.accept().unwrap().0.read_to_end(&mut said).unwrap();
    assert!(said.is_empty(), "{said:?}");
}

#[test]
fn a_join_token_round_trips_and_a_truncated_one_is_refused() {
    let fingerprint = Identity::make().unwrap().fingerprint();
    for secret in ["a", "open sesame", "with.sha256-inside"] {
        let token = JoinToken { secret: secret.to_owned(), fingerprint: Some(fingerprint) };
        assert_eq!(token.to_string().parse::<JoinToken>().unwrap(), token);
    }
    let plain: JoinToken = "open sesame".parse().unwrap();
    assert_eq!((plain.secret.as_str(), plain.fingerprint), ("open sesame", None));
    assert!(!format!("{plain:?}").contains("sesame"));
    let whole = format!("secret.sha256-{fingerprint}");
    for cut in "secret.sha256-".len()..whole.len() {
        assert!(matches!(whole[..cut].parse::<JoinToken>(), Err(TokenError::Fingerprint)), "{}", &whole[..cut]);
    }
    assert!(matches!("".parse::<JoinToken>(), Err(TokenError::Empty)));
    assert!(matches!(whole[6..].parse::<JoinToken>(), Err(TokenError::Empty)));
}

// Guarantee: The file with key and certificate can be read by its user only.
#[test]
fn the_certificate_file_is_private_and_outlives_its_process() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("new").join("identity.pem");
    let made = Identity::at(&path).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    assert_eq!(Identity::at(&path).unwrap(), made);
    assert!(!format!("{made:?}").contains("PRIVATE"));
    std::fs::write(&path, "nonsense").unwrap();
    assert!(Identity::at(&path).is_err(), "an existing file is not overwritten");
}
