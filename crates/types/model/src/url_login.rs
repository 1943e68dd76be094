//! The credentials in a URL.

/// Returns whether a URL has a password with an unescaped `/`, as half of all base64 texts do. A parser
/// takes the start of that password for a port, and quotes it in its error.
pub(crate) fn has_slash_in_password(address: &str) -> bool {
    let parts = address.split_once("://").and_then(|(_, rest)| rest.split_once('/'));
    let Some((authority, path)) = parts else { return false };
    let port = authority.split_once(':').map(|(_, port)| port.parse::<u16>());
    path.contains('@') && !authority.contains(['@', '[']) && matches!(port, Some(Err(_)))
}
