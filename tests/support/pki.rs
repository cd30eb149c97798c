//! A CA as an operator would have it, for tests of encryption.
//!
//! Its key and the certificates that it has issued are in a folder, which is removed on drop. It does not depend on
//! Actinic, because the tests of several packages use it.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// The CA and the folder of its files.
pub(crate) struct Pki {
    folder: tempfile::TempDir,
    params: CertificateParams,
    key: KeyPair,
}

/// The files of the CA's certificate, of an issued certificate, and of the key of the latter.
pub(crate) struct Issued {
    pub(crate) ca: PathBuf,
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl Pki {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let pki = Self { folder, params, key };
        std::fs::write(pki.at("ca.pem"), pki.params.self_signed(&pki.key).unwrap().pem()).unwrap();
        pki
    }

    /// The path for a file with this name.
    pub(crate) fn at(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Issues a certificate for `host`, in files with this name.
    pub(crate) fn issue(&self, name: &str, host: &str, change: impl FnOnce(&mut CertificateParams)) -> Issued {
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).unwrap();
        let issued = Issued {
            ca: self.at("ca.pem"),
            cert: self.at(&format!("{name}.cert")),
            key: self.at(&format!("{name}.key")),
        };
        std::fs::write(&issued.cert, cert.pem()).unwrap();
        std::fs::write(&issued.key, key.serialize_pem()).unwrap();
        issued
    }
}
