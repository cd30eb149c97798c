//! Mutual proof of the cluster's token by challenge and response. The token is never sent.
//!
//! ```text
//! proof = HMAC-SHA-256(token, side ‖ nonce of the caller ‖ nonce of the listener ‖ channel ‖ body)
//! ```
//!
//! - *side* separates the two directions, so that no proof can be reflected.
//! - The *nonces* are 32 random bytes of each end, so that no recorded proof can be replayed.
//! - The *channel* binds the proof to the connection, so that a process in between cannot relay the proof. Under TLS, the channel is
//!   the exported keying material (`tls-exporter`, RFC 9266). On unencrypted loopback, it is the address that the caller connected
//!   to. Another process cannot listen at that address while the intended listener does.
//! - The *body* is the message that the proof covers: the request, or the answer.
//!
//! The caller proves first. A listener gives no proof to a caller without the token, since that caller could test guesses of a
//! short token against the proof. A program that takes over the port of an ended node does receive proofs from callers, and can test
//! guesses. So a token should be as long as a generated one (256 bits).

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

pub use super::frame::Nonce;
use super::frame::{FrameError, Token};

/// Bytes of a proof.
pub const PROOF_BYTES: usize = 32;

/// The end of a connection that makes a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The end that has opened the connection.
    Caller,
    /// The end that has accepted the connection.
    Listener,
}

impl Side {
    fn label(self) -> &'static [u8] {
        match self {
            Self::Caller => b"actinic caller\0\0",
            Self::Listener => b"actinic listener",
        }
    }
}

/// Random bytes from the system, for secrets and nonces.
///
/// # Errors
/// The system provides no random bytes.
pub fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|_| std::io::Error::other("the system has no random bytes"))?;
    Ok(bytes)
}

/// The input of the proofs for one connection.
#[derive(Clone, Debug)]
pub struct Challenge {
    /// The caller's nonce.
    pub caller: Nonce,
    /// The listener's nonce.
    pub listener: Nonce,
    /// A value that is the same at both ends of the connection, and differs for any other connection.
    pub channel: Vec<u8>,
}

impl Challenge {
    fn mac(&self, side: Side, token: Option<&Token>, body: &[u8]) -> Hmac<Sha256> {
        let key: &[u8] = match token {
            Some(token) => token.as_bytes(),
            None => &[],
        };
        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("invariant: HMAC takes a key of any length");
        let length = u64::try_from(self.channel.len()).unwrap_or(u64::MAX).to_le_bytes();
        for part in [side.label(), &self.caller, &self.listener, &length, &self.channel, body] {
            mac.update(part);
        }
        mac
    }

    /// Puts a proof in front of the body.
    #[must_use]
    pub fn seal(&self, side: Side, token: Option<&Token>, body: &[u8]) -> Vec<u8> {
        let proof = self.mac(side, token, body).finalize().into_bytes();
        [&proof[..], body].concat()
    }

    /// Splits a sealed body, and returns whether its proof is valid. The check takes constant time.
    ///
    /// # Errors
    /// [`FrameError::Unproven`] if `sealed` is too short to contain a proof.
    pub fn open<'a>(
        &self,
        side: Side,
        token: Option<&Token>,
        sealed: &'a [u8],
    ) -> Result<(bool, &'a [u8]), FrameError> {
        let (proof, body) = sealed.split_first_chunk::<PROOF_BYTES>().ok_or(FrameError::Unproven)?;
        let is_valid = self.mac(side, token, body).verify_slice(proof).is_ok();
        Ok((is_valid, body))
    }
}

/// A body without a proof, for a caller that has not proved the token.
#[must_use]
pub fn unsealed(body: &[u8]) -> Vec<u8> {
    [[0; PROOF_BYTES].as_slice(), body].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn challenge() -> Challenge {
        Challenge { caller: [1; 32], listener: [2; 32], channel: b"127.0.0.1:7000".to_vec() }
    }

    fn is_proven(challenge: &Challenge, side: Side, token: &str, sealed: &[u8]) -> bool {
        let token = Token::new(token).unwrap();
        let (is_valid, _body) = challenge.open(side, Some(&token), sealed).unwrap();
        is_valid
    }

    /// Released nodes compute the proof with `ring`.
    #[test]
    fn a_proof_is_the_one_that_released_nodes_expect() {
        let input = [&b"actinic caller\0\0"[..], &[1; 32], &[2; 32], &14_u64.to_le_bytes(), b"127.0.0.1:7000body"];
        for token in [None, Some(Token::new("open sesame").unwrap())] {
            let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, token.as_ref().map_or(&[], Token::as_bytes));
            let sealed = challenge().seal(Side::Caller, token.as_ref(), b"body");
            assert_eq!(&sealed[..PROOF_BYTES], ring::hmac::sign(&key, &input.concat()).as_ref());
        }
    }

    // Guarantee: The token is never sent. Both ends of a connection prove that they have it, and the proof is valid for this connection
    // only: it cannot be reflected, replayed or relayed.
    // Also tested by `a_listener_without_the_token_is_rejected_and_never_receives_it`,
    // `a_listener_that_relays_a_handshake_to_a_node_is_not_trusted`.
    #[test]
    fn a_proof_is_valid_for_its_token_side_connection_and_body_only() {
        let sealed = challenge().seal(Side::Caller, Some(&Token::new("open sesame").unwrap()), b"body");
        assert!(is_proven(&challenge(), Side::Caller, "open sesame", &sealed));
        assert!(!is_proven(&challenge(), Side::Caller, "open barley", &sealed), "another token");
        assert!(!is_proven(&challenge(), Side::Listener, "open sesame", &sealed), "reflected");
        let replayed = Challenge { listener: [3; 32], ..challenge() };
        assert!(!is_proven(&replayed, Side::Caller, "open sesame", &sealed), "replayed");
        let relayed = Challenge { channel: b"127.0.0.1:7001".to_vec(), ..challenge() };
        assert!(!is_proven(&relayed, Side::Caller, "open sesame", &sealed), "relayed");
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(!is_proven(&challenge(), Side::Caller, "open sesame", &changed), "byte {at} changed");
        }
        assert!(!is_proven(&challenge(), Side::Caller, "open sesame", &unsealed(b"body")));
    }
}
