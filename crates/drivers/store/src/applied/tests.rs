//! Tests the applied state against a plain map. After any damage to its files it must be correct or
//! fail to open.

use std::fs::{self, File};

use smr_state::{Command, KeyRange, Machine, MemoryView, Op, Txn};

use super::*;

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

/// Drives the applied state like the state machine does, and keeps the expected contents in a map.
struct Both {
    applied: Arc<Applied>,
    model: MemoryView,
    index: u64,
}

impl Both {
    fn open(dir: &Path) -> Self {
        let applied = Arc::new(Applied::open(dir, 1024 * 1024).unwrap());
        Self { applied, model: MemoryView::new(), index: 0 }
    }

    fn apply(&mut self, command: &Command) -> bool {
        self.try_apply(command).unwrap()
    }

    fn try_apply(&mut self, command: &Command) -> Result<bool, Fault> {
        let run = |view: &StateView<'_>| {
            let mut machine = Machine::new(view)?;
            let _ = machine.apply(command)?;
            Ok(machine.finish())
        };
        let outcome = self.applied.compute(run).unwrap();
        for (key, change) in outcome.changes.clone() {
            match change {
                Some(value) => self.model.insert(key, value),
                None => self.model.remove(&key),
            };
        }
        self.index += 1;
        let id = openraft::CommittedLeaderId::new(1, 1);
        let last_applied = Some(LogId::new(id, self.index));
        let marker = Marker { last_applied, ..Marker::default() };
        self.applied.write(outcome, marker)
    }

    /// Puts some keys in one revision.
    fn put(&mut self, keys: impl IntoIterator<Item = u64>, bytes: usize) -> bool {
        self.apply(&put(keys, bytes))
    }

    fn check(&self) {
        assert_eq!(contents(&self.applied), self.model);
    }
}

fn put(keys: impl IntoIterator<Item = u64>, bytes: usize) -> Command {
    let put = |txn: Txn, key| txn.then(Op::put(format!("/k{key}"), vec![b'x'; bytes]));
    Command::Txn(keys.into_iter().fold(Txn::new(), put))
}

fn contents(applied: &Arc<Applied>) -> MemoryView {
    entries_of(&applied.freeze()).unwrap()
}

fn entries_of(frozen: &Frozen) -> Result<MemoryView, Fault> {
    let mut entries = MemoryView::new();
    frozen.for_each(|key, value| {
        assert!(entries.insert(key.to_vec(), value.to_vec()).is_none());
        Ok::<_, Fault>(())
    })?;
    Ok(entries)
}

/// Copies the files as a killed process or an undetected power loss would leave them.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

fn history_files(dir: &Path) -> Vec<PathBuf> {
    let names = fs::read_dir(dir.join("history")).unwrap();
    let mut files: Vec<_> = names.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn reads_match_a_plain_map_wherever_the_data_is_stored() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let mut random = Random(0x5eed_1234_5678);
    let mut both = Both::open(&dir);
    let mut frozen: Vec<(Frozen, MemoryView)> = Vec::new();
    let mut newest_copy = None;
    for step in 0..3_000 {
        let due = match random.below(12) {
            0 => {
                let range = KeyRange::prefix(format!("/k{}", random.below(9) + 1));
                both.apply(&Command::Txn(Txn::new().then(Op::delete_range(range))))
            }
            1 => {
                let meta = both.applied.head().meta;
                let revision = meta.compacted + random.below(meta.revision - meta.compacted + 1);
                both.apply(&Command::Compact { revision })
            }
            2 => both.apply(&Command::GrantLease { id: 0, ttl_seconds: 9 }),
            _ => {
                let (first, count) = (random.below(300), random.below(5) + 1);
                both.put(first..first + count, random.below(1_500) as usize)
            }
        };
        if due || random.below(150) == 0 {
            both.applied.flush_all().unwrap();
        }
        match random.below(200) {
            0 => frozen.push((both.applied.freeze(), both.model.clone())),
            1 => both.check(),
            2 => {
                // Nothing is lost by closing and reopening.
                frozen.clear();
                both.applied.close();
                both.applied = Arc::new(Applied::open(&dir, 1024 * 1024).unwrap());
                both.check();
            }
            3 => {
                // After a kill, the files hold some earlier consistent state.
                both.applied.flush_all().unwrap();
                let killed = root.path().join(format!("killed{step}"));
                let (model, head) = (both.model.clone(), both.applied.head());
                both.put(0..3, 10);
                copy(&dir, &killed);
                newest_copy = Some((killed, model, head));
            }
            4 => {
                let views = frozen.drain(..);
                views.for_each(|(frozen, model)| assert_eq!(entries_of(&frozen).unwrap(), model));
            }
            _ => {}
        }
    }
    both.check();
    if let Some((dir, model, head)) = newest_copy {
        fs::write(dir.with_extension("note"), fs::read(root.path().join("state.note")).unwrap())
            .unwrap();
        match Applied::open(&dir, 1024 * 1024).map(Arc::new) {
            Ok(applied) if applied.head().marker == head.marker => {
                assert_eq!(contents(&applied), model);
            }
            // Sled had not written its buffer.
            Ok(applied) => assert!(applied.head().marker.last_applied < head.marker.last_applied),
            Err(fault) => assert!(matches!(fault, Fault::Marker), "{fault:?}"),
        }
    }
}

/// A revision that lost its last entries looks complete if only revision numbers are checked.
#[test]
fn history_that_lost_anything_anywhere_is_noticed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let mut both = Both::open(&dir);
    for round in 0..40 {
        both.put(round..round + 4, 20_000);
        both.applied.flush_all().unwrap();
    }
    let model = both.model.clone();
    both.applied.close();
    let note = fs::read(root.path().join("state.note")).unwrap();
    let files = history_files(&dir);
    assert!(files.len() > 3, "{files:?}");
    let mut number = 0;
    let mut damaged = |damage: &dyn Fn(&Path)| {
        number += 1;
        let copied = root.path().join(format!("copy{number}"));
        copy(&dir, &copied);
        fs::write(copied.with_extension("note"), &note).unwrap();
        damage(&copied.join("history"));
        let opened = Applied::open(&copied, 1024 * 1024);
        let same = opened.map(|applied| contents(&Arc::new(applied)) == model);
        fs::remove_dir_all(copied).unwrap();
        same
    };
    assert!(damaged(&|_| {}).unwrap());
    for file in files.iter().map(|path| path.file_name().unwrap()) {
        let length = fs::metadata(dir.join("history").join(file)).unwrap().len();
        if length < 100 {
            continue;
        }
        let gone = damaged(&|dir| fs::remove_file(dir.join(file)).unwrap());
        assert!(matches!(gone, Err(Fault::Marker)), "{file:?} gone: {gone:?}");
        let zeros = damaged(&|dir| fs::write(dir.join(file), vec![0; length as usize]).unwrap());
        assert!(matches!(zeros, Err(Fault::Marker)), "{file:?} zeros: {zeros:?}");
        for lost in [1, 20_000, 25_000, 45_000, 65_000, 90_000] {
            let torn = damaged(&|dir| {
                let file = File::options().write(true).open(dir.join(file)).unwrap();
                file.set_len(length - lost).unwrap();
            });
            assert!(matches!(torn, Err(Fault::Marker)), "{file:?} without {lost}: {torn:?}");
            let hole = damaged(&|dir| {
                let mut bytes = fs::read(dir.join(file)).unwrap();
                let at = bytes.len() - lost as usize;
                let end = bytes.len().min(at + 4096);
                bytes[at..end].iter_mut().for_each(|byte| *byte = !*byte);
                fs::write(dir.join(file), bytes).unwrap();
            });
            assert!(matches!(hole, Err(Fault::Marker)), "{file:?} hole at {lost}: {hole:?}");
        }
    }
}

#[test]
fn an_incompletely_written_state_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let mut both = Both::open(&dir);
    both.put(0..3, 10);
    both.applied.close();
    make_unfinished(&dir);
    let opened = Applied::open(&dir, 1024 * 1024).map(|_| ());
    assert!(matches!(opened, Err(Fault::Unfinished)), "{opened:?}");
}

/// Simulates a process that was killed during a flush.
fn make_unfinished(dir: &Path) {
    let db = open_sled(dir, 1024 * 1024).unwrap();
    db.insert(MARKER_KEY, MARKER_FLUSHING).unwrap();
    db.flush().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_state_is_rebuilt_with_its_history() {
    let root = tempfile::tempdir().unwrap();
    let mut options = crate::Options::new(root.path());
    options.keep_entries = 5;
    for has_snapshot in [false, true] {
        let store = crate::Store::open(options.clone()).await.unwrap();
        for key in 0..20 {
            store.put(format!("/{key}"), "x").await.unwrap();
        }
        if has_snapshot {
            store.snapshot().await.unwrap();
            while store.status().snapshot_index < store.status().applied_index {
                tokio::task::yield_now().await;
            }
        }
        let newest = store.revision();
        store.shutdown().await;
        make_unfinished(&root.path().join("state"));
        let store = crate::Store::open(options.clone()).await.unwrap();
        let mut watch = store.watch(KeyRange::prefix("/"), Some(2)).unwrap();
        for revision in 2..=newest {
            assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
        }
        assert!(!root.path().join("state.aside").exists(), "nothing was wrong with it");
        store.shutdown().await;
    }
}

/// Runs readers, frozen views and a flushing thread concurrently.
#[test]
fn reads_are_correct_during_a_flush() {
    let root = tempfile::tempdir().unwrap();
    let mut both = Both::open(&root.path().join("state"));
    let applied = Arc::clone(&both.applied);
    let stop = std::sync::atomic::AtomicBool::new(false);
    let stopped = || stop.load(std::sync::atomic::Ordering::Relaxed);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stopped() {
                applied.flush_all().unwrap();
            }
        });
        for _ in 0..2 {
            scope.spawn(|| {
                while !stopped() {
                    let outcome = applied.read(|view| {
                        let meta = smr_state::meta(view)?;
                        let all = KeyRange::prefix("");
                        let history = smr_state::history(view, &all, meta.compacted + 1, 1 << 30)?;
                        Ok((meta, history))
                    });
                    let (meta, history) = outcome.unwrap();
                    let found: Vec<_> = history.commits.iter().map(|it| it.revision).collect();
                    let wanted: Vec<_> = (meta.compacted.max(1) + 1..=meta.revision).collect();
                    assert_eq!(found, wanted);
                    assert!(history.commits.iter().all(|commit| commit.events.len() == 3));
                }
            });
        }
        for round in 0..2_000 {
            both.put(round % 50..round % 50 + 3, 200);
            if round % 100 == 99 {
                let revision = both.applied.head().meta.revision - 60;
                both.apply(&Command::Compact { revision });
                both.check();
            }
        }
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
    });
    both.check();
}

#[test]
fn after_a_failure_reads_are_correct_and_the_next_start_rebuilds() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let mut both = Both::open(&dir);
    both.put(0..10, 110_000);
    both.applied.flush_all().unwrap();
    // The file is full; block the creation of the next one.
    fs::create_dir(dir.join("history").join(format!("{:020}", 2))).unwrap();
    both.put(20..22, 1_000);
    assert!(both.applied.flush_all().is_err());
    both.check();
    let model = both.model.clone();
    assert!(both.try_apply(&put(0..1, 1)).is_err());
    assert!(both.applied.flush_all().is_err());
    assert_eq!(contents(&both.applied), model);
    both.applied.close();
    let applied = Applied::open(&dir, 1024 * 1024).unwrap();
    assert!(applied.head().marker.last_applied.is_none(), "of what failed nothing is believed");
}

/// Sled hangs when it cannot write.
#[test]
fn on_a_full_disk_writes_fail_and_resume_when_there_is_space() {
    let root = tempfile::tempdir().unwrap();
    let mut mount = std::process::Command::new("mount");
    let mount = mount.args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(root.path()).status();
    if !mount.is_ok_and(|status| status.success()) {
        smr_testkit::skip("needs root");
        return;
    }
    let dir = root.path().join("state");
    let mut both = Both::open(&dir);
    both.put(0..10, 1_000);
    both.applied.flush_all().unwrap();
    let ballast = root.path().join("ballast");
    let free = fs2::available_space(root.path()).unwrap();
    fs::write(&ballast, vec![1; free as usize - 1024 * 1024]).unwrap();
    let failed = (0..400).find_map(|round| both.try_apply(&put(round..round + 3, 20_000)).err());
    assert!(matches!(failed, Some(Fault::Full)), "{failed:?}");
    both.check();
    fs::remove_file(ballast).unwrap();
    both.put(0..1, 1);
    both.applied.flush_all().unwrap();
    both.check();
    both.applied.close();
    both.applied = Arc::new(Applied::open(&dir, 1024 * 1024).unwrap());
    both.check();
    drop(both);
    let unmounted = std::process::Command::new("umount").arg("-l").arg(root.path()).status();
    assert!(unmounted.unwrap().success());
}

/// A snapshot from the leader replaces the whole state, regardless of concurrent activity.
#[test]
fn the_state_is_replaced_during_concurrent_reads_and_flushes() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let mut source = Both::open(&root.path().join("source"));
    for round in 0..300 {
        source.put(round..round + 4, 700);
    }
    let head = source.applied.head();
    let mut both = Both::open(&dir);
    let applied = Arc::clone(&both.applied);
    let stop = std::sync::atomic::AtomicBool::new(false);
    let stopped = || stop.load(std::sync::atomic::Ordering::Relaxed);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stopped() {
                applied.flush_all().unwrap();
            }
        });
        scope.spawn(|| {
            while !stopped() {
                let all = smr_state::RangeQuery::prefix("/");
                applied.read(|view| smr_state::range(view, &all)).unwrap();
            }
        });
        for round in 0..5 {
            for key in 0..50 {
                both.put(key..key + 3, 500);
            }
            let frozen = both.applied.freeze();
            let mut entries = source.model.clone().into_iter();
            let next = || Ok::<_, Fault>(entries.next());
            applied.replace(head.marker.clone(), next).unwrap();
            both.model = source.model.clone();
            both.check();
            assert!(matches!(entries_of(&frozen), Err(Fault::Closed)), "it is of another state");
            both.put(round..round + 3, 10);
            both.check();
        }
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
    });
    both.applied.close();
    both.applied = Arc::new(Applied::open(&dir, 1024 * 1024).unwrap());
    both.check();

    // An interrupted replacement must not leave anything that passes as a valid state.
    for stop_after in [0, 1, 999, 1_000, 1_001, 1_900] {
        let mut entries = source.model.clone().into_iter().take(stop_after);
        let next = || entries.next().map(Some).ok_or(Fault::Panicked);
        assert!(both.applied.replace(head.marker.clone(), next).is_err(), "{stop_after}");
        let read = both.applied.read(|view| smr_state::get(view, "/k1"));
        assert!(matches!(read, Err(Error::Stopped)), "{read:?}");
        assert!(matches!(both.applied.flush_all(), Err(Fault::Closed)));
        both.applied.close();
        match Applied::open(&dir, 1024 * 1024) {
            Ok(applied) => {
                assert!(applied.head().marker.last_applied.is_none());
                both.applied = Arc::new(applied);
                assert!(contents(&both.applied).is_empty());
            }
            Err(fault) => {
                assert!(matches!(fault, Fault::Marker), "{fault:?}");
                move_aside(&dir).unwrap();
                both.applied = Arc::new(Applied::open(&dir, 1024 * 1024).unwrap());
            }
        }
    }
}

#[test]
fn a_sled_that_cannot_write_is_not_waited_for() {
    for is_closed in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut both = Both::open(&dir.path().join("state"));
        // Large enough for sled to store it in a separate file.
        both.put(0..1, 200_000);
        fs::remove_dir_all(dir.path()).unwrap();
        let spilled = both.applied.flush_all();
        assert!(matches!(spilled, Err(Fault::Sled { .. })), "{spilled:?}");
        if is_closed {
            both.applied.close();
        }
    }
}
