//! Tells whether two dumps have the same data.

use std::hash::{DefaultHasher, Hasher as _};

/// The size and content of a dump.
///
/// SQL dumps of equal data differ in the order of rows, in timestamps, which are in comments, and in the random key
/// of PostgreSQL's `\restrict`. The content leaves those out.
#[derive(Debug, Default)]
pub struct DumpDigest {
    /// Its length in bytes.
    pub size: u64,
    /// The sum of the hashes of the complete lines.
    sum: u64,
    line: DefaultHasher,
    line_start: Vec<u8>,
}

const IGNORED_LINES: [&[u8]; 3] = [b"-- ", b"\\restrict ", b"\\unrestrict "];

impl DumpDigest {
    /// Adds the next bytes of the dump.
    pub fn update(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.write(part);
            self.line_start.extend(part.iter().take(16 - self.line_start.len()));
            if part.ends_with(b"\n") {
                self.sum = self.content();
                self.line = DefaultHasher::new();
                self.line_start.clear();
            }
        }
    }

    /// Returns a hash of the data, which is valid only within this process.
    pub fn content(&self) -> u64 {
        let is_ignored = IGNORED_LINES.iter().any(|start| self.line_start.starts_with(start));
        self.sum.wrapping_add(if is_ignored { 0 } else { self.line.finish() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(dump: &str, chunk_size: usize) -> u64 {
        let mut digest = DumpDigest::default();
        dump.as_bytes().chunks(chunk_size).for_each(|chunk| digest.update(chunk));
        digest.content()
    }

    #[test]
    fn only_the_rows_count() {
        let saved = content("\\restrict a\nfirst row\nsecond row\n-- at 10:00\nend", 99);
        for size in 1..20 {
            assert_eq!(
                content("\\restrict b\nsecond row\nfirst row\n-- at 11:00\nend", size),
                saved
            );
            assert_ne!(content("first raw\nsecond row\nend", size), saved);
            assert_ne!(content("first row\nsecond row\nand", size), saved);
        }
    }
}
