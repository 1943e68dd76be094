//! Credential lookup in Docker's `config.json`.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use secrecy::{SecretString, zeroize::Zeroizing};
use serde::Deserialize;

use super::{Credential, matches_registry};

/// A source of credentials.
#[derive(Debug)]
pub(super) enum Source {
    /// An entry in the file itself.
    Entry(Credential),
    /// An entry with an identity token instead of a password.
    IdentityToken,
    /// A credential helper.
    Helper {
        /// The binary's name without the `docker-credential-` prefix.
        name: String,
        /// The key under which the helper stores the registry.
        server: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
    #[serde(default)]
    cred_helpers: BTreeMap<String, String>,
    #[serde(default)]
    creds_store: String,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    auth: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
    #[serde(default, rename = "identitytoken")]
    identity_token: Option<String>,
}

/// Returns the credential sources for a registry in lookup order, or `None` if the file is
/// malformed.
pub(super) fn sources(text: &str, registry: &str) -> Option<Vec<Source>> {
    let config: Config = serde_json::from_str(text).ok()?;
    let entry = config.auths.into_iter().find(|(key, _)| matches_registry(key, registry));
    let helper = config.cred_helpers.into_iter().find(|(key, _)| matches_registry(key, registry));
    let name = helper.map_or(config.creds_store, |(_, name)| name);
    // Helpers key a registry by the name typed at login, which remains as an empty `auths` entry.
    let server = match &entry {
        Some((key, _)) => key.clone(),
        None if registry == "docker.io" => "https://index.docker.io/v1/".to_owned(),
        None => registry.to_owned(),
    };
    let helper = (!name.is_empty()).then_some(Source::Helper { name, server });
    let entry = entry.and_then(|(_, entry)| entry.into_source());
    Some(helper.into_iter().chain(entry).collect())
}

impl Entry {
    fn into_source(self) -> Option<Source> {
        let decoded = BASE64_STANDARD.decode(self.auth.trim()).ok().map(Zeroizing::new);
        let text = decoded.as_ref().and_then(|bytes| std::str::from_utf8(bytes).ok());
        let (username, password) = match text.and_then(|text| text.split_once(':')) {
            // Old Docker versions append NUL bytes to the password.
            Some((name, password)) => (name.to_owned(), password.trim_end_matches('\0').to_owned()),
            None => (self.username, self.password),
        };
        if password.is_empty() && self.identity_token.is_some_and(|it| !it.is_empty()) {
            return Some(Source::IdentityToken);
        }
        let password = SecretString::from(password);
        (!username.is_empty()).then_some(Source::Entry(Credential { username, password }))
    }
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    const CONFIG: &str = r#"{
        "auths": {
            "https://index.docker.io/v1/": {"auth": "bWU6YTpi"},
            "localhost:5000": {"auth": "bWU6YTpi", "email": "x"},
            "plain.example.com": {"username": "you", "password": "c"},
            "empty.example.com": {}
        },
        "credHelpers": {"cloud.example.com": "cloud"},
        "HttpHeaders": {"X": "Y"}
    }"#;

    fn found(config: &str, registry: &str) -> Vec<String> {
        let reported = |source| match source {
            Source::Entry(it) => format!("{} {}", it.username, it.password.expose_secret()),
            Source::IdentityToken => "identity token".to_owned(),
            Source::Helper { name, server } => format!("ask {name} for {server}"),
        };
        sources(config, registry).unwrap().into_iter().map(reported).collect()
    }

    #[test]
    fn passwords_are_found_as_docker_finds_them() {
        assert_eq!(found(CONFIG, "localhost:5000"), ["me a:b"]);
        assert_eq!(found(CONFIG, "docker.io"), ["me a:b"]);
        assert_eq!(found(CONFIG, "plain.example.com"), ["you c"]);
        assert_eq!(found(CONFIG, "cloud.example.com"), ["ask cloud for cloud.example.com"]);
        for registry in ["empty.example.com", "localhost", "other.example.com"] {
            assert!(found(CONFIG, registry).is_empty(), "{registry}");
        }
        let stored =
            CONFIG.replace("\"HttpHeaders\"", "\"credsStore\": \"desktop\", \"HttpHeaders\"");
        assert_eq!(found(&stored, "localhost:5000"), ["ask desktop for localhost:5000", "me a:b"]);
        assert_eq!(found(&stored, "docker.io")[0], "ask desktop for https://index.docker.io/v1/");
        assert_eq!(found(&stored, "cloud.example.com"), ["ask cloud for cloud.example.com"]);
        assert!(sources("{", "a").is_none() && sources("{}", "a").unwrap().is_empty());
    }
}
