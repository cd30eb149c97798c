//! The answer of a node to the [first message](super::hello) of a driver or worker.

use super::*;
use crate::net::{
    tls::{Identity, Tls, TokenError},
    Membership,
};

/// The answer to a driver or a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HelloReply {
    /// The id of the connecting process from now on.
    pub process: ProcessId,
    /// The job that the process belongs to.
    pub code: JobCode,
    /// The path of the Unix socket on which the process must listen for peer connections.
    pub listen: String,
    pub cluster: u128,
    /// The join token, if the cluster has one.
    pub token: Option<String>,
    /// Certificate files of the node, if the operator provides them.
    pub tls_files: Option<crate::net::tls::TlsFiles>,
    /// Addresses of each shard of the control store.
    pub gcs: Vec<Vec<String>>,
    /// The head, which manages detached actors.
    pub head: NodeId,
    /// The cluster's certificate and key, for workers; `None` if there is no certificate or the operator provides it.
    pub identity: Option<String>,
    /// The host on which a worker can accept connections from other machines.
    pub host: Option<String>,
    /// The previous `token` and `identity`, while the token is rotated.
    pub previous: Option<(String, Option<String>)>,
}

impl HelloReply {
    /// The membership of an accepted process: the cluster's id, token and certificates.
    ///
    /// # Errors
    /// The token or a certificate is invalid.
    pub fn membership(&self) -> Result<Membership, TokenError> {
        let membership = self.membership_of(self.token.as_ref(), self.identity.as_ref())?;
        let Some((token, identity)) = &self.previous else { return Ok(membership) };
        let previous = self.membership_of(Some(token), identity.as_ref())?;
        membership.with_previous(previous)
    }

    fn membership_of(&self, token: Option<&String>, identity: Option<&String>) -> Result<Membership, TokenError> {
        let membership = Membership::new(self.cluster, token.cloned())?;
        let tls = if let Some(files) = &self.tls_files {
            Tls::of_files(files)?
        } else if let Some(pem) = identity {
            let identity = Identity::from_pem(pem.clone())?;
            Tls::of_identity(identity)?
        } else {
            return Ok(membership);
        };
        Ok(membership.with_tls(tls))
    }
}
