//! Cuts a log anywhere, with skewed clocks and a replica that moves. Time is simulated.

use super::*;
use smr_model::ReplicaKey;
use tokio::time::{Instant, sleep_until};

/// The second at which the log is requested, and that at which the last replica ends.
const START: u64 = 10;

const END: u64 = 30;

/// How many seconds each node's clock is off.
const SKEWS: [i64; 3] = [0, 120, -120];

/// Replica, container, node, its seconds, and how many seconds its new lines take to arrive.
///
/// The first replica is updated start-first, and then moves to a node whose clock is behind.
const CONTAINERS: [(u32, &str, u64, std::ops::Range<u64>, u64); 5] = [
    (1, "old", 1, 0..16, 2),
    (1, "new", 1, 13..20, 0),
    (1, "moved", 2, 20..END, 0),
    (2, "steady", 0, 0..END, 0),
    (3, "slow", 0, 5..26, 3),
];

#[derive(Clone)]
struct Cluster {
    epoch: Instant,
    /// The first node's stream breaks once, after this many lines.
    cut: Arc<Mutex<Option<usize>>>,
    /// Whether the second node takes a minute to answer.
    has_slow_node: bool,
}

fn clock(node: u64, second: u64) -> Timestamp {
    Timestamp::from_second(10_000 + second.cast_signed() + SKEWS[node as usize]).unwrap()
}

/// Returns a node's lines, each with the second at which it can be read. Two lines share each time.
fn written(node: u64) -> Vec<(u64, LogLine)> {
    let mut lines = Vec::new();
    for (index, container, _, seconds, delay) in CONTAINERS.into_iter().filter(|it| it.2 == node) {
        for (second, part) in seconds.flat_map(|second| [(second, 1), (second, 2)]) {
            let text = format!("{container} {second} {part}");
            let line = LogLine {
                replica: ReplicaKey::new("shop", "web", index),
                container: container.to_owned(),
                ..LogLine::notice(LineKind::Stdout, clock(node, second), text)
            };
            lines.push((second + delay, line));
        }
    }
    lines
}

fn names(nodes: impl IntoIterator<Item = u64>) -> BTreeMap<u64, String> {
    nodes.into_iter().map(|id| (id, format!("node-{id}"))).collect()
}

impl Cluster {
    async fn at_start() -> Self {
        let cluster = Self { epoch: Instant::now(), cut: Arc::default(), has_slow_node: false };
        tokio::time::advance(Duration::from_secs(START)).await;
        cluster
    }

    fn second(&self) -> u64 {
        self.epoch.elapsed().as_secs()
    }

    fn log(&self, query: LinesQuery) -> Lines {
        let first = if query.containers == LogScope::All { names(0..3) } else { names(0..2) };
        let lines = merge_nodes(self.clone(), first, query, clock(0, self.second()));
        lines.map(|line| LogLine::decode(&line.encode()).unwrap()).boxed()
    }
}

impl LogNodes for Cluster {
    fn open(&self, node: u64, query: LinesQuery) -> Lines {
        let (now, epoch) = (self.second(), self.epoch);
        let wanted = written(node).into_iter().filter(|(_, line)| Some(line.time) > query.since);
        let (mut past, mut new): (Vec<_>, Vec<_>) =
            wanted.partition(|(_, line)| line.time <= clock(node, now));
        past.sort_by_key(|(_, line)| line.time);
        new.sort_by_key(|(second, _)| *second);

        let answers_at = if self.has_slow_node && node == 1 { now + 60 } else { now };
        let mark = LogLine::notice(LineKind::Live, clock(node, now), String::new());
        let past = past.into_iter().map(|(_, line)| line).chain([mark]);
        let timed = past.map(move |line| (answers_at, line)).chain(new);

        let lines = stream::iter(timed).then(move |(second, line)| async move {
            sleep_until(epoch + Duration::from_secs(second)).await;
            line
        });
        let cut = self.cut.lock().unwrap().take_if(|_| node == 0);
        lines.take(cut.unwrap_or(usize::MAX)).boxed()
    }

    fn writers(&self, _: &LinesQuery) -> Result<Option<BTreeMap<u64, String>>, ApiError> {
        let now = self.second();
        let running = CONTAINERS.into_iter().filter(|it| it.3.contains(&now));
        Ok((now < END).then(|| names(running.map(|it| it.2))))
    }
}

fn query() -> LinesQuery {
    LinesQuery { of: "shop".to_owned(), follow: true, resumable: true, ..LinesQuery::default() }
}

/// Returns the sorted texts of the output among `lines`.
fn texts(lines: impl IntoIterator<Item = LogLine>) -> Vec<String> {
    let output = lines.into_iter().filter(|line| line.kind == LineKind::Stdout);
    let mut texts: Vec<_> = output.map(|line| String::from_utf8(line.text).unwrap()).collect();
    texts.sort();
    texts
}

fn all_texts() -> Vec<String> {
    texts((0..3).flat_map(written).map(|(_, line)| line))
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_cut_anywhere_is_resumed_with_each_line_once() {
    for cut in 0..all_texts().len() + 5 {
        for pause in [0, 9] {
            let cluster = Cluster::at_start().await;
            let (mut cursor, mut lines) = (LogCursor::default(), Vec::new());

            // The second connection is cut too, while it may still repeat lines.
            for length in [cut, cut / 2, usize::MAX] {
                let part: Vec<_> =
                    cluster.log(cursor.resume(&query())).take(length).collect().await;
                lines.extend(part.into_iter().filter(|line| cursor.accept(line)));
                if length > 0 {
                    tokio::time::advance(Duration::from_secs(pause)).await;
                }
            }
            assert_eq!(texts(lines), all_texts(), "cut after {cut} lines, for {pause} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_stream_of_a_node_that_is_cut_is_resumed_with_each_line_once() {
    for cut in 0..90 {
        let cluster = Cluster::at_start().await;
        *cluster.cut.lock().unwrap() = Some(cut);

        let lines: Vec<_> = cluster.log(query()).collect().await;
        assert_eq!(texts(lines), all_texts(), "cut after {cut} lines");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_does_not_hold_back_a_followed_log() {
    let cluster = Cluster { has_slow_node: true, ..Cluster::at_start().await };
    let mut log = cluster.log(query());

    let first: Vec<_> = log.by_ref().take(2).collect().await;
    assert_eq!((first[1].kind, cluster.second()), (LineKind::Stdout, START + PATIENCE.as_secs()));

    let rest: Vec<_> = log.collect().await;
    assert_eq!(texts(first.into_iter().chain(rest)), all_texts());
}

/// A node whose stream fails twice before it goes live, and then again.
struct Flapping;

impl LogNodes for Flapping {
    fn open(&self, _: u64, _: LinesQuery) -> Lines {
        let live = LogLine::notice(LineKind::Live, clock(0, START), String::new());
        stream::iter([gap("it is down"), gap("it is down"), live, gap("it is down")]).boxed()
    }

    fn writers(&self, _: &LinesQuery) -> Result<Option<BTreeMap<u64, String>>, ApiError> {
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn each_outage_of_a_node_is_reported_once() {
    let log = merge_nodes(Flapping, names(0..1), query(), clock(0, START));
    let kinds: Vec<_> = log.skip(1).map(|line| line.kind).collect().await;
    assert_eq!(kinds, [LineKind::Gap, LineKind::Live, LineKind::Gap]);
}
