//! The join token and the certificates of a node.
//!
//! A head generates what its settings do not provide. A joining node gets the cluster's certificate from another node, after it has
//! shown the token. So all nodes present the same certificate, and any of them can accept new nodes. [`actinic_actors_wire::net::tls`]
//! explains how connections use the certificate. If a token was made before its cluster, the certificate derives from the token's secret.
//!
//! While the token is rotated, a node has the previous credentials, too.
//!
//! Invariant: a head that other machines can reach encrypts its connections, whatever its settings say.

use std::{net::SocketAddr, path::Path};

use actinic_actors_wire::{
    gcs::client::GcsPort,
    net::{
        ask_identity, is_beyond_loopback,
        tls::{Identity, JoinToken, Tls, TlsFiles, TokenError},
        Membership,
    },
};
use actinic_gcs::spec::NodeSpec;
use serde::{Deserialize, Serialize};

use super::{address::each_of, members, restart::IDENTITY, NodeError, NodeOptions, NodeSettings};

/// How a node's connections are encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTls {
    /// Encrypt connections on loopback, too. Only the head's setting matters.
    pub always: bool,
    /// Certificates provided by the operator.
    pub files: Option<TlsFiles>,
}

fn refused(error: impl Into<TokenError>) -> NodeError {
    NodeError::Refused(error.into().to_string())
}

/// A node's membership, the join token for other nodes, and the addresses of the control store's shards. The token is empty if
/// certificates replace it.
pub(super) type Trusted = (Membership, String, Vec<Vec<String>>);

/// Credentials of a new cluster's head or of a restarted node, which listens on `bound` and advertises `address`.
pub(super) fn found(
    settings: &NodeSettings,
    cluster: u128,
    (bound, address): (SocketAddr, &str),
    folder: &Path,
) -> Result<Trusted, NodeError> {
    let given_shards = vec![vec![address.to_owned()]];
    let given_token = settings.token.as_deref().filter(|token| !token.is_empty());
    if let Some(files) = &settings.tls.files {
        let membership = Membership::new(cluster, given_token.map(str::to_owned)).map_err(refused)?;
        let tls = Tls::of_files(files).map_err(refused)?;
        return Ok((membership.with_tls(tls), given_token.unwrap_or_default().to_owned(), given_shards));
    }
    let mut token: JoinToken = match given_token {
        Some(token) => token.parse().map_err(refused)?,
        None => {
            let secret = super::detect::fresh_token().map_err(|error| NodeError::Refused(error.to_string()))?;
            JoinToken { secret, fingerprint: None }
        }
    };
    let mut tls = Tls::off();
    if settings.tls.always || is_beyond_loopback(bound) || token.fingerprint.is_some() {
        let folder = settings.gcs_folder.as_deref().unwrap_or(folder);
        let known = match token.derived_identity() {
            Some(derived) => Some(derived),
            None => identity_in(folder)?,
        };
        let identity = match (known, token.fingerprint) {
            (None, None) => Identity::at(&folder.join(IDENTITY)).map_err(refused)?,
            (Some(identity), None) => identity,
            (Some(identity), Some(fingerprint)) if fingerprint == identity.fingerprint() => identity,
            _ => {
                return Err(NodeError::Refused(format!(
                    "the token names another certificate than the one in {}. For a new or restored cluster, unset ACTINIC_TOKEN, or \
                     pass only the secret (the part before .sha256-). To join the token's cluster, start its other nodes first. If \
                     this folder was moved or copied, put FOLDER.identity.pem from beside the original at that path",
                    folder.join(IDENTITY).display()
                )))
            }
        };
        token.fingerprint = Some(identity.fingerprint());
        tls = Tls::of_identity(identity).map_err(refused)?;
    }
    let membership = Membership::new(cluster, Some(token.secret.clone())).map_err(refused)?;
    Ok((membership.with_tls(tls), token.to_string(), given_shards))
}

/// The certificate of a node with this folder. Release a10b2ba6 keeps the certificate beside the folder; such a certificate is copied
/// into the folder.
fn identity_in(folder: &Path) -> Result<Option<Identity>, NodeError> {
    let inside = folder.join(IDENTITY);
    let mut beside = folder.as_os_str().to_owned();
    beside.push(".identity.pem");
    if !inside.exists() && Path::new(&beside).exists() {
        let identity = Identity::at(Path::new(&beside)).map_err(refused)?;
        identity.keep(&inside)?;
    }
    if !inside.exists() {
        return Ok(None);
    }
    Identity::at(&inside).map(Some).map_err(refused)
}

/// Credentials of a process that has not learned the id of its cluster yet.
pub(super) fn of_caller(token: Option<String>, files: Option<&TlsFiles>) -> Result<Membership, NodeError> {
    let mut credentials = Membership::new(0, token).map_err(refused)?;
    if let Some(files) = files {
        credentials.tls = Tls::of_files(files).map_err(refused)?;
    }
    Ok(credentials)
}

/// A token that needs no running cluster.
///
/// # Errors
/// The system has no random bytes.
pub fn new_token() -> Result<String, NodeError> {
    let secret = super::detect::fresh_token().map_err(|error| NodeError::Refused(error.to_string()))?;
    let token = JoinToken::deriving(&secret).map_err(refused)?;
    Ok(token.to_string())
}

/// Rewrites the current and the previous token as the cluster prints them, so that they can be compared. An empty token counts as none.
pub(super) fn normalise(settings: &mut NodeSettings, options: &mut NodeOptions) -> Result<(), NodeError> {
    for token in [&mut settings.token, &mut options.previous_token] {
        if let Some(given) = token.take()
            && !given.is_empty()
        {
            let parsed: JoinToken = given.parse().map_err(refused)?;
            *token = Some(parsed.to_string());
        }
    }
    if options.previous_token == settings.token {
        options.previous_token = None;
    }
    Ok(())
}

/// Credentials of a node that has not found its cluster. With them, the node can answer callers only if the certificate comes from
/// files or derives from the token.
pub(super) fn of_newcomer(settings: &NodeSettings, options: &NodeOptions) -> Result<Membership, NodeError> {
    let files = settings.tls.files.as_ref();
    let current = of_token(settings.token.as_deref(), files)?;
    let Some(previous_token) = &options.previous_token else { return Ok(current) };
    let previous = of_token(Some(previous_token), files)?;
    current.with_previous(previous).map_err(refused)
}

/// As [`of_caller`]. Without `files`, the credentials also get the certificate that derives from the token, if there is one.
fn of_token(token: Option<&str>, files: Option<&TlsFiles>) -> Result<Membership, NodeError> {
    let credentials = of_caller(token.map(str::to_owned), files)?;
    if files.is_none()
        && let Some(token) = token
        && let Ok(token) = token.parse::<JoinToken>()
        && let Some(identity) = token.derived_identity()
    {
        let tls = Tls::of_identity(identity).map_err(refused)?;
        return Ok(credentials.with_tls(tls));
    }
    Ok(credentials)
}

/// Credentials of a node that joins the cluster of `nodes` (separated by commas).
pub(super) fn join(settings: &NodeSettings, options: &NodeOptions, nodes: &str) -> Result<Trusted, NodeError> {
    let credentials = of_newcomer(settings, options)?;
    let (cluster, shards) = members::discover(nodes, &credentials)?;
    let membership = with_identity(Membership { cluster, previous: None, ..credentials }, settings, nodes)?;
    Ok((membership, settings.token.clone().unwrap_or_default(), shards))
}

/// Adds the previous credentials, if the token is rotated.
pub(super) fn with_previous(
    membership: Membership,
    settings: &NodeSettings,
    options: &NodeOptions,
    nodes: &str,
) -> Result<Membership, NodeError> {
    let Some(token) = &options.previous_token else { return Ok(membership) };
    let newcomer = of_newcomer(settings, options)?;
    let Some(previous) = newcomer.previous else { return Ok(membership) };
    let mut previous = Membership { cluster: membership.cluster, ..Membership::clone(&previous) };
    let token: JoinToken = token.parse().map_err(refused)?;
    let kept = match &settings.gcs_folder {
        Some(folder) => identity_in(folder)?,
        None => None,
    };
    if let Some(identity) = kept
        && token.fingerprint == Some(identity.fingerprint())
    {
        previous.tls = Tls::of_identity(identity).map_err(refused)?;
    }
    match with_identity(previous, settings, nodes) {
        Ok(previous) => membership.with_previous(previous).map_err(refused),
        // In the second round of a rotation, there may be no node left that hands out the previous certificate.
        Err(NodeError::Net(error)) if error.is_about_credentials() => Ok(membership),
        Err(error) => Err(error),
    }
}

/// The label that lists the beginnings of the fingerprints in a node's tokens, separated by a dot. Fingerprints are no secret.
pub const TOKENS_LABEL: &str = "actinic/tokens";

/// Labels a new node with its tokens. Refuses the node if it shares no token with some living node, since the two could not connect.
pub(super) fn announce_tokens(spec: &mut NodeSpec, tokens: [Option<&str>; 2], gcs: &GcsPort) -> Result<(), NodeError> {
    let own_fingerprints: Vec<String> = tokens.into_iter().flatten().filter_map(short_fingerprint).collect();
    if own_fingerprints.is_empty() {
        return Ok(());
    }
    spec.labels.insert(TOKENS_LABEL.to_owned(), own_fingerprints.join("."));
    let nodes = gcs.nodes().map_err(|error| NodeError::Refused(error.to_string()))?;
    let shares_no_token = |label: &String| !own_fingerprints.iter().any(|fingerprint| label.contains(fingerprint));
    let others = nodes.iter().filter(|node| node.is_alive() && node.spec.address != spec.address);
    let unreachable = others.filter(|node| node.spec.labels.get(TOKENS_LABEL).is_some_and(shares_no_token));
    let addresses: Vec<&str> = unreachable.map(|node| node.spec.address.as_str()).collect();
    if addresses.is_empty() {
        return Ok(());
    }
    Err(NodeError::Refused(format!(
        "the rotation of the token is not complete: this node has no token in common with {}. Keep the old \
         one in ACTINIC_PREVIOUS_TOKEN until all nodes have the new one",
        addresses.join(", ")
    )))
}

/// The beginning of the fingerprint in a token.
fn short_fingerprint(token: &str) -> Option<String> {
    let token: JoinToken = token.parse().ok()?;
    let fingerprint = token.fingerprint?;
    Some(format!("{:.8}", fingerprint.to_string()))
}

/// Requests the certificate from one of `nodes`, if the credentials only name it.
fn with_identity(credentials: Membership, settings: &NodeSettings, nodes: &str) -> Result<Membership, NodeError> {
    if !credentials.tls.is_on() || credentials.tls.can_answer() {
        return Ok(credentials);
    }
    let identity = identity_of(nodes, &credentials)?;
    if let Some(folder) = &settings.gcs_folder {
        identity.keep(&folder.join(IDENTITY))?;
    }
    let tls = Tls::of_identity(identity).map_err(refused)?;
    Ok(credentials.with_tls(tls))
}

/// The cluster's certificate, from the first of `nodes` that answers.
fn identity_of(nodes: &str, membership: &Membership) -> Result<Identity, NodeError> {
    let mut last_error = None;
    for node in each_of(nodes) {
        match ask_identity(node, membership) {
            Ok(identity) => return Ok(identity),
            Err(error) => last_error = Some(error.into()),
        }
    }
    let no_address = || NodeError::NoCluster { address: nodes.to_owned(), why: "no address was given".to_owned() };
    Err(last_error.unwrap_or_else(no_address))
}
