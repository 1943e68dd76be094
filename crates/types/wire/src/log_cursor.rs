//! Resumes a merged log that was cut, so that each line arrives once.
//!
//! One time cannot say how far a reader is: each node has its own clock, and the new lines of a node's
//! containers overtake each other. So each node is read again from somewhat before its newest line, and
//! what each container has delivered already is dropped.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{LineKind, LinesQuery, LogLine, LogScope};

/// How far the containers of a node may lag behind each other, and how far clocks may differ.
const OVERLAP: SignedDuration = SignedDuration::from_mins(5);
/// Stands for the nodes that a log did not begin with.
const OTHER_NODES: &str = "*";

/// How far a merged log has been read. Its serialized form is private to one version.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LogCursor {
    /// When the log began, by the clock of the node that merges it.
    start: Option<Timestamp>,
    nodes: BTreeMap<String, NodePosition>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct NodePosition {
    /// The time before its first line, and that of its newest.
    range: Option<(Timestamp, Timestamp)>,
    /// When it first went live. Of the lines until then, the reader has all that it asked for.
    live: Option<Timestamp>,
    /// Whether the log began with it, and whether it has been read again since.
    is_initial: bool,
    is_resumed: bool,
    /// By replica, container and kind of line.
    streams: BTreeMap<String, StreamPosition>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StreamPosition {
    /// The time of the last line, and how many lines had that time.
    time: Timestamp,
    count: u64,
    /// While known lines are read again: how many with `time` are still to come.
    repeats: Option<u64>,
    /// Whether its last line is due again, and has yet to come.
    awaits_last: bool,
}

impl LogCursor {
    /// Returns the first line of a resumable log, which names the nodes that it begins with.
    pub fn opening<'a>(start: Timestamp, nodes: impl Iterator<Item = &'a str>) -> LogLine {
        let names = nodes.collect::<Vec<_>>().join(",");
        LogLine { node: OTHER_NODES.to_owned(), ..LogLine::notice(LineKind::Live, start, names) }
    }

    /// Records a line. Returns false if it has arrived before.
    pub fn accept(&mut self, line: &LogLine) -> bool {
        match line.kind {
            LineKind::Gap => true,
            LineKind::Live => {
                self.record_mark(line);
                true
            }
            _ => self.nodes.entry(line.node.clone()).or_default().accept(line),
        }
    }

    /// Returns the gap between a line and its container's last one, if the node no longer has that
    /// one, as after a rotation of the log. Call it before [`accept`](Self::accept).
    pub fn gap_before(&self, line: &LogLine) -> Option<LogLine> {
        if !matches!(line.kind, LineKind::Stdout | LineKind::Stderr) {
            return None;
        }
        let stream = self.nodes.get(&line.node)?.streams.get(&stream_key(line))?;

        (stream.awaits_last && line.time > stream.time).then(|| {
            let why = format!("the log of `{}` was rotated while it was not read", line.replica);
            let time = earlier(line.time, SignedDuration::from_nanos(1));
            LogLine { time, kind: LineKind::Gap, text: why.into(), ..line.clone() }
        })
    }

    /// Returns whether a line is older than the log, and was not chosen by its first query. A log
    /// that began with a tail may lack lines between such a line and the tail.
    pub fn is_backfill(&self, line: &LogLine) -> bool {
        let is_first_read = |node: &NodePosition| node.is_initial && !node.is_resumed;
        Some(line.time) < self.start && !self.nodes.get(&line.node).is_some_and(is_first_read)
    }

    fn record_mark(&mut self, mark: &LogLine) {
        if let Some(node) = self.nodes.get_mut(&mark.node) {
            node.reach(mark.time, mark.time);
            node.live.get_or_insert(mark.time);
        } else if mark.node == OTHER_NODES && self.start.is_none() {
            self.start = Some(mark.time);

            let names = String::from_utf8_lossy(&mark.text);
            let names = names.split(',').filter(|name| !name.is_empty());
            let initial = || NodePosition { is_initial: true, ..NodePosition::default() };
            self.nodes.extend(names.map(|name| (name.to_owned(), initial())));
        }
    }

    /// Returns the query that continues the log of `first`.
    pub fn resume(&mut self, first: &LinesQuery) -> LinesQuery {
        let Some(start) = self.start else { return first.clone() };

        let positions = self.nodes.iter_mut().map(|(name, node)| (name.as_str(), node.rewind()));
        let after: Vec<_> = positions
            .chain([(OTHER_NODES, Some(earlier(start, OVERLAP)))])
            .map(|(name, since)| match since {
                Some(since) => format!("{name}={}", since.as_second()),
                None => format!("{name}="),
            })
            .collect();

        // A replica may have been on any node meanwhile.
        LinesQuery { containers: LogScope::All, after: after.join(","), ..first.clone() }
    }

    /// Returns the query that begins or continues one node's part of the log of `first`.
    pub fn resume_node(&mut self, name: &str, first: &LinesQuery) -> LinesQuery {
        let since = match self.nodes.get_mut(name) {
            Some(node) => node.rewind().or_else(|| requested_position(first, name)),
            None => requested_position(first, name).or(self.start.map(|it| earlier(it, OVERLAP))),
        };

        let query = LinesQuery { after: String::new(), ..first.clone() };
        if since.is_none() {
            return query;
        }
        LinesQuery {
            containers: LogScope::Both,
            tail: None,
            since: since.max(first.since),
            ..query
        }
    }
}

impl NodePosition {
    fn accept(&mut self, line: &LogLine) -> bool {
        self.reach(earlier(line.time, SignedDuration::from_nanos(1)), line.time);

        let key = stream_key(line);
        if let Some(stream) = self.streams.get_mut(&key) {
            return stream.accept(line.time);
        }
        // The overlap also brings earlier containers, and lines that the first query's tail left out.
        if self.is_resumed && Some(line.time) <= self.live {
            return false;
        }

        // What lies before the overlap is never read again. Times in a query are whole seconds.
        let kept_from = self.since().map(|since| earlier(since, SignedDuration::from_secs(1)));
        self.streams.retain(|_, stream| Some(stream.time) >= kept_from);
        let first = StreamPosition { time: line.time, count: 1, repeats: None, awaits_last: false };
        self.streams.insert(key, first);
        true
    }

    fn reach(&mut self, from: Timestamp, to: Timestamp) {
        let (_, newest) = self.range.get_or_insert((from, to));
        *newest = to.max(*newest);
    }

    fn since(&self) -> Option<Timestamp> {
        self.range.map(|(first, newest)| first.max(earlier(newest, OVERLAP)))
    }

    /// Expects the node's lines again. Returns from when, unless none has arrived.
    fn rewind(&mut self) -> Option<Timestamp> {
        let since = self.since();
        self.is_resumed = since.is_some();

        for stream in self.streams.values_mut() {
            stream.repeats = Some(stream.count);
            stream.awaits_last = Some(stream.time) > since;
        }
        since
    }
}

impl StreamPosition {
    fn accept(&mut self, time: Timestamp) -> bool {
        self.awaits_last &= time < self.time;

        match &mut self.repeats {
            Some(_) if time < self.time => return false,
            Some(repeats) if time == self.time && *repeats > 0 => {
                *repeats -= 1;
                return false;
            }
            _ => self.repeats = None,
        }

        self.count = if time == self.time { self.count.saturating_add(1) } else { 1 };
        self.time = time;
        true
    }
}

fn stream_key(line: &LogLine) -> String {
    format!("{}/{}/{}", LinesQuery::path(&line.replica), line.container, line.kind as u8)
}

/// Returns the time that `after` has for a node.
fn requested_position(query: &LinesQuery, node: &str) -> Option<Timestamp> {
    let entry = |wanted: &str| {
        query.after.split(',').find_map(|entry| entry.strip_prefix(wanted)?.strip_prefix('='))
    };
    let seconds = entry(node).or_else(|| entry(OTHER_NODES))?;
    Timestamp::from_second(seconds.parse().ok()?).ok()
}

fn earlier(time: Timestamp, by: SignedDuration) -> Timestamp {
    time.checked_sub(by).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use smr_model::ReplicaKey;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn line(container: &str, second: i64) -> LogLine {
        LogLine {
            node: "n1".to_owned(),
            replica: ReplicaKey::new("shop", "web", 1),
            container: container.to_owned(),
            ..LogLine::notice(LineKind::Stdout, at(second), String::new())
        }
    }

    /// Returns a cursor that has read a tail and one new line, and has been stored and resumed.
    fn resumed() -> LogCursor {
        let mut cursor = LogCursor::default();
        let live = LogLine { kind: LineKind::Live, ..line("", 1000) };
        let opening = LogCursor::opening(at(1000), ["n1"].into_iter());
        for line in [opening, line("quiet", 800), line("new", 990), live, line("new", 1010)] {
            assert!(!cursor.is_backfill(&line) && cursor.accept(&line), "{line:?}");
        }

        let stored = serde_json::to_string(&cursor).unwrap();
        let mut cursor: LogCursor = serde_json::from_str(&stored).unwrap();
        assert_eq!(cursor.resume(&LinesQuery::default()).after, "n1=799,*=700");
        cursor
    }

    #[test]
    fn a_resumed_log_adds_nothing_that_its_tail_left_out() {
        let mut cursor = resumed();
        let lines = [("earlier", 900), ("new", 980), ("new", 1010), ("new", 1011), ("next", 1020)];
        let accepted = lines.map(|(container, second)| {
            assert_eq!(cursor.gap_before(&line(container, second)), None);
            cursor.accept(&line(container, second))
        });
        assert_eq!(accepted, [false, false, false, true, true]);
        assert!(cursor.is_backfill(&LogLine { node: "n2".to_owned(), ..line("moved", 900) }));
    }

    #[test]
    fn a_log_that_was_rotated_meanwhile_has_one_gap() {
        let mut cursor = resumed();
        assert_eq!(cursor.gap_before(&line("new", 1050)).unwrap().kind, LineKind::Gap);
        assert!(cursor.accept(&line("new", 1050)));
        assert_eq!(cursor.gap_before(&line("new", 1051)), None);
    }
}
