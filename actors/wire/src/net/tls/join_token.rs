//! The join token: the cluster's secret, with the fingerprint of its certificate.
//!
//! ```text
//! SECRET                          an unencrypted cluster on loopback
//! SECRET.sha256-FINGERPRINT       any other cluster; the fingerprint of its certificate has 64 hexadecimal digits
//! SECRET.sha256-auto              a cluster whose certificate derives from the secret
//! ```
//!
//! A token with an invalid fingerprint is an error; it is never treated as a plain secret without a fingerprint.

use std::{fmt, str::FromStr};

use super::{Fingerprint, Identity, TlsError};

/// Separates the secret from the fingerprint.
const SIGN: &str = ".sha256-";
/// The minimum length of a secret from which a certificate is derived. Any caller gets the certificate, and could use it to test
/// guesses of a short secret.
const DERIVING_BYTES_MIN: usize = 32;

/// A join token. `Debug` does not show its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The secret that all members of the cluster share.
    pub secret: String,
    /// The fingerprint of the certificate that all nodes present.
    pub fingerprint: Option<Fingerprint>,
}

/// Why a text is not a valid token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The secret is empty.
    #[error("the cluster's token is empty; give one of some length, the same everywhere")]
    Empty,
    /// The fingerprint is incomplete or mistyped.
    #[error(
        "what follows {SIGN} in the cluster's token is no fingerprint (64 hexadecimal digits); copy the whole token, as \
         `actinic token` prints it on a node of the cluster"
    )]
    Fingerprint,
    /// The certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The secret is too short for a certificate.
    #[error("a token with {SIGN}auto needs {DERIVING_BYTES_MIN} random characters before that; `actinic token --new` prints a token")]
    Short,
}

impl JoinToken {
    /// The token with the certificate that derives from `secret`.
    ///
    /// # Errors
    /// [`TokenError::Short`].
    pub fn deriving(secret: &str) -> Result<Self, TokenError> {
        if secret.len() < DERIVING_BYTES_MIN {
            return Err(TokenError::Short);
        }
        let identity = Identity::derive(secret)?;
        Ok(Self { secret: secret.to_owned(), fingerprint: Some(identity.fingerprint()) })
    }

    /// The certificate and key of the token, if they derive from its secret.
    #[must_use]
    pub fn derived_identity(&self) -> Option<Identity> {
        let fingerprint = self.fingerprint?;
        let identity = Identity::derive(&self.secret).ok()?;
        if identity.fingerprint() != fingerprint {
            return None;
        }
        Some(identity)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("fingerprint", &self.fingerprint).finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.secret)?;
        if let Some(fingerprint) = self.fingerprint {
            write!(f, "{SIGN}{fingerprint}")?;
        }
        Ok(())
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let (secret, fingerprint) = match text.rsplit_once(SIGN) {
            None => (text, None),
            Some((secret, "auto")) => return Self::deriving(secret),
            Some((secret, digits)) => {
                let fingerprint = digits.parse().map_err(|_| TokenError::Fingerprint)?;
                (secret, Some(fingerprint))
            }
        };
        if secret.is_empty() {
            return Err(TokenError::Empty);
        }
        Ok(Self { secret: secret.to_owned(), fingerprint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tokens are kept through upgrades, so neither this crate nor `rcgen` may change the certificate.
    #[test]
    fn a_secret_always_derives_the_same_certificate() {
        let token: JoinToken = "0123456789abcdef0123456789abcdef.sha256-auto".parse().unwrap();
        assert_eq!(
            token.fingerprint.unwrap().to_string(),
            "59959f8f062aed04fdaeea863f4ce172245a439ee4e7a842522b20c8fba79f46"
        );
        let reparsed: JoinToken = token.to_string().parse().unwrap();
        assert!(reparsed.derived_identity().is_some());
        let with_other_secret = JoinToken { secret: "another".to_owned(), ..token };
        assert!(with_other_secret.derived_identity().is_none());
        assert!(matches!("short.sha256-auto".parse::<JoinToken>(), Err(TokenError::Short)));
    }
}
