//! `Membership`: what a process needs to call the other processes of its cluster or service, and to admit their calls.

use std::sync::Arc;

use super::{
    frame::{Handshake, Purpose, Refusal, Token},
    tls::{JoinToken, Tls, TokenError},
};

/// A cluster, and the credentials of its members.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The cluster's id.
    pub cluster: u128,
    /// The cluster's token, if it has one.
    pub token: Option<Token>,
    /// How connections of the cluster are encrypted.
    pub tls: Tls,
    /// While the token is rotated: the credentials that some members still have.
    pub previous: Option<Arc<Membership>>,
}

impl Membership {
    /// The membership of a cluster with its join token. If the token names a certificate, only that one is accepted.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn new(cluster: u128, token: Option<String>) -> Result<Self, TokenError> {
        let Some(token) = token else { return Ok(Self { cluster, token: None, tls: Tls::off(), previous: None }) };
        let JoinToken { secret, fingerprint } = token.parse()?;
        let tls = match fingerprint {
            Some(fingerprint) => Tls::pinned(fingerprint)?,
            None => Tls::off(),
        };
        let token = Token::new(secret).map_err(|_| TokenError::Empty)?;
        Ok(Self { cluster, token: Some(token), tls, previous: None })
    }

    /// The same membership with this encryption.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls, ..self }
    }

    /// The same membership, which also accepts and tries earlier credentials.
    ///
    /// # Errors
    /// [`TokenError::Tls`].
    pub fn with_previous(self, previous: Self) -> Result<Self, TokenError> {
        let tls = self.tls.also_presenting(&previous.tls)?;
        Ok(Self { tls, previous: Some(Arc::new(previous)), ..self })
    }

    /// The request of a caller of this cluster.
    #[must_use]
    pub fn hello(&self, purpose: Purpose) -> Handshake {
        Handshake { cluster: self.cluster, purpose }
    }

    /// Checks that the caller expects this cluster. The caller has already proved the token.
    ///
    /// # Errors
    /// [`Refusal::Cluster`].
    pub fn admit(&self, hello: &Handshake) -> Result<(), Refusal> {
        if hello.cluster != self.cluster {
            return Err(Refusal::Cluster { asked: hello.cluster, here: self.cluster });
        }
        Ok(())
    }
}
