//! Webhook payloads and the repository they refer to.

use serde_json::Value;

/// Maximum payload bytes to buffer. A push is usually a few kilobytes, or megabytes if it changes
/// thousands of files.
pub(super) const MAX_BUFFERED_BYTES: usize = 1 << 20;

/// A bounded buffer for a payload.
#[derive(Default)]
pub(super) struct PayloadBuffer {
    bytes: Vec<u8>,
    overflowed: bool,
}

impl PayloadBuffer {
    /// Appends a chunk, or discards the payload if it exceeds the limit.
    pub(super) fn add(&mut self, chunk: &[u8]) {
        if self.overflowed || self.bytes.len() + chunk.len() > MAX_BUFFERED_BYTES {
            *self = Self { bytes: Vec::new(), overflowed: true };
        } else {
            self.bytes.extend_from_slice(chunk);
        }
    }

    /// Returns the payload if it fit in the buffer.
    pub(super) fn into_bytes(self) -> Option<Vec<u8>> {
        (!self.overflowed).then_some(self.bytes)
    }
}

/// Returns all URLs of the repository in a payload, normalized.
pub(super) fn repository_urls(message: &Value) -> Vec<String> {
    const FIELDS: [&str; 8] = [
        "clone_url",
        "ssh_url",
        "git_url",
        "html_url",
        "git_http_url",
        "git_ssh_url",
        "web_url",
        "url",
    ];
    let objects = ["repository", "project"].map(|object| &message[object]);
    let found = objects.into_iter().flat_map(|object| FIELDS.map(|field| &object[field]));
    // Bitbucket Cloud has a link to its page, Bitbucket Data Center a list of clone addresses.
    let links = &message["repository"]["links"];
    let links = links["clone"].as_array().into_iter().flatten().chain([&links["html"]]);
    found
        .chain(links.map(|link| &link["href"]))
        .filter_map(Value::as_str)
        .map(normalize_url)
        .collect()
}

/// Normalizes a repository URL to lowercase `host/path`, independent of the protocol.
pub(super) fn normalize_url(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let is_url = rest.len() != address.len();
    let (authority, path) = match rest.split_once(if is_url { '/' } else { ':' }) {
        Some((authority, path)) => (authority, path),
        None => (rest, ""),
    };
    let authority = authority.rsplit('@').next().unwrap_or(authority);
    let host = authority.split(':').next().unwrap_or(authority).to_lowercase();
    // Git hosts offer SSH on port 443 under separate host names.
    let host = match host.as_str() {
        "ssh.github.com" => "github.com",
        "altssh.gitlab.com" => "gitlab.com",
        "altssh.bitbucket.org" => "bitbucket.org",
        host => host,
    };
    let path = path.trim_matches('/').to_lowercase();
    format!("{host}/{}", path.strip_suffix(".git").unwrap_or(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_repository_has_many_addresses() {
        let addresses = [
            "https://github.com/org/app.git",
            "ssh://git@ssh.github.com:443/Org/App.git",
            "git@github.com:org/app.git",
            "ssh://git@GitHub.com:22/org/app",
            "https://me:secret@github.com/org/app/",
        ];
        for address in addresses {
            assert_eq!(normalize_url(address), "github.com/org/app", "{address}");
        }
        assert_ne!(normalize_url("https://github.com/org/other"), "github.com/org/app");
    }
}
