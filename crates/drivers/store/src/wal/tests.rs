//! Tests the log against a model, using intact and torn copies of its files at every step.

use std::{collections::BTreeMap, fs, path::Path};

use openraft::{CommittedLeaderId, EntryPayload};

use super::{
    Wal,
    frame::{FRAME_HEADER_BYTES, HEADER_BYTES, frame_head, read_header},
    segment::list_segments,
};
use crate::{
    batch::{Batch, Entry, LogId, Vote},
    open::durably,
};

const SEGMENT: u64 = 8 * 1024;

#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    entries: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
    purged: Option<LogId>,
}

impl Model {
    fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id).or(self.purged)
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

fn entry(term: u64, index: u64, bytes: u64) -> Entry {
    let command = smr_state::Command::Txn(
        smr_state::Txn::new().then(smr_state::Op::put("/k", vec![b'v'; bytes as usize])),
    );
    let log_id = LogId::new(CommittedLeaderId::new(term, 1), index);
    Entry { log_id, payload: EntryPayload::Normal(Batch::new(&[command]).0) }
}

fn read(wal: &Wal) -> Model {
    let entries = wal.entries(..).unwrap().into_iter().map(|entry| (entry.log_id.index, entry));
    let model = Model { entries: entries.collect(), vote: wal.vote(), purged: wal.bounds().0 };
    assert_eq!(wal.bounds().1, model.last());
    model
}

/// Applies one random change to the log and the model.
fn change(wal: &Wal, model: &mut Model, term: &mut u64, random: &mut Random) {
    let next = model.last().map_or(0, |last| last.index + 1);
    match random.below(12) {
        0 => {
            *term += 1;
            let vote = Vote::new(*term, 1);
            model.vote = Some(vote);
            durably(|done| wal.save_vote(vote, done)).unwrap();
        }
        1 if !model.entries.is_empty() => {
            let first = next - model.entries.len() as u64;
            let from = first + random.below(next - first);
            model.entries.split_off(&from);
            *term += 1;
            durably(|done| wal.truncate(from, done)).unwrap();
        }
        2 if !model.entries.is_empty() => {
            let first = next - model.entries.len() as u64;
            let upto = model.entries[&(first + random.below(next - first))].log_id;
            model.entries = model.entries.split_off(&(upto.index + 1));
            model.purged = Some(upto);
            durably(|done| wal.purge(upto, done)).unwrap();
        }
        3 => {
            // A snapshot of another member that is ahead of this log.
            let upto = LogId::new(CommittedLeaderId::new(*term, 1), next + random.below(5));
            model.entries.clear();
            model.purged = Some(upto);
            durably(|done| wal.purge(upto, done)).unwrap();
        }
        _ => {
            let large = if random.below(40) == 0 { 10_000 } else { 900 };
            let entries: Vec<Entry> = (0..=random.below(3))
                .map(|i| entry(*term, next + i, random.below(large)))
                .collect();
            model.entries.extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
            durably(|done| wal.append(entries, done)).unwrap();
        }
    }
}

/// Copies the log files while nothing is being appended. Old files may be retired concurrently.
fn copy(from: &Path, to: &Path) {
    'again: loop {
        let _ = fs::remove_dir_all(to);
        fs::create_dir(to).unwrap();
        let files = list_segments(from).unwrap();
        for (_, file) in &files {
            if fs::copy(file, to.join(file.file_name().unwrap())).is_err() {
                continue 'again;
            }
        }
        if list_segments(from).unwrap() == files {
            return;
        }
    }
}

/// Returns the start and end of the last frame with records in a file, unless it is the first
/// frame.
fn last_frame(file: &[u8]) -> Option<(usize, usize)> {
    let salt = read_header(file).unwrap().salt;
    let (mut at, mut last) = (HEADER_BYTES as usize, None);
    while let Some((length, _)) = file.get(at..).and_then(|rest| frame_head(rest, salt, at as u64))
    {
        let end = at + FRAME_HEADER_BYTES + length as usize;
        if length > 0 && at > HEADER_BYTES as usize {
            last = Some((at, end));
        }
        at = end;
    }
    last
}

#[test]
fn a_copy_taken_at_any_moment_opens_to_the_then_durable_state() {
    let root = tempfile::tempdir().unwrap();
    let (dir, image) = (root.path().join("wal"), root.path().join("image"));
    fs::create_dir(&dir).unwrap();
    let seed = smr_testkit::seed().wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    println!("seed {seed}");
    let mut random = Random(seed);
    let (mut model, mut term) = (Model::default(), 1);
    let mut wal = Wal::open(&dir, SEGMENT).unwrap();
    let (mut torn, mut torn_again) = (0, 0);
    // Earlier contents of the newest file and its predecessor, which a recycled file may still
    // hold.
    let (mut newest_was, mut earlier) = (Vec::new(), Vec::new());
    for step in 0..250 {
        let before = model.clone();
        change(&wal, &mut model, &mut term, &mut random);
        assert_eq!(read(&wal), model, "step {step}");
        if random.below(10) == 0 {
            drop(wal);
            wal = Wal::open(&dir, SEGMENT).unwrap();
            assert_eq!(read(&wal), model, "step {step}, opened again");
        }
        copy(&dir, &image);
        assert_eq!(read(&Wal::open(&image, SEGMENT).unwrap()), model, "step {step}, copy");

        // The same state, but with the last append truncated or partly written. Skip purges: files
        // are removed only after the purge is durable, so it cannot be torn.
        if model.purged != before.purged {
            continue;
        }
        copy(&dir, &image);
        let (_, newest) = list_segments(&image).unwrap().pop().unwrap();
        let mut bytes = fs::read(&newest).unwrap();
        let sequence = |bytes: &[u8]| read_header(bytes).ok().map(|header| header.sequence);
        if sequence(&newest_was) != sequence(&bytes) {
            earlier = newest_was;
        }
        newest_was = bytes.clone();
        let Some((start, end)) = last_frame(&bytes) else { continue };
        let whole = bytes.clone();
        let mut hole = start + random.below((end - start) as u64) as usize;
        let length = 1 + random.below((end - hole) as u64) as usize;
        if bytes[hole..hole + length].iter().all(|byte| *byte == 0) {
            hole = start;
        }
        bytes[hole..hole + length].fill(0);
        bytes[end..].fill(0);
        fs::write(&newest, &bytes).unwrap();
        let found = read(&Wal::open(&image, SEGMENT).unwrap());
        let mut expected = before;
        // A file started for this append already contains the new vote. Unacknowledged data may be
        // present; acknowledged data must be.
        if found.vote == model.vote {
            expected.vote = model.vote;
        }
        assert_eq!(found, expected, "step {step}, torn at {hole} of {start}..{end}");
        torn += 1;

        // A recycled file contains valid frames from its earlier use instead of zeros.
        bytes.clone_from(&whole);
        let old = |at: usize| earlier.get(at).copied().unwrap_or_default();
        for at in (hole..hole + length).chain(end..bytes.len()) {
            bytes[at] = old(at);
        }
        if bytes[start..end] != whole[start..end] {
            copy(&dir, &image);
            fs::write(&newest, &bytes).unwrap();
            let found = read(&Wal::open(&image, SEGMENT).unwrap());
            assert_eq!(found, expected, "step {step}, torn over old frames at {hole}");
            torn_again += usize::from(earlier.len() > end);
        }
    }
    assert!(torn > 50 && torn_again > 25, "{torn} torn copies, {torn_again} over old frames");
}

#[test]
fn a_new_segment_does_not_mark_unwritten_entries_as_committed() {
    let root = tempfile::tempdir().unwrap();
    let (dir, image) = (root.path().join("wal"), root.path().join("image"));
    fs::create_dir(&dir).unwrap();
    let wal = Wal::open(&dir, SEGMENT).unwrap();
    durably(|done| wal.append([entry(1, 0, 10)], done)).unwrap();
    let committed = entry(1, 0, 0).log_id;
    wal.set_committed(Some(committed));
    // Block the log thread, as when a follower is faster than the leader's own disk.
    let (entered, busy) = std::sync::mpsc::channel();
    let (release, wait) = std::sync::mpsc::channel::<()>();
    wal.save_vote(
        Vote::new(1, 1),
        Box::new(move |_| {
            entered.send(()).unwrap();
            let _ = wait.recv();
        }),
    );
    busy.recv().unwrap();
    let (answer, durable) = std::sync::mpsc::channel();
    wal.append(
        [entry(1, 1, SEGMENT)],
        Box::new(move |result| {
            let _ = answer.send(result);
        }),
    );
    wal.set_committed(Some(entry(1, 1, 0).log_id));
    release.send(()).unwrap();
    durable.recv().unwrap().unwrap();

    // Simulate a power loss after the new file was started but before the entry was written.
    copy(&dir, &image);
    let (_, newest) = list_segments(&image).unwrap().pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    let (start, _) = last_frame(&bytes).unwrap();
    bytes[start..].fill(0);
    fs::write(&newest, &bytes).unwrap();
    let found = Wal::open(&image, SEGMENT).unwrap();
    assert_eq!(found.bounds().1, Some(committed));
    assert_eq!(found.committed(), Some(committed), "not what the log does not hold");
}

#[test]
fn a_batch_respects_the_size_limit_and_is_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let wal = Wal::open(dir.path(), SEGMENT).unwrap();
    let sizes = [5_000, 100, 100, 100, 900, 100];
    let entries = (0..).zip(sizes).map(|(index, bytes)| entry(1, index, bytes));
    let entries: Vec<_> = entries.collect();
    durably(|done| wal.append(entries, done)).unwrap();
    let count = |from: u64, bytes: usize| wal.entries_within(from..6, bytes).unwrap().len();
    assert_eq!([count(0, 1_000), count(1, 1_000), count(1, 0), count(4, 1_000)], [1, 3, 1, 1]);
    assert_eq!([count(0, usize::MAX), count(6, 1_000)], [6, 0]);
}

#[test]
fn readers_of_concurrently_recycled_files_see_no_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let wal = Wal::open(dir.path(), 2 * 1024 * 1024).unwrap();
    let ended = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        // Recycle files immediately while readers are active.
        scope.spawn(|| {
            for index in 0..300_u64 {
                durably(|done| wal.append([entry(1, index, 300_000)], done)).unwrap();
                if index % 24 == 23 {
                    let purged = LogId::new(CommittedLeaderId::new(1, 1), index - 1);
                    durably(|done| wal.purge(purged, done)).unwrap();
                }
            }
            ended.store(true, std::sync::atomic::Ordering::Release);
        });
        for _ in 0..2 {
            scope.spawn(|| {
                while !ended.load(std::sync::atomic::Ordering::Acquire) {
                    let found = wal.entries(..).unwrap();
                    let follow = |pair: &[Entry]| pair[0].log_id.index + 1 == pair[1].log_id.index;
                    assert!(found.windows(2).all(follow));
                }
            });
        }
    });
}
