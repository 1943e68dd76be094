//! Encodes and decodes the `X-Registry-Auth` header.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD},
};
use serde_json::{Value, json};
use smr_model::RegistryAuth;

/// The maximum length of a header that is decoded. Tokens of cloud registries are a few kilobytes.
const MAX_HEADER_BYTES: usize = 16 << 10;

/// Converts a header to a value for `registryAuth`. Returns `None` if the header has no
/// credentials. Returns `Some("")` if `registryAuth` cannot hold them: the header has only a token,
/// or is too long.
pub fn registry_auth(header: &str) -> Option<String> {
    if header.len() > MAX_HEADER_BYTES {
        return Some(String::new());
    }
    // Clients use either base64 alphabet, with or without padding.
    let header = header.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let fields: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
    let text = |name: &str| {
        let (_, value) =
            fields.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        value.as_str().filter(|text| !text.is_empty())
    };
    match (text("username"), text("password")) {
        (Some(user), Some(password)) => Some(STANDARD.encode(format!("{user}:{password}"))),
        _ => text("identitytoken").or_else(|| text("registrytoken")).map(|_| String::new()),
    }
}

/// Returns the header for these credentials.
pub fn auth_header(auth: &RegistryAuth) -> String {
    URL_SAFE.encode(json!({"username": auth.username, "password": auth.password}).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_password_becomes_registry_auth() {
        let auth = RegistryAuth { username: "ci".to_owned(), password: "p:?>~".to_owned() };
        assert_eq!(registry_auth(&auth_header(&auth)), Some(STANDARD.encode("ci:p:?>~")));
        let token = STANDARD.encode(r#"{"IdentityToken":"t"}"#);
        assert_eq!(registry_auth(&token).as_deref(), Some(""));
        for header in ["", "e30=", "bnVsbA==", "%%%"] {
            assert_eq!(registry_auth(header), None, "{header}");
        }
    }
}
