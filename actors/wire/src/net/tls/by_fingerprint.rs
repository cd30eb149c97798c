//! Chooses the certificate that a caller expects, since a node has two certificates while its token is rotated.
//!
//! The caller names the fingerprint as an application protocol (ALPN, RFC 7301). The listener selects no protocol.

use std::sync::Arc;

use rustls::{
    crypto::CryptoProvider,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::{Fingerprint, Identity, TlsError};

#[derive(Debug)]
struct ByFingerprint {
    /// Pairs of a label and a certificate with its key. A caller sends the label to request that certificate.
    keys: Vec<(Vec<u8>, Arc<CertifiedKey>)>,
}

pub(super) fn label(fingerprint: Fingerprint) -> Vec<u8> {
    fingerprint.to_string().into_bytes()
}

/// Creates a resolver that presents one of the `identities`. A caller that names none of them gets the last one.
pub(super) fn resolver(
    identities: &[&Identity],
    provider: &CryptoProvider,
) -> Result<Arc<dyn ResolvesServerCert>, TlsError> {
    let mut keys = Vec::new();
    for identity in identities {
        let (chain, key) = identity.parts()?;
        let certified = CertifiedKey::from_der(chain, key, provider)?;
        keys.push((label(identity.fingerprint()), Arc::new(certified)));
    }
    Ok(Arc::new(ByFingerprint { keys }))
}

impl ResolvesServerCert for ByFingerprint {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let requested = hello.alpn().and_then(|mut protocols| protocols.next());
        let found = self.keys.iter().find(|(label, _)| Some(label.as_slice()) == requested);
        let (_, key) = found.or(self.keys.last())?;
        Some(key.clone())
    }
}
