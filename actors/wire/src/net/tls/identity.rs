//! The certificate and key of a cluster.
//!
//! The head creates them and stores them in a file that only its user can read (mode 0600). Nodes that join receive them and
//! present the same certificate. So any node can admit others after the head is lost. Separate certificates would add no protection,
//! since a holder of the token can run any code on any node. The certificate does not expire.

use std::{
    fmt,
    io::{self, Read, Write},
    path::Path,
    str::FromStr,
};

use actinic_actors_base::{
    replace::{replace_file, Readers},
    store::files,
};
use rustls::pki_types::{pem::PemObject, CertificateDer, PrivateKeyDer};
use sha2::{Digest, Sha256};

use super::{ed25519::Ed25519Key, TlsError};
use crate::net::proof::random;

/// The name in the certificate of every cluster.
pub(super) const NAME: &str = "cluster.actinic.internal";
/// Size limit of an identity in PEM format.
pub(crate) const IDENTITY_BYTES_MAX: usize = 16 << 10;

/// The SHA-256 of a certificate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        Self(Sha256::digest(certificate).into())
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for byte in &self.0 {
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

/// The text does not have 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a fingerprint has 64 hexadecimal digits")]
pub struct NoFingerprint;

impl FromStr for Fingerprint {
    type Err = NoFingerprint;

    fn from_str(text: &str) -> Result<Self, NoFingerprint> {
        let text = text.as_bytes();
        let mut bytes = [0; 32];
        if text.len() != 2 * bytes.len() || !text.iter().all(u8::is_ascii_hexdigit) {
            return Err(NoFingerprint);
        }
        let (digit_pairs, _) = text.as_chunks::<2>();
        for (byte, digits) in bytes.iter_mut().zip(digit_pairs) {
            let digits = std::str::from_utf8(digits).map_err(|_| NoFingerprint)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| NoFingerprint)?;
        }
        Ok(Self(bytes))
    }
}

/// A certificate and its key. `Debug` shows only the fingerprint.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    pem: String,
    fingerprint: Fingerprint,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.fingerprint)
    }
}

impl Identity {
    /// Creates a new identity. Its certificate does not expire.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn make() -> Result<Self, TlsError> {
        Self::make_with(|_| {})
    }

    /// Creates an identity with other certificate parameters, for tests.
    pub(crate) fn make_with(change: impl FnOnce(&mut rcgen::CertificateParams)) -> Result<Self, TlsError> {
        let seed = random().map_err(identity_error)?;
        let key = Ed25519Key::new(seed)?;
        Self::of_key(&key, change)
    }

    /// Derives an identity from a secret, so that a token can be made before its cluster exists. Ed25519 signs without random
    /// bytes, so every node gets the same certificate.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn derive(secret: &str) -> Result<Self, TlsError> {
        let seed = Sha256::new().chain_update("actinic identity\0").chain_update(secret).finalize();
        let key = Ed25519Key::new(seed.into())?;
        Self::of_key(&key, |_| {})
    }

    fn of_key(key: &Ed25519Key, change: impl FnOnce(&mut rcgen::CertificateParams)) -> Result<Self, TlsError> {
        let mut params = rcgen::CertificateParams::new(vec![NAME.to_owned()])?;
        params.distinguished_name.push(rcgen::DnType::CommonName, "an Actinic cluster");
        params.serial_number = Some(1.into());
        change(&mut params);
        let certificate = params.self_signed(key)?;
        Self::from_pem(format!("{}{}", certificate.pem(), key.to_pem()))
    }

    /// Parses the certificate and the key.
    ///
    /// # Errors
    /// [`TlsError::Identity`].
    pub fn from_pem(pem: String) -> Result<Self, TlsError> {
        if pem.len() > IDENTITY_BYTES_MAX {
            return Err(TlsError::Identity("it is too long".to_owned()));
        }
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(identity_error)?;
        let fingerprint = Fingerprint::of(&certificate);
        let identity = Self { pem, fingerprint };
        // Fails if the key is missing or invalid.
        identity.parts()?;
        Ok(identity)
    }

    /// The certificate and the key. The text is secret.
    #[must_use]
    pub fn to_pem(&self) -> &str {
        &self.pem
    }

    /// The fingerprint that the join token contains.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    pub(super) fn parts(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
        let certificate = CertificateDer::from_pem_slice(self.pem.as_bytes()).map_err(identity_error)?;
        let key = PrivateKeyDer::from_pem_slice(self.pem.as_bytes()).map_err(identity_error)?;
        Ok((vec![certificate], key))
    }

    /// Reads the identity from a file. If the file does not exist, creates a new identity and saves it there.
    ///
    /// # Errors
    /// [`TlsError`]; also if the file belongs to another user, or others can read or change it.
    pub fn at(path: &Path) -> Result<Self, TlsError> {
        let failed = |error: io::Error| TlsError::File(path.to_owned(), error.to_string());
        match files::open_secret(path) {
            Ok(file) => {
                let mut pem = String::new();
                // The additional byte lets `from_pem` detect a file that is too long.
                file.take(IDENTITY_BYTES_MAX as u64 + 1).read_to_string(&mut pem).map_err(failed)?;
                Self::from_pem(pem)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let identity = Self::make()?;
                identity.keep(path).map_err(failed)?;
                Ok(identity)
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Writes the identity to a file that only this user can read.
    pub fn keep(&self, path: &Path) -> io::Result<()> {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        replace_file(path, Readers::Owner, &mut |file| file.write_all(self.pem.as_bytes()))
    }
}

fn identity_error(error: impl fmt::Display) -> TlsError {
    TlsError::Identity(error.to_string())
}
