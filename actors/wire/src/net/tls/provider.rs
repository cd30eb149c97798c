//! The cryptography of TLS with the feature `tls-ring`. It neither reads nor installs the default provider of the process.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

use super::TlsError;

/// The provider for all connections of Actinic.
///
/// # Errors
/// None with this feature.
#[allow(deprecated, reason = "the other provider of rustls, aws-lc, is a large build in C")]
pub fn provider() -> Result<Arc<CryptoProvider>, TlsError> {
    Ok(Arc::new(rustls::crypto::ring::default_provider()))
}
