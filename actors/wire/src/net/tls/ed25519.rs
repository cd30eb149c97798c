//! `Ed25519Key`: signs a certificate with the provider of rustls, so that `rcgen` needs no cryptography of its own.

use rustls::{pki_types::PrivatePkcs8KeyDer, sign::Signer, SignatureScheme};

use super::{provider, TlsError};

/// The bytes that precede the 32 bytes of a private key in PKCS #8 (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

pub(super) struct Ed25519Key {
    pkcs8: Vec<u8>,
    public: [u8; 32],
    signer: Box<dyn Signer>,
}

impl Ed25519Key {
    pub(super) fn new(private: [u8; 32]) -> Result<Self, TlsError> {
        let pkcs8 = [&PKCS8_PREFIX[..], &private].concat();
        let der = PrivatePkcs8KeyDer::from(pkcs8.clone());
        let provider = provider()?;
        let key = provider.key_provider.load_private_key(der.into())?;
        let unsupported = || TlsError::Identity("the provider of rustls cannot sign with Ed25519".to_owned());
        // The public key is the last 32 bytes of the `SubjectPublicKeyInfo`.
        let key_info = key.public_key().ok_or_else(unsupported)?;
        let public = key_info.last_chunk().copied().ok_or_else(unsupported)?;
        let signer = key.choose_scheme(&[SignatureScheme::ED25519]).ok_or_else(unsupported)?;
        Ok(Self { pkcs8, public, signer })
    }

    pub(super) fn to_pem(&self) -> String {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        pem::encode_config(&pem::Pem::new("PRIVATE KEY", self.pkcs8.clone()), config)
    }
}

impl rcgen::PublicKeyData for Ed25519Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ED25519
    }
}

impl rcgen::SigningKey for Ed25519Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A join token has the fingerprint of a derived certificate. Released nodes sign that certificate with a key of `rcgen`.
    #[test]
    fn a_certificate_is_the_one_that_released_nodes_derive() {
        let key = Ed25519Key::new([7; 32]).unwrap();
        let der = PrivatePkcs8KeyDer::from(key.pkcs8.clone());
        let rcgen_key = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&der, &rcgen::PKCS_ED25519).unwrap();
        let params = rcgen::CertificateParams::new(vec!["name".to_owned()]).unwrap();
        assert_eq!(params.self_signed(&key).unwrap().pem(), params.self_signed(&rcgen_key).unwrap().pem());
        assert_eq!(key.to_pem(), rcgen_key.serialize_pem());
    }
}
