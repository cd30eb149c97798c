//! TLS to PostgreSQL, with the meanings that libpq gives to `sslmode`.

use std::sync::Arc;

use rustls::{
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{verify_tls12_signature, verify_tls13_signature, WebPkiSupportedAlgorithms},
    pki_types::{pem::PemObject, CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::ParsedCertificate,
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use tokio_postgres::{
    config::{ChannelBinding, SslMode},
    Config,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::database::Failure;

/// The values of `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
#[derive(Default)]
pub(super) struct TlsSettings {
    pub(super) mode: String,
    pub(super) roots: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

pub(super) struct Connector {
    pub(super) tls: MakeRustlsConnect,
    pub(super) mode: SslMode,
}

fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_file_iter(path).and_then(|certificates| certificates.collect());
    let found = read.map_err(|error| format!("{path} cannot be read: {error}"))?;
    if found.is_empty() {
        return Err(format!("{path} has no certificate in PEM format"));
    }
    Ok(found)
}

fn unreadable(source: &str, error: &Error) -> String {
    format!("the certificate of {source} must fit its key and have X.509 version 3; issue it with a subjectAltName ({error})")
}

impl Connector {
    pub(super) fn new(settings: &TlsSettings, config: &Config) -> Result<Self, Failure> {
        let mode = settings.mode.as_str();
        let roots = settings.roots.as_deref();
        let (ssl_mode, trusted) = match mode {
            "disable" => (SslMode::Disable, None),
            "allow" | "prefer" => (SslMode::Prefer, None),
            "require" if roots.is_none() => (SslMode::Require, None),
            "require" | "verify-ca" | "verify-full" => {
                let trusted = match roots {
                    Some(file) if file != "system" => certificates(file)?,
                    _ if mode == "verify-full" => rustls_native_certs::load_native_certs().certs,
                    _ => {
                        return Err(
                            "name the file of your authority in `sslrootcert`, or use `sslmode=verify-full`".into()
                        )
                    }
                };
                (SslMode::Require, Some(trusted))
            }
            _ => return Err("`sslmode` is disable, allow, prefer, require, verify-ca or verify-full".into()),
        };

        let provider = actinic_actors::net::tls::provider()?;
        let verifier = Verifier {
            needs_certificate: trusted.is_some() || config.get_channel_binding() == ChannelBinding::Require,
            trusted,
            checks_name: mode == "verify-full",
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut tls = match (&settings.certificate, &settings.key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let key =
                    PrivateKeyDer::from_pem_file(key).map_err(|error| format!("{key} cannot be read: {error}"))?;
                let chain = certificates(certificate)?;
                builder.with_client_auth_cert(chain, key).map_err(|error| unreadable(certificate, &error))?
            }
            _ => return Err("give both `sslcert` and `sslkey`".into()),
        };
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(Self { tls: MakeRustlsConnect::new(tls), mode: ssl_mode })
    }
}

/// The SQLSTATE class of authorization errors.
const AUTHORIZATION_ERRORS: &str = "28";

/// Whether a connection without TLS may succeed. A server can offer TLS, yet admit a user only without it. Other refusals, such as
/// those of a starting server, are no reason to give up TLS.
pub(super) fn may_concern_tls(error: &tokio_postgres::Error) -> bool {
    error.code().is_none_or(|code| code.code().starts_with(AUTHORIZATION_ERRORS))
}

#[derive(Debug)]
struct Verifier {
    /// The trusted certificates. With `None`, any server is accepted.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    /// Whether anything relies on the certificate. If nothing does, even a certificate that rustls cannot parse is accepted.
    needs_certificate: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Whether a signature is accepted without a check. That is so if the certificate is not needed and is unreadable.
    fn skips_signature_check(&self, certificate: &CertificateDer<'_>) -> bool {
        !self.needs_certificate && ParsedCertificate::try_from(certificate).is_err()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(certificate)
            .map_err(|error| Error::General(unreadable("the server", &error)))?;
        // A certificate that is itself trusted skips the chain check. A self-signed certificate is often marked as an authority, and
        // the last certificate of a chain must not be one.
        if !trusted.iter().any(|root| root == certificate) {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all)?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature_check(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.skips_signature_check(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
