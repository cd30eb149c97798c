//! The join token and the certificates of a node.
//!
//! A head generates what its settings do not provide. A joining node gets the cluster's certificate from another node, after it has
//! shown the token. So all nodes present the same certificate, and any of them can accept new nodes. [`crate::net::tls`] explains
//! how connections use it.
//!
//! Invariant: a head that other machines can reach encrypts its connections, whatever its settings say.

use std::{net::SocketAddr, path::Path};

use serde::{Deserialize, Serialize};

use super::{members, restart::IDENTITY, NodeError, NodeSettings};
use crate::net::{
    ask_identity, is_beyond_loopback,
    tls::{Identity, JoinToken, Tls, TlsFiles, TokenError},
    Membership,
};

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

/// A node's membership; the join token for others, empty if certificates replace it; and the addresses of the control store's
/// shards.
pub(super) type Trusted = (Membership, String, Vec<Vec<String>>);

/// Credentials of a new cluster's head or of a restarted node, which listens on `bound` and advertises `address`.
pub(super) fn found(
    settings: &NodeSettings,
    cluster: u128,
    (bound, address): (SocketAddr, &str),
    folder: &Path,
) -> Result<Trusted, NodeError> {
    let given_shards = vec![vec![address.to_owned()]];
    let given = settings.token.as_deref().filter(|token| !token.is_empty());
    if let Some(files) = &settings.tls.files {
        let membership = Membership::new(cluster, given.map(str::to_owned)).map_err(refused)?;
        let tls = Tls::of_files(files).map_err(refused)?;
        return Ok((membership.with_tls(tls), given.unwrap_or_default().to_owned(), given_shards));
    }
    let mut token: JoinToken = match given {
        Some(token) => token.parse().map_err(refused)?,
        None => {
            let secret = super::detect::fresh_token().map_err(|error| NodeError::Refused(error.to_string()))?;
            JoinToken { secret, fingerprint: None }
        }
    };
    let mut tls = Tls::off();
    if settings.tls.always || is_beyond_loopback(bound) || token.fingerprint.is_some() {
        let folder = settings.gcs_folder.as_deref().unwrap_or(folder);
        let identity = match (identity_in(folder)?, token.fingerprint) {
            (None, None) => Identity::at(&folder.join(IDENTITY)).map_err(refused)?,
            (Some(identity), named) if named.is_none_or(|named| named == identity.fingerprint()) => identity,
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

/// The certificate of a node with this folder. A folder of release a10b2ba6 has it beside itself, and
/// gets a copy.
fn identity_in(folder: &Path) -> Result<Option<Identity>, NodeError> {
    let inside = folder.join(IDENTITY);
    let mut beside = folder.as_os_str().to_owned();
    beside.push(".identity.pem");
    if !inside.exists() && Path::new(&beside).exists() {
        Identity::at(Path::new(&beside)).map_err(refused)?.keep(&inside)?;
    }
    inside.exists().then(|| Identity::at(&inside).map_err(refused)).transpose()
}

/// Credentials of a process that has not learned the id of its cluster yet.
pub(super) fn of_caller(token: Option<String>, files: Option<&TlsFiles>) -> Result<Membership, NodeError> {
    let mut credentials = Membership::new(0, token).map_err(refused)?;
    if let Some(files) = files {
        credentials.tls = Tls::of_files(files).map_err(refused)?;
    }
    Ok(credentials)
}

/// Credentials of a node that joins the cluster of `nodes` (separated by commas).
pub(super) fn join(settings: &NodeSettings, nodes: &str) -> Result<Trusted, NodeError> {
    let token = settings.token.clone().filter(|token| !token.is_empty());
    let credentials = of_caller(token.clone(), settings.tls.files.as_ref())?;
    let (cluster, shards) = members::discover(nodes, &credentials)?;
    let mut membership = Membership { cluster, ..credentials };
    if membership.tls.is_on() && !membership.tls.can_answer() {
        let identity = identity_of(nodes, &membership)?;
        if let Some(folder) = &settings.gcs_folder {
            identity.keep(&folder.join(IDENTITY))?;
        }
        membership.tls = Tls::of_identity(identity).map_err(refused)?;
    }
    Ok((membership, token.unwrap_or_default(), shards))
}

/// The cluster's certificate, from the first of `nodes` that answers.
fn identity_of(nodes: &str, membership: &Membership) -> Result<Identity, NodeError> {
    let mut failed = None;
    for node in nodes.split(',').map(str::trim).filter(|node| !node.is_empty()) {
        match ask_identity(node, membership) {
            Ok(identity) => return Ok(identity),
            Err(error) => failed = Some(error.into()),
        }
    }
    let no_address = || NodeError::NoCluster { address: nodes.to_owned(), why: "no address was given".to_owned() };
    Err(failed.unwrap_or_else(no_address))
}
