//! Pack references: registry, repository and version.

use std::{fmt, net::IpAddr, str::FromStr};

use crate::digest::Digest;

/// The registry for references that name none.
pub const DEFAULT_REGISTRY: &str = "registry.simplecontainer.io";

/// A pack reference: `registry/repository` and an optional version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// The registry host, with its port if that is not the default.
    pub registry: String,
    /// Path of the repository in the registry.
    pub repository: String,
    /// The version, or `None` for all versions.
    pub version: Option<Version>,
}

/// A version within a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Version {
    /// A tag, which may move.
    Tag(String),
    /// An immutable content digest.
    Digest(Digest),
}

/// An error from parsing a reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReferenceError {
    /// The scheme is not `oci`.
    #[error("invalid reference `{text}`: expected `oci://`, found `{scheme}://`")]
    Scheme {
        /// The input.
        text: String,
        /// Its scheme.
        scheme: String,
    },
    /// The repository is missing.
    #[error("invalid reference `{text}`: the repository is missing")]
    NoRepository {
        /// The input.
        text: String,
    },
    /// The registry is not a valid host name.
    #[error("invalid registry `{registry}`: expected `HOST` or `HOST:PORT`")]
    Registry {
        /// The invalid name.
        registry: String,
    },
    /// The repository name is invalid.
    #[error(
        "invalid repository `{repository}`: each component must consist of lower-case letters and digits, optionally \
         separated by `.`, `_` or `-`"
    )]
    Repository {
        /// The invalid name.
        repository: String,
    },
    /// The tag is invalid.
    #[error(
        "invalid version `{tag}`: expected 1 to 128 letters, digits, `.`, `_`, `-` and `+`, not starting with `.`, `-` or `+`"
    )]
    Tag {
        /// The invalid tag.
        tag: String,
    },
    /// The digest is invalid.
    #[error(transparent)]
    Digest(#[from] crate::NotADigest),
}

impl ReferenceError {
    /// Returns a hint for fixing the error.
    pub fn hint(&self) -> String {
        match self {
            Self::Registry { .. } => "write it as `registry.example.com` or `localhost:5000`",
            Self::Tag { .. } => "use a version such as `1.2.3`",
            _ => "write `GROUP/NAME:VERSION`, or `oci://HOST/GROUP/NAME:VERSION` for another registry",
        }
        .to_owned()
    }
}

impl Reference {
    /// Parses `[oci://]host[:port]/path/name[:tag|@sha256:digest]`. A name without a host refers to
    /// the registry `default`.
    ///
    /// # Errors
    /// [`ReferenceError`] identifies the invalid part.
    pub fn parse(text: &str, default: &str) -> Result<Self, ReferenceError> {
        let no_repository = || ReferenceError::NoRepository { text: text.to_owned() };
        let (has_host, rest) = match text.split_once("://") {
            Some(("oci", rest)) => (true, rest),
            Some((scheme, _)) => {
                return Err(ReferenceError::Scheme { text: text.into(), scheme: scheme.into() });
            }
            None => (false, text),
        };
        let (rest, digest) = match rest.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse::<Digest>()?)),
            None => (rest, None),
        };
        let (registry, rest) = match rest.split_once('/') {
            Some((host, rest)) if has_host || is_host(host) => (registry_name(host)?, rest),
            None if has_host => return Err(no_repository()),
            _ => (default.to_owned(), rest),
        };
        let (repository, tag) = match rest.rsplit_once(':') {
            Some((repository, tag)) => (repository, Some(tag)),
            None => (rest, None),
        };
        if repository.is_empty() {
            return Err(no_repository());
        }
        if !is_repository(repository) {
            return Err(ReferenceError::Repository { repository: repository.to_owned() });
        }
        let tag = tag.map(check_tag).transpose()?;
        // If both are given, the digest wins and the tag is only informational.
        let version = digest.map(Version::Digest).or(tag.map(Version::Tag));
        Ok(Self { registry, repository: repository.to_owned(), version })
    }

    /// Returns a reference to the same repository at `version`.
    #[must_use]
    pub fn at(&self, version: Version) -> Self {
        Self { version: Some(version), ..self.clone() }
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text, DEFAULT_REGISTRY)
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        match &self.version {
            Some(Version::Tag(tag)) => write!(f, ":{tag}"),
            Some(Version::Digest(digest)) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag(tag) => f.write_str(tag),
            Self::Digest(digest) => digest.fmt(f),
        }
    }
}

/// Returns the tag of a version. Tags cannot contain `+`, so it becomes `_`, as in Helm.
pub(crate) fn check_tag(version: &str) -> Result<String, ReferenceError> {
    let tag = version.replace('+', "_");
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let is_valid = tag.len() <= 128
        && version.bytes().next().is_some_and(is_word)
        && tag.bytes().all(|byte| is_word(byte) || matches!(byte, b'.' | b'-'));
    if is_valid { Ok(tag) } else { Err(ReferenceError::Tag { tag: version.to_owned() }) }
}

/// Normalizes a registry name given as `HOST[:PORT]` or as a URL.
///
/// # Errors
/// Fails if the host or port is invalid.
pub fn registry_name(text: &str) -> Result<String, ReferenceError> {
    let invalid = || ReferenceError::Registry { registry: text.to_owned() };
    let name = text.split_once("://").map_or(text, |(_, rest)| rest).trim_end_matches('/');
    let name = name.to_ascii_lowercase();
    let (host, port) = split_port(&name);
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(invalid());
    }
    let is_address = host.starts_with('[') && address(host).is_some();
    let is_label = |label: &str| {
        let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && label.bytes().all(inner)
    };
    if is_address || host.split('.').all(is_label) { Ok(name) } else { Err(invalid()) }
}

/// Returns whether a registry is on a loopback address.
pub fn is_loopback(registry: &str) -> bool {
    let (host, _) = split_port(registry);
    host == "localhost" || address(host).is_some_and(|address| address.is_loopback())
}

/// Splits a name into host and port. IPv6 addresses are in brackets.
fn split_port(name: &str) -> (&str, Option<&str>) {
    match name.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (name, None),
    }
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// Returns whether the first component of a name is a host rather than a group.
fn is_host(part: &str) -> bool {
    part == "localhost" || part.contains(['.', ':'])
}

fn is_repository(repository: &str) -> bool {
    repository.len() <= 255 && repository.split('/').all(is_path_component)
}

/// Returns whether `part` is lowercase letters and digits, separated by `.`, `_`, `__` or any
/// number of `-`.
fn is_path_component(part: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let between = part.split(is_word).filter(|text| !text.is_empty());
    let is_separator =
        |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|b| b == b'-');
    part.starts_with(is_word) && part.ends_with(is_word) && between.into_iter().all(is_separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    fn parsed(text: &str) -> String {
        text.parse::<Reference>().unwrap_or_else(|err| panic!("{text}: {err}")).to_string()
    }

    #[test]
    fn a_reference_is_registry_repository_and_version() {
        for (text, whole) in [
            ("oci://registry.example.com/a/b:1.0", "registry.example.com/a/b:1.0"),
            ("localhost:5000/b", "localhost:5000/b"),
            ("localhost/b:1", "localhost/b:1"),
            ("127.0.0.1:5000/a/b/c:1_2-x", "127.0.0.1:5000/a/b/c:1_2-x"),
            ("[::1]:5000/b:1", "[::1]:5000/b:1"),
            ("oci://intern/b", "intern/b"),
            ("oci://intern/b:1.4.0+build.7", "intern/b:1.4.0_build.7"),
            ("Registry.Example.com/b", "registry.example.com/b"),
            ("dashboard:0.0.1", "registry.simplecontainer.io/dashboard:0.0.1"),
            (
                "simplecontainer/dashboard:0.0.1",
                "registry.simplecontainer.io/simplecontainer/dashboard:0.0.1",
            ),
        ] {
            assert_eq!(parsed(text), whole);
            assert_eq!(parsed(&format!("oci://{whole}")), whole, "written out it is the same");
        }
        let digest = format!("a/b@sha256:{HEX}");
        assert_eq!(parsed(&digest), format!("{DEFAULT_REGISTRY}/{digest}"));
        assert_eq!(parsed(&format!("a/b:1@sha256:{HEX}")), format!("{DEFAULT_REGISTRY}/{digest}"));
        let other = Reference::parse("a/b", "localhost:5000").unwrap();
        assert_eq!(other.to_string(), "localhost:5000/a/b");
    }

    #[test]
    fn an_invalid_reference_is_rejected_with_the_reason() {
        let why = |text: &str| text.parse::<Reference>().expect_err(text);
        for text in ["", ":1", "oci://localhost:5000", "oci://a.b/", "a.b/:1"] {
            assert!(matches!(why(text), ReferenceError::NoRepository { .. }), "{text}");
        }
        for text in ["A/b", "a//b", "a/b/", "a/../b", "a/.b", "a/b.", "a b", "a/b_-c", "a/bü"] {
            assert!(matches!(why(text), ReferenceError::Repository { .. }), "{text}");
        }
        for text in ["a:", "a:.1", "a:-1", "a:+2", "a:1 ", &format!("a:{}", "1".repeat(129))] {
            assert!(matches!(why(text), ReferenceError::Tag { .. }), "{text}");
        }
        for text in ["a.b:x/c", "a..b/c", "oci:///c", "a.b:99999/c", "user:password@a.b/c"] {
            let err = why(text);
            let registry = matches!(err, ReferenceError::Registry { .. });
            assert!(registry || matches!(err, ReferenceError::Digest(_)), "{text}: {err}");
        }
        for text in ["a@sha256:12", "a@md5:12", &format!("a@sha256:{}", HEX.to_uppercase())] {
            assert!(matches!(why(text), ReferenceError::Digest(_)), "{text}");
        }
        assert_eq!(
            why("https://a.b/c").to_string(),
            "invalid reference `https://a.b/c`: expected `oci://`, found `https://`"
        );
    }

    #[test]
    fn pasted_registry_names_are_normalized() {
        assert_eq!(registry_name("https://Registry.example.com/").unwrap(), "registry.example.com");
        assert_eq!(registry_name("localhost:5000").unwrap(), "localhost:5000");
        assert!(registry_name("a/b").is_err() && registry_name("").is_err());
    }

    #[test]
    fn all_loopback_names_are_recognized() {
        for name in
            ["localhost", "localhost:5000", "127.0.0.1:1", "127.9.9.9", "[::1]:5000", "[::1]"]
        {
            assert!(is_loopback(name), "{name}");
        }
        for name in ["localhost.example.com", "10.0.0.1:5000", "127.0.0.1.example.com", "[::2]"] {
            assert!(!is_loopback(name), "{name}");
        }
    }
}
