//! A cache of parsed files, since most files do not change from one commit to the next.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use smr_control::{Error, read_definitions};
use smr_model::Definition;
use smr_registry::Digest;
use smr_wire::Warning;

/// The result of parsing one file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Parsed {
    pub(crate) definitions: Vec<Arc<Definition>>,
    pub(crate) warnings: Vec<Warning>,
    /// The size of the definitions as JSON, which YAML aliases can make far larger than the text.
    pub(crate) size: usize,
}

impl Parsed {
    fn read(text: &str, file: &str) -> Result<Self, Error> {
        let (definitions, warnings) = read_definitions(text, file)?;
        // Without aliases nothing expands, and measuring would cost as much as parsing.
        let size = if text.contains('*') { size(&definitions) } else { text.len() };
        Ok(Self { definitions: definitions.into_iter().map(Arc::new).collect(), warnings, size })
    }
}

fn size(definitions: &[Definition]) -> usize {
    struct Counter(usize);
    impl std::io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut counter = Counter(0);
    // Cannot fail: the counter never fails, and definitions are stored as JSON anyway.
    let _ = serde_json::to_writer(&mut counter, definitions);
    counter.0
}

/// Parse results by file name and content digest.
type Texts = BTreeMap<(String, Digest), Parsed>;

/// The parse results from the previous read of a repository.
#[derive(Debug, Clone, Default)]
pub(crate) struct ParsedFiles(Arc<Mutex<Texts>>);

impl ParsedFiles {
    fn texts(&self) -> std::sync::MutexGuard<'_, Texts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a pass over all files. Dropping it evicts the files that it did not read.
    pub(crate) fn begin_pass(&self) -> ParsePass<'_> {
        ParsePass {
            files: self,
            previous: std::mem::take(&mut *self.texts()),
            current: Texts::new(),
        }
    }
}

/// One pass over all files.
pub(crate) struct ParsePass<'f> {
    files: &'f ParsedFiles,
    previous: Texts,
    current: Texts,
}

impl ParsePass<'_> {
    pub(crate) fn read(&mut self, text: &str, file: &str) -> Result<Parsed, Error> {
        let key = (file.to_owned(), Digest::compute(text.as_bytes()));
        let parsed = match self.previous.get(&key) {
            Some(parsed) => parsed.clone(),
            None => Parsed::read(text, file)?,
        };
        self.current.insert(key, parsed.clone());
        Ok(parsed)
    }
}

impl Drop for ParsePass<'_> {
    fn drop(&mut self) {
        *self.files.texts() = std::mem::take(&mut self.current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "kind: configuration\nmeta: {group: g, name: n}\nspec: {data: {a: b}}\n";

    #[test]
    fn a_file_is_parsed_again_when_its_content_changes() {
        let files = ParsedFiles::default();
        let read = |texts: &[(&str, &str)]| {
            let mut turn = files.begin_pass();
            let read = |(file, text): &(&str, &str)| turn.read(text, file).unwrap().definitions;
            texts.iter().flat_map(read).collect::<Vec<_>>()
        };
        let other = TEXT.replace("a: b", "a: c");
        let first = read(&[("a.yaml", TEXT), ("b.yaml", &other)]);
        let again = read(&[("a.yaml", TEXT), ("b.yaml", TEXT)]);
        assert!(Arc::ptr_eq(&first[0], &again[0]) && first[1] != again[1]);
        // Files that a pass does not read are evicted.
        read(&[]);
        let last = read(&[("a.yaml", TEXT)]);
        assert!(!Arc::ptr_eq(&first[0], &last[0]) && first[0] == last[0]);
    }

    #[test]
    fn aliases_count_as_often_as_they_are_used() {
        let long = "x".repeat(1000);
        let text = format!(
            "kind: configuration\nmeta: {{group: g, name: n}}\nspec: {{data: {{a: &a {long}, b: *a, c: *a, d: *a}}}}\n"
        );
        let parsed = ParsedFiles::default().begin_pass().read(&text, "a.yaml").unwrap();
        assert!((4000..4500).contains(&parsed.size), "{}", parsed.size);
    }

    #[test]
    fn a_parse_error_is_reported_each_time() {
        let files = ParsedFiles::default();
        for _ in 0..2 {
            assert!(files.begin_pass().read("kind: no-such-kind\n", "a.yaml").is_err());
        }
    }
}
