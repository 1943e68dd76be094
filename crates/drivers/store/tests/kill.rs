//! `kill -9` at random moments, and the order of syncs and acknowledgements as the kernel sees it.
//!
//! The tests run this very binary again as a writer that acknowledges on its standard output.
//!
//! This is a test binary of its own, because a process that is being started briefly holds the
//! file locks of other tests.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
};

use smr_store::{KeyRange, Op, Options, Store, Txn};

static NEXT: AtomicU64 = AtomicU64::new(0);

fn small(dir: &Path) -> Options {
    let mut options = Options::new(dir);
    // Small limits, so that every run rolls files, snapshots, purges and compacts.
    options.segment_bytes = 32 * 1024;
    options.snapshot_log_bytes = 128 * 1024;
    options.keep_entries = 20;
    options.keep_revisions = 200;
    options.cache_bytes = 128 * 1024;
    options
}

/// The child process. Does nothing unless started by the tests below.
#[tokio::test(flavor = "multi_thread")]
async fn writer() {
    let variable = |name: &str| std::env::var(name).ok();
    let Some(dir) = variable("SMR_WRITER_DIR") else { return };
    let number = |name: &str| variable(name).unwrap().parse::<u64>().unwrap();
    NEXT.store(number("SMR_WRITER_FIRST"), Ordering::Relaxed);
    let last = number("SMR_WRITER_LAST");
    let store = Store::open(small(Path::new(&dir))).await.unwrap();
    let tasks: Vec<_> = (0..number("SMR_WRITERS"))
        .map(|_| {
            let store = store.clone();
            tokio::spawn(async move {
                loop {
                    let number = NEXT.fetch_add(1, Ordering::Relaxed);
                    if number > last {
                        return;
                    }
                    // Several changes in one revision: history must have all of them or none.
                    let txn = Txn::new()
                        .then(Op::put(format!("/k/{number:08}"), value(number)))
                        .then(Op::put(format!("/n/{}", number % 50), number.to_string()))
                        .then(Op::put("/last", number.to_string()));
                    store.txn(txn).await.unwrap();
                    // One short write to a pipe is atomic: a line is there in full or not at all.
                    std::io::stdout().lock().write_all(format!("{number}\n").as_bytes()).unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    store.shutdown().await;
}

/// Returns the value for a key: its number, padded to a varying size.
fn value(number: u64) -> String {
    format!("value {number} {}", "x".repeat((number * 7919 % 1500) as usize))
}

fn start(mut command: Command, dir: &Path, first: u64, last: u64, writers: u64) -> Child {
    command
        .args(["--exact", "writer", "--nocapture"])
        .env("SMR_WRITER_DIR", dir)
        .env("SMR_WRITER_FIRST", first.to_string())
        .env("SMR_WRITER_LAST", last.to_string())
        .env("SMR_WRITERS", writers.to_string())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command.spawn().unwrap()
}

/// Returns the words that start this binary. One for another architecture needs its emulator.
fn this_binary() -> Vec<OsString> {
    let runner = std::env::var_os("SMR_TEST_RUNNER");
    runner.into_iter().chain([std::env::current_exe().unwrap().into()]).collect()
}

/// Returns a random number below `below`, from the test thread's seeded generator.
fn random(below: u64) -> u64 {
    fastrand::u64(..below)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_write_survives_kill_at_any_moment() {
    let dir = tempfile::tempdir().unwrap();
    let kills = smr_testkit::size(25_u64, 100);
    fastrand::seed(smr_testkit::seed());
    let mut acknowledged = BTreeSet::new();
    let mut next = 0;
    for kill in 0..kills {
        let words = this_binary();
        let mut writer = Command::new(&words[0]);
        writer.args(&words[1..]);
        let mut child = start(writer, dir.path(), next, u64::MAX - 10_000, 4);
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        // Skip the test harness's own output.
        let mut numbers = lines.map_while(Result::ok).filter_map(|line| line.parse::<u64>().ok());
        // Kill after a random number of acknowledgements, to hit any phase of the work.
        for _ in 0..=random(400) {
            acknowledged.insert(numbers.next().expect("the writer ended by itself"));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        // Writes still listed in the pipe were acknowledged too.
        acknowledged.extend(numbers);
        next = acknowledged.last().unwrap() + 100;
        match random(6) {
            0 => lose_power(dir.path()),
            // Only the process died, so its writes are intact unless the disk corrupts them.
            1 => damage(&dir.path().join("state/history")),
            2 => check(dir.path(), &acknowledged).await,
            _ => {}
        }
        // Every tenth time, force a rebuild from the snapshot and the log.
        if kill % 10 == 9 {
            std::fs::remove_dir_all(dir.path().join("state")).unwrap();
        }
    }
    check(dir.path(), &acknowledged).await;
}

/// Simulates a power loss: unsynced data may be intact, stale, zeroed or missing.
fn lose_power(dir: &Path) {
    // The marker says that the store was still open during an earlier boot.
    fs::write(dir.join("state.note"), "open other-boot-id\n").unwrap();
    damage(&dir.join("state"));
    damage(&dir.join("state/history"));
}

/// Corrupts some files in a directory.
fn damage(dir: &Path) {
    // The directory is missing if the process was killed before it opened the state.
    let Ok(entries) = fs::read_dir(dir) else { return };
    for path in entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
        let mut bytes = fs::read(&path).unwrap();
        let at = random(bytes.len() as u64 + 1) as usize;
        match random(8) {
            0 => fs::remove_file(path).unwrap(),
            1 => {
                bytes.truncate(at);
                fs::write(path, bytes).unwrap();
            }
            2 => {
                let end = bytes.len().min(at + 4096);
                bytes[at..end].fill(0);
                fs::write(path, bytes).unwrap();
            }
            3 => {
                bytes[at..].fill(0);
                fs::write(path, bytes).unwrap();
            }
            _ => {}
        }
    }
}

async fn check(dir: &Path, acknowledged: &BTreeSet<u64>) {
    let store = Store::open(small(dir)).await.unwrap();
    let kvs = store.list("/k/").unwrap().kvs;
    let found: BTreeSet<u64> = kvs
        .iter()
        .map(|kv| {
            let number = kv.key.strip_prefix("/k/").unwrap().parse().unwrap();
            assert_eq!(kv.value, value(number).into_bytes());
            number
        })
        .collect();
    let lost: Vec<_> = acknowledged.difference(&found).collect();
    assert!(lost.is_empty(), "lost {} of {}: {lost:?}", lost.len(), acknowledged.len());
    history_is_whole(&store).await;
    store.shutdown().await;
}

/// Checks that every retained revision has all its events and follows from the previous one.
async fn history_is_whole(store: &Store) {
    let (newest, oldest) = (store.revision(), store.status().compacted + 1);
    let mut watch = store.watch(KeyRange::prefix("/"), Some(oldest)).unwrap();
    let (mut next, mut last) = (oldest.max(2), None);
    while next <= newest {
        let batch = watch.next().await.unwrap().unwrap();
        assert_eq!((batch.revision, batch.events.len()), (next, 3), "of {oldest} to {newest}");
        let [written, _, newer] = &*batch.events else { panic!("{:?}", batch.events) };
        assert!(written.prev.is_none() && last.is_none_or(|last| Some(last) == newer.prev));
        last = Some(newer.kv.clone());
        next += 1;
    }
}

/// With one writer every write needs a sync of its own, so at each acknowledgement at least as many
/// syncs must have returned as there were acknowledgements.
#[test]
fn the_kernel_sees_a_sync_of_the_log_before_every_acknowledgement() {
    if !smr_testkit::require_programs(&["strace"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let trace = dir.path().join("trace");
    let mut strace = Command::new("strace");
    strace.args(["-f", "-y", "-e", "trace=fdatasync,write", "-o"]).arg(&trace).args(this_binary());
    let mut child = start(strace, &dir.path().join("data"), 1, 200, 1);
    // Drained, so that the writer never waits for the pipe.
    let output = BufReader::new(child.stdout.take().unwrap()).lines().count();
    assert!(child.wait().unwrap().success() && output >= 200);
    let (mut syncs, mut acknowledged) = (0, 0);
    let mut log_sync_pending = BTreeSet::new();
    for line in fs::read_to_string(&trace).unwrap().lines() {
        let thread = line.split_whitespace().next().unwrap_or_default().to_owned();
        if line.contains("fdatasync(") && line.contains(".wal>") {
            if line.contains("<unfinished") {
                log_sync_pending.insert(thread);
            } else if line.ends_with("= 0") {
                syncs += 1;
            }
        } else if line.contains("fdatasync resumed") && log_sync_pending.remove(&thread) {
            assert!(line.ends_with("= 0"), "{line}");
            syncs += 1;
        } else if line.contains("write(1<pipe:")
            && line.contains(&format!("\"{}\\n\"", acknowledged + 1))
        {
            acknowledged += 1;
            assert!(
                syncs >= acknowledged,
                "write {acknowledged} was acknowledged after {syncs} syncs"
            );
        }
    }
    assert_eq!(acknowledged, 200);
}
