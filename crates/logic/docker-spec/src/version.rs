//! Versions of Docker's API.

use std::fmt;

/// A version of the API, by its minor number: `ApiVersion(44)` is 1.44.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion(pub u16);

impl ApiVersion {
    /// The advertised version, whatever the engines have. Clients take it as a promise, so each
    /// option up to it must be honoured, refused or reported, also where an engine would ignore it.
    pub const CURRENT: Self = Self(49);
    /// The oldest accepted version.
    pub const OLDEST: Self = Self(24);
    /// The first version in which `push` selects a platform.
    pub const PUSH_PLATFORM: Self = Self(46);
    /// The first version in which `save`, `load` and `history` select a platform.
    pub const ARCHIVE_PLATFORM: Self = Self(48);
    /// The first version in which `builder prune` has limits for used and free space.
    pub const PRUNE_LIMITS: Self = Self(48);
    /// The first version in which `image inspect` selects a platform.
    pub const INSPECT_PLATFORM: Self = Self(49);

    /// Parses a version such as `1.44`.
    pub fn parse(text: &str) -> Option<Self> {
        text.strip_prefix("1.")?.parse().ok().map(Self)
    }

    /// Splits `/v1.41/info` into the version and `/info`. A missing or newer version is treated as
    /// the current version.
    pub fn split_path(path: &str) -> (Self, &str) {
        let versioned = path.strip_prefix("/v1.").and_then(|rest| {
            let (minor, rest) = rest.split_at(rest.find('/')?);
            Some((Self(minor.parse().ok()?).min(Self::CURRENT), rest))
        });
        versioned.unwrap_or((Self::CURRENT, path))
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_later_version_is_the_current_one() {
        assert_eq!(ApiVersion::split_path("/v1.41/info"), (ApiVersion(41), "/info"));
        assert_eq!(ApiVersion::split_path("/v1.56/info"), (ApiVersion::CURRENT, "/info"));
        assert_eq!(ApiVersion::split_path("/volumes"), (ApiVersion::CURRENT, "/volumes"));
    }
}
