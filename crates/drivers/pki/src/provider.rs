//! The cryptography provider of all TLS configurations.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

/// Returns the provider. It is `ring`, which has no post-quantum key exchange.
#[expect(deprecated, reason = "rcgen, russh and the ciphers at rest use `ring` too")]
pub fn provider() -> Arc<CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};

    // The library's first choice is P-384, which costs each side of a handshake about a millisecond.
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
        Arc::new(CryptoProvider { kx_groups, ..default_provider() })
    });
    PROVIDER.clone()
}

/// Makes it the provider of libraries that take none, unless the process has one.
pub fn install_provider() {
    let _ = CryptoProvider::clone(&provider()).install_default();
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_handshake_begins_with_x25519() {
        assert_eq!(super::provider().kx_groups[0].name(), rustls::NamedGroup::X25519);
    }
}
