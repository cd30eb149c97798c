//! The cryptography of TLS without the feature `tls-ring`: the provider that the program has installed in rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// The provider for all connections of Actinic.
///
/// # Errors
/// If the program has installed none.
pub fn provider() -> Result<Arc<CryptoProvider>, TlsError> {
    CryptoProvider::get_default().cloned().ok_or(TlsError::NoProvider)
}
