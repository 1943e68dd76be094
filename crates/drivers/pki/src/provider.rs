//! The cryptography provider of all TLS configurations.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

/// Returns the provider. It is `ring`, which has no post-quantum key exchange.
#[expect(deprecated, reason = "rcgen, russh and the ciphers at rest use `ring` too")]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    PROVIDER.clone()
}

/// Makes it the provider of libraries that take none, unless the process has one.
pub fn install_provider() {
    let _ = CryptoProvider::clone(&provider()).install_default();
}
