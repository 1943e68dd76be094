//! Filters log lines by regular expression on the node, before they are sent.

use anstream::adapter::strip_bytes;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use smr_engine::{Channel, Chunk, Error};
use smr_model::pattern::{Pattern, PatternBudget, PatternError};
use smr_wire::{ApiError, Code, Parameter};

/// Maximum buffered line length. Longer lines are matched in parts.
const MAX_LINE_BYTES: usize = 1 << 20;

const ESCAPE: u8 = 0x1b;

/// A line filter with separate buffers for stdout and stderr.
pub(crate) struct LogFilter {
    regex: Pattern,
    /// Whether each line starts with a timestamp, which is excluded from matching.
    timestamps: bool,
    partial: [BytesMut; 2],
}

impl LogFilter {
    /// Compiles a filter.
    ///
    /// # Errors
    /// Fails if `pattern` is not a valid regular expression or is too large.
    pub(crate) fn new(pattern: &str, timestamps: bool) -> Result<Self, ApiError> {
        let pattern = PatternBudget::default()
            .bytes_regex(pattern)
            .map_err(|error| invalid_pattern(pattern, &error))?;
        Ok(Self { regex: pattern, timestamps, partial: Default::default() })
    }

    /// Filters a log stream down to the matching lines.
    pub(crate) fn apply(
        self,
        chunks: BoxStream<'static, Result<Chunk, Error>>,
    ) -> BoxStream<'static, Result<Chunk, Error>> {
        let found = stream::unfold(Some((chunks, self)), |state| async move {
            let (mut chunks, mut filter) = state?;
            Some(match chunks.next().await {
                Some(Ok(chunk)) => (vec![Ok(filter.push(chunk))], Some((chunks, filter))),
                Some(Err(error)) => (vec![Err(error)], Some((chunks, filter))),
                None => (filter.finish().map(Ok).into(), None),
            })
        });
        let is_non_empty = |chunk: &Result<Chunk, Error>| {
            std::future::ready(chunk.as_ref().map_or(true, |chunk| !chunk.bytes.is_empty()))
        };
        found.flat_map(stream::iter).filter(is_non_empty).boxed()
    }

    /// Buffers a chunk and returns the matching lines that it completes.
    fn push(&mut self, Chunk { channel, bytes }: Chunk) -> Chunk {
        let partial = &mut self.partial[usize::from(channel == Channel::Stderr)];
        partial.extend_from_slice(&bytes);
        let end = match partial.iter().rposition(|byte| *byte == b'\n') {
            Some(last) => last + 1,
            None if partial.len() > MAX_LINE_BYTES => partial.len(),
            None => 0,
        };
        let lines = partial.split_to(end);
        Chunk { channel, bytes: self.matching_lines(&lines) }
    }

    /// Returns the unterminated last line of each channel, if it matches.
    fn finish(&mut self) -> [Chunk; 2] {
        let partial = std::mem::take(&mut self.partial);
        let [out, err] = partial.map(|partial| self.matching_lines(&partial));
        [
            Chunk { channel: Channel::Stdout, bytes: out },
            Chunk { channel: Channel::Stderr, bytes: err },
        ]
    }

    pub(crate) fn is_match(&self, line: &[u8]) -> bool {
        let mut text = line.strip_suffix(b"\n").unwrap_or(line);
        text = text.strip_suffix(b"\r").unwrap_or(text);
        if self.timestamps
            && let Some(end) = text.iter().position(|byte| *byte == b' ')
        {
            text = &text[end + 1..];
        }

        // Users search for what they see, and a colour can end in the middle of that.
        self.regex.is_match(text)
            || (text.contains(&ESCAPE) && self.regex.is_match(&strip_bytes(text).into_vec()[..]))
    }

    fn matching_lines(&self, lines: &[u8]) -> Bytes {
        let mut matched = BytesMut::new();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            if self.is_match(line) {
                matched.extend_from_slice(line);
            }
        }
        matched.freeze()
    }
}

/// Builds an API error that says what is wrong with an expression, and where.
fn invalid_pattern(pattern: &str, error: &PatternError) -> ApiError {
    let hint = match error {
        PatternError::Syntax { .. } => {
            format!("{error}; escape a character with `\\` to match it literally")
        }
        _ => error.to_string(),
    };
    let parameter = Parameter { name: "find".to_owned(), value: pattern.to_owned() };
    let message = format!("invalid value `{pattern}` for parameter `find`");
    ApiError {
        parameter: Some(Box::new(parameter)),
        ..ApiError::new(Code::BadRequest, message).hint(hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(channel: Channel, text: &str) -> Chunk {
        Chunk { channel, bytes: Bytes::copy_from_slice(text.as_bytes()) }
    }

    async fn found(find: &str, timestamps: bool, pieces: &[(Channel, &str)]) -> Vec<String> {
        let pieces: Vec<_> = pieces.iter().map(|(it, text)| Ok(chunk(*it, text))).collect();
        let filter = LogFilter::new(find, timestamps).ok().unwrap();
        let chosen = filter.apply(stream::iter(pieces).boxed());
        let text = |chunk: Result<Chunk, Error>| {
            let chunk = chunk.unwrap();
            let sign = if chunk.channel == Channel::Stderr { "!" } else { "" };
            format!("{sign}{}", String::from_utf8_lossy(&chunk.bytes))
        };
        chosen.map(text).collect().await
    }

    #[tokio::test]
    async fn whole_lines_are_filtered_regardless_of_chunk_boundaries() {
        use Channel::{Stderr, Stdout};
        let pieces = [
            (Stdout, "GET /a 200\nGET /b 5"),
            (Stderr, "error: 50"),
            (Stdout, "00\r\nGET /c 200\n"),
            (Stderr, "0 times\nfine\n"),
            (Stdout, "the end: 500"),
        ];
        let lines = found("500( times)?$", false, &pieces).await;
        assert_eq!(lines, ["GET /b 500\r\n", "!error: 500 times\n", "the end: 500"]);
    }

    #[tokio::test]
    async fn a_line_is_also_matched_without_its_colours() {
        let line = "\x1b[31mERROR\x1b[0m disk\n";
        assert_eq!(found("^ERROR disk", false, &[(Channel::Stdout, line)]).await, [line]);
    }

    #[tokio::test]
    async fn timestamp_prefixes_are_not_matched() {
        let pieces = [(Channel::Stdout, "2026-01-31T10:00:00Z one\n2026-01-31T10:00:01Z 2026\n")];
        assert_eq!(found("^one$", true, &pieces).await, ["2026-01-31T10:00:00Z one\n"]);
        assert_eq!(found("2026", true, &pieces).await, ["2026-01-31T10:00:01Z 2026\n"]);
    }

    #[tokio::test]
    async fn an_unterminated_line_uses_bounded_memory() {
        let mut filter = LogFilter::new("x$", false).ok().unwrap();
        let long = "x".repeat(MAX_LINE_BYTES + 1);
        assert_eq!(filter.push(chunk(Channel::Stdout, &long)).bytes.len(), MAX_LINE_BYTES + 1);
        assert!(filter.partial.iter().all(BytesMut::is_empty));
    }

    #[test]
    fn an_invalid_filter_is_rejected_with_its_position() {
        for (find, hint) in [
            ("a(b", "unclosed group at character 2"),
            ("\u{e4}\u{e4}[z-a]", "invalid character class range"),
            ("*", "repetition operator missing expression at character 1"),
            (r"\p{Nonsense}", "Unicode property not found at character 1"),
            ("(a{1000}){1000}", "the pattern is too complex"),
        ] {
            let error = LogFilter::new(find, false).err().unwrap();
            assert_eq!(
                (error.code, error.parameter.unwrap().name.as_str()),
                (Code::BadRequest, "find")
            );
            let output = error.hint.unwrap();
            assert!(output.starts_with(hint), "{find}: {output}");
        }
    }
}
