//! Files that are too large for the keyspace.
//!
//! Their content travels in images that are never run, so it is uploaded, kept on two nodes, copied and
//! collected as builds are. A `resource` has only the digests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The repository of the images that carry large files.
pub const LARGE_FILES_REPOSITORY: &str = "smr.invalid/files";

/// The most that the large files of one project may have together.
pub const MAX_LARGE_BYTES: u64 = 2 << 30;

/// A file whose content is stored on nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LargeFile {
    /// Digest of the content, `sha256:...`.
    pub digest: String,
    /// Size in bytes.
    pub size: u64,
    /// Digest of the image that carries it.
    pub image: String,
}

impl LargeFile {
    /// Returns the name that the content has in the root of its image.
    pub fn name(&self) -> &str {
        self.digest.trim_start_matches("sha256:")
    }

    /// Returns the reference by which nodes ask each other for its image.
    pub fn reference(&self) -> String {
        format!("{LARGE_FILES_REPOSITORY}@{}", self.image)
    }

    /// Returns the tag that its image has on an engine.
    pub fn tag(&self) -> String {
        crate::copy_name(&self.reference()).unwrap_or_default()
    }

    /// The digests become a path and a tag, so nothing else may pass for one.
    pub(crate) fn is_valid(&self) -> bool {
        let is_digest = |text: &str| {
            let digits = text.strip_prefix("sha256:").unwrap_or_default();
            digits.len() == 64 && digits.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        is_digest(&self.digest) && is_digest(&self.image) && self.size <= MAX_LARGE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_digests_name_a_large_file() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let file = LargeFile { digest: digest.clone(), size: 1, image: digest };
        assert!(file.is_valid());
        assert_eq!(file.tag(), format!("smr.invalid/files:sha256-{}", file.name()));

        let path = format!("sha256:../{}", "a".repeat(61));
        assert!(!LargeFile { digest: path, ..file.clone() }.is_valid());
        assert!(!LargeFile { image: "nginx".to_owned(), ..file.clone() }.is_valid());
        assert!(!LargeFile { size: MAX_LARGE_BYTES + 1, ..file }.is_valid());
    }
}
