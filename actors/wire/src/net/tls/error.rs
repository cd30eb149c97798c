//! Errors of certificates and of TLS connections. Each says what to do.

use std::{io, path::PathBuf};

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file is not readable or not valid.
    #[error("{0} cannot be used: {1}; it has to be a PEM file that this user can read")]
    File(PathBuf, String),
    /// The cluster's own certificate is invalid.
    #[error("the cluster's certificate and key are invalid: {0}")]
    Identity(String),
    /// The program has chosen no cryptography.
    #[error(
        "TLS has no provider; enable Actinic's feature `tls-ring`, or install one at the start of `main`, as with \
         `rustls::crypto::aws_lc_rs::default_provider().install_default()`"
    )]
    NoProvider,
    /// A certificate could not be created.
    #[error("cannot create a certificate: {0}")]
    Made(#[from] rcgen::Error),
    /// rustls rejects the certificate or the key.
    #[error("the certificate, its key and the CA do not fit together: {0}")]
    Rustls(#[from] Error),
    /// rustls rejects the CA.
    #[error("the CA cannot be used: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// Why a secure connection was not established.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The fingerprint differs from the one in the token.
    #[error(
        "its certificate is not the one that the token names: the token was rotated, another cluster answers there, or \
         another machine intercepts the connection; compare with what `actinic token` prints on a node of the cluster"
    )]
    Fingerprint,
    /// The certificate has expired or is not valid yet.
    #[error("its certificate has expired, or is not valid yet; renew it, and check the clocks of both machines")]
    Dates,
    /// Another CA has signed the certificate.
    #[error("its certificate was not signed by the CA that was given (--tls-ca)")]
    Issuer,
    /// The certificate belongs to another host.
    #[error("its certificate is not for this address; issue it for the host or IP address that nodes are called by")]
    Name,
    /// The other side rejects this side's certificate.
    #[error("it rejects the certificate presented here ({0:?}); give one that its CA signed: --tls-cert, --tls-key")]
    Refused(AlertDescription),
    /// The other side does not use TLS.
    #[error(
        "it does not answer in TLS, as the token or --tls-ca demand; if the cluster there is a plain one on loopback, use \
         the token that `actinic token` prints there"
    )]
    Plaintext,
    /// Any other error of rustls.
    #[error("TLS failed: {0}")]
    Other(Error),
}

impl HandshakeError {
    /// The TLS error behind an I/O error, if there is one.
    pub(crate) fn of(error: &io::Error) -> Option<Self> {
        let error = error.get_ref()?.downcast_ref::<Error>()?;
        Some(match error {
            Error::InvalidCertificate(defect) => match defect {
                CertificateError::ApplicationVerificationFailure => Self::Fingerprint,
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => Self::Dates,
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => Self::Name,
                CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::Issuer,
                _ => Self::Other(error.clone()),
            },
            Error::AlertReceived(alert) => match alert {
                AlertDescription::CertificateRequired
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateUnknown
                | AlertDescription::BadCertificate
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::UnknownCA
                | AlertDescription::DecryptError
                | AlertDescription::AccessDenied => Self::Refused(*alert),
                _ => Self::Other(error.clone()),
            },
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => Self::Plaintext,
            _ => Self::Other(error.clone()),
        })
    }

    /// As [`HandshakeError::of`], for the start of TLS: if the peer closes the connection at that point, it speaks another protocol.
    pub(crate) fn at_begin(error: &io::Error) -> Option<Self> {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        if let Some(tls_error) = Self::of(error) {
            return Some(tls_error);
        }
        match error.kind() {
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof => Some(Self::Plaintext),
            _ => None,
        }
    }

    /// Whether another attempt would fail in the same way.
    pub(crate) fn is_final(&self) -> bool {
        !matches!(self, Self::Other(_))
    }
}

/// Rewords a read error. If the other process was killed, rustls only reports a missing `close_notify`.
pub fn plainly(error: io::Error) -> io::Error {
    match error.kind() {
        // The error of rustls has an inner error, and an error of the system has none.
        io::ErrorKind::UnexpectedEof if error.get_ref().is_some() => {
            io::Error::new(error.kind(), "the other process has ended, or the connection was cut")
        }
        _ => error,
    }
}
