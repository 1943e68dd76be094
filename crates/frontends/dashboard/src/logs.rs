//! The lines of a log as a page gets them.

use jiff::Timestamp;

/// Maximum line length. Longer lines are truncated.
const MAX_LINE_BYTES: usize = 16 << 10;

/// The origin of a line. The pages depend on these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Stdout = 0,
    Stderr = 1,
    /// A note about the container rather than its output.
    Note = 2,
    /// Lines are missing here.
    Gap = 3,
    /// The lines of a node are missing, until it has caught up.
    Outage = 4,
    /// A node has caught up. The page removes its outage.
    CaughtUp = 5,
}

/// A line of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    /// RFC 3339 with nine fractional digits, so that string order equals time order.
    pub(crate) time: String,
    /// The generated replica name; for an outage and its end, the node.
    pub(crate) source: String,
    pub(crate) origin: Origin,
    pub(crate) text: String,
}

impl Line {
    pub(crate) fn new(time: Timestamp, source: &str, origin: Origin, text: String) -> Self {
        Self { time: format!("{time:.9}"), source: source.to_owned(), origin, text }
    }
}

/// A splitter that turns one replica's log chunks into lines, separately for each stream.
#[derive(Debug, Default)]
pub(crate) struct Splitter {
    rest: [PartialLine; 2],
}

/// The start of a line. A container may never print a newline, so bytes beyond the length limit
/// are only counted.
#[derive(Debug, Default)]
struct PartialLine {
    bytes: Vec<u8>,
    omitted: usize,
}

impl PartialLine {
    fn extend(&mut self, more: &[u8]) {
        let fitting = more.len().min(MAX_LINE_BYTES - self.bytes.len());
        self.bytes.extend_from_slice(&more[..fitting]);
        self.omitted += more.len() - fitting;
    }

    fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        match self.omitted {
            0 => text.strip_suffix('\r').unwrap_or(&text).to_owned(),
            omitted => format!("{text} ... ({omitted} more bytes)"),
        }
    }
}

/// Returns a whole line as a page shows it.
pub(crate) fn line_text(bytes: &[u8]) -> String {
    let mut line = PartialLine::default();
    line.extend(bytes.strip_suffix(b"\n").unwrap_or(bytes));
    line.text()
}

impl Splitter {
    /// Adds a chunk and returns the timestamp and text of each complete line.
    pub(crate) fn push(&mut self, stderr: bool, chunk: &[u8]) -> Vec<(Option<Timestamp>, String)> {
        let rest = &mut self.rest[usize::from(stderr)];
        let mut lines = Vec::new();
        for segment in chunk.split_inclusive(|byte| *byte == b'\n') {
            let end_of_line = segment.strip_suffix(b"\n");
            rest.extend(end_of_line.unwrap_or(segment));
            if end_of_line.is_some() {
                lines.push(split_timestamp(&std::mem::take(rest)));
            }
        }
        lines
    }

    /// Returns the remaining output that has no newline.
    pub(crate) fn finish(&mut self) -> Vec<(bool, (Option<Timestamp>, String))> {
        let streams = [false, true].into_iter().zip(&mut self.rest);
        let left = streams.filter(|(_, rest)| !rest.bytes.is_empty());
        left.map(|(stderr, rest)| (stderr, split_timestamp(&std::mem::take(rest)))).collect()
    }
}

/// Splits the engine's timestamp off a line.
fn split_timestamp(line: &PartialLine) -> (Option<Timestamp>, String) {
    let text = line.text();
    match text.split_once(' ').or(Some((&text, ""))) {
        Some((time, rest)) if let Ok(time) = time.parse() => (Some(time), rest.to_owned()),
        _ => (None, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_may_arrive_in_arbitrary_chunks() {
        let mut log = Splitter::default();
        assert_eq!(log.push(false, b"2026-01-31T10:00:00.000000001Z he"), []);
        assert_eq!(log.push(true, b"no time\n"), [(None, "no time".to_owned())]);
        let time = "2026-01-31T10:00:00.000000001Z".parse::<Timestamp>().ok();
        let whole = log.push(false, b"llo\r\n2026-01-31T10:00:00.000000001Z\nrest");
        assert_eq!(whole, [(time, "hello".to_owned()), (time, String::new())]);
        assert_eq!(log.finish(), [(false, (None, "rest".to_owned()))]);
        assert_eq!(log.finish(), []);
        let long = log.push(false, format!("{}\n", "x".repeat(MAX_LINE_BYTES + 5)).as_bytes());
        assert!(long[0].1.ends_with("x ... (5 more bytes)"));
    }

    #[test]
    fn output_without_a_newline_is_not_buffered_beyond_the_limit() {
        let mut log = Splitter::default();
        for _ in 0..100 {
            assert_eq!(log.push(false, &vec![b'x'; MAX_LINE_BYTES]), []);
        }
        assert_eq!(log.rest[0].bytes.len(), MAX_LINE_BYTES);
        let ending = format!("x ... ({} more bytes)", 99 * MAX_LINE_BYTES);
        assert!(log.push(false, b"\n")[0].1.ends_with(&ending));
    }
}
