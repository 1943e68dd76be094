//! Finds the base images of a build in the bytes that its client uploads.
//!
//! The client uploads the Dockerfile as plain text, in a tar archive or a BuildKit session, before
//! the engine resolves `FROM`. Searching the raw bytes for that keyword avoids parsing either
//! format. A false match is harmless: at worst, an image of that name is copied to the node
//! unnecessarily.

use std::{collections::BTreeSet, sync::LazyLock};

use regex::bytes::Regex;

use super::{familiar_name, is_tag, progress::MAX_TAGS};

/// How many bytes of the previous chunk are kept, to find an instruction that spans two chunks.
const OVERLAP: usize = 512;

#[expect(clippy::disallowed_methods, reason = "a constant, for bytes that are not text")]
static INSTRUCTION: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?-u)(?:FROM[ \t]+(?:--\S+[ \t]+)?|--from=)([a-z0-9][\w./:@-]{0,400})[\s\x00,]";
    Regex::new(pattern).expect("the pattern is valid")
});

/// The base images seen so far.
#[derive(Debug, Default)]
pub struct BaseImages {
    tail: Vec<u8>,
    seen: BTreeSet<String>,
}

impl BaseImages {
    /// Scans the next chunk and returns the image references that have not been seen before.
    pub fn read(&mut self, bytes: &[u8]) -> Vec<String> {
        self.tail.extend_from_slice(bytes);
        let mut found = Vec::new();
        for instruction in INSTRUCTION.captures_iter(&self.tail) {
            let name = String::from_utf8_lossy(&instruction[1]);
            let name = if is_tag(&name) { familiar_name(&name) } else { name.into_owned() };
            // Skip bare hex digits: `--from=0` refers to a build stage, not to an image id prefix.
            if name.contains(':') && self.seen.len() < MAX_TAGS && self.seen.insert(name.clone()) {
                found.push(name);
            }
        }
        self.tail.drain(..self.tail.len().saturating_sub(OVERLAP));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_images_are_found_once_in_chunks_of_any_size() {
        let upload = b"\0\0FROM base AS one\nFROM --platform=$P r.io:5/a:1\r\nFROM $X\nFROM base\n\
                       COPY --from=0 / /\nCOPY --from=tools:2 / /\nFROM last\0";
        for size in [1, 5, 1000] {
            let mut images = BaseImages::default();
            let found: Vec<String> =
                upload.chunks(size).flat_map(|chunk| images.read(chunk)).collect();
            assert_eq!(found, ["base:latest", "r.io:5/a:1", "tools:2", "last:latest"]);
        }
    }
}
