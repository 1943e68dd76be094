//! The copier on generated trees, with rsync as the judge. Owners need root.

mod disks;

use std::{
    cell::{Cell, RefCell},
    ffi::OsStr,
    fs::{self, File, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink},
    },
    path::{Path, PathBuf},
    process::Command as Program,
};

use fastrand::Rng;
use tempfile::TempDir;

use crate::{
    Command, Report, Root, Task, failure_frame, failure_report,
    frame::Frame,
    space::{Disk, Space},
    tree::Attributes,
    writer::unchecked_ancestors,
};

/// What the copier is told about the disk, so that it does not matter how full the real one is.
const ROOMY: Disk = Disk {
    device: 1,
    block_bytes: 4096,
    size: Space { bytes: 1_000_000_000, inodes: 100_000 },
    available: Space { bytes: 900_000_000, inodes: 90_000 },
    free_bytes: 900_000_000,
};

/// A tree and the state of its copier.
struct End {
    directory: TempDir,
    disk: Cell<Disk>,
    reports: RefCell<Vec<Report>>,
}

impl End {
    fn blank() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { directory, disk: Cell::new(ROOMY), reports: RefCell::default() }
    }

    fn new() -> Self {
        let end = Self::blank();
        for path in [end.tree(), end.state()] {
            fs::create_dir(path).unwrap();
        }
        end
    }

    fn tree(&self) -> PathBuf {
        self.directory.path().join("tree")
    }

    fn state(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    fn run_claiming(
        &self,
        claim: Option<&str>,
        command: Command,
        mut input: &[u8],
    ) -> io::Result<Vec<u8>> {
        let roots =
            vec![Root { path: self.tree(), name: "data".into(), claim: claim.map(Into::into) }];
        let task = Task { command, roots, state: self.state(), socket: None };
        let measure = |_: &Path| io::Result::Ok(self.disk.get());
        let mut report = |it: Report| self.reports.borrow_mut().push(it);
        let mut output = Vec::new();
        task.run_on(&measure, &mut input, &mut output, &mut report).map(|()| output)
    }

    fn run(&self, command: Command, input: &[u8]) -> io::Result<Vec<u8>> {
        self.run_claiming(None, command, input)
    }

    /// Begins an update of `to`, and returns the size of the listing.
    fn open(&self, to: &Self, journals: bool) -> usize {
        let update = String::from_utf8(self.run(Command::LastUpdate, &[]).unwrap()).unwrap();
        let listing = to.run(Command::List { update, journals }, &[]).unwrap();
        self.run(Command::Learn, &listing).unwrap();
        listing.len()
    }

    fn pass(&self, commit: Option<&str>) -> Vec<u8> {
        self.run(Command::Send { commit: commit.map(Into::into), spools: false }, &[]).unwrap()
    }

    fn duplicate(&self) -> Self {
        let copy = Self::blank();
        let status = Program::new("cp")
            .arg("-a")
            .arg(self.directory.path().join("."))
            .arg(copy.directory.path())
            .status();
        assert!(status.unwrap().success());
        copy
    }

    fn differences(&self, other: &Self) -> String {
        let [from, to] = [self, other].map(|it| it.tree().join(""));
        let output = Program::new("rsync")
            .args(["-aHAXSnci", "--delete", "--modify-window=-1"])
            .args([from, to])
            .output();
        let output = output.expect("rsync is installed");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        all.extend(if entry.file_type().unwrap().is_dir() {
            entries(&entry.path())
        } else {
            vec![entry.path()]
        });
    }
    all.sort();
    all
}

/// Makes random changes, which replace entries by those of other kinds too.
fn change(tree: &Path, random: &mut Rng, count: usize) {
    const NAMES: [&[u8]; 5] = [b"a", b"b", b"a b\n", b"\xff\xfe", b"-"];
    const OFFSETS: [u64; 6] = [0, 100, 65_536, 70_000, 4 << 20, 9 << 20];
    for _ in 0..count {
        let all = entries(tree);
        let is = |path: &Path, test: fn(&fs::Metadata) -> bool| {
            path.symlink_metadata().is_ok_and(|it| test(&it))
        };
        let directories: Vec<_> = all.iter().filter(|it| is(it, fs::Metadata::is_dir)).collect();
        let new = random
            .choice(directories)
            .unwrap()
            .join(OsStr::from_bytes(random.choice(NAMES).unwrap()));
        let (old, offset) = (random.choice(&all).unwrap(), random.choice(OFFSETS).unwrap());
        let action = random.usize(..13);
        if action < 7 {
            let _ = fs::remove_file(&new).or_else(|_| fs::remove_dir_all(&new));
        }
        let file = || File::options().write(true).open(old);
        let (is_file, is_plain) =
            (is(old, fs::Metadata::is_file), is(old, |it| it.is_file() || it.is_dir()));
        let bytes: Vec<u8> = (0..random.usize(..80_000)).map(|_| random.u8(..)).collect();
        // Some of them are impossible, such as a link to a directory.
        let _ = match action {
            0 | 1 => fs::write(&new, bytes),
            2 => fs::create_dir(&new),
            3 => symlink(old, &new),
            4 => fs::hard_link(old, &new),
            5 => fs::rename(old, &new),
            6 => rustix::fs::mkfifoat(rustix::fs::CWD, &new, 0o640.into()).map_err(Into::into),
            7 if is_file => file().and_then(|it| it.write_all_at(&bytes, offset)),
            8 if is_file => file().and_then(|it| it.set_len(offset)),
            9 if is_file => file().and_then(|it| it.write_all_at(&vec![0; 140_000], offset)),
            10 if is_plain => lchown(old, Some(random.u32(..99)), Some(7)).and_then(|()| {
                fs::set_permissions(old, Permissions::from_mode(random.u32(..0o7777) | 0o700))
            }),
            11 if is_plain => {
                let flags = rustix::fs::XattrFlags::empty();
                rustix::fs::lsetxattr(old, "user.note", &offset.to_le_bytes(), flags)
                    .map_err(Into::into)
            }
            12 if is_plain => {
                let acl = if is_file { "u:12:rw" } else { "d:g:13:rx" };
                Program::new("setfacl").args(["-m", acl]).arg(old).status().map(drop)
            }
            _ => Ok(()),
        };
    }
}

#[test]
fn rsync_finds_no_difference_after_an_update() {
    if !smr_testkit::require_programs(&["rsync", "setfacl"]) {
        return;
    }
    for seed in 0..12 {
        let (from, to, mut random) = (End::new(), End::new(), Rng::with_seed(seed));
        // An unrelated tree is as good a base as an old copy.
        change(&to.tree(), &mut random, 30 * (seed as usize % 2));
        for update in 0..3 {
            let journals = update == 2;
            from.open(&to, journals);
            for commit in [None, None, Some(update.to_string())] {
                change(&from.tree(), &mut random, 25);
                to.run(Command::Receive { journals }, &from.pass(commit.as_deref())).unwrap();
            }
            assert_eq!(from.differences(&to), "", "seed {seed}, update {update}");
            to.run(Command::Recover, &[]).unwrap();
        }
    }
}

#[test]
fn only_changed_blocks_are_sent_and_holes_stay_holes() {
    let (from, to) = (End::new(), End::new());
    let file = File::create(from.tree().join("big")).unwrap();
    file.write_all_at(&vec![7; 20 << 20], 0).unwrap();
    file.set_len(50 << 30).unwrap();
    for (update, limit) in [("1", 21 << 20), ("2", 70_000)] {
        let (listing, pass) = (from.open(&to, false), from.pass(Some(update)));
        assert!(listing < 100 && pass.len() < limit, "{listing}, {}", pass.len());
        to.run(Command::Receive { journals: false }, &pass).unwrap();
        file.write_all_at(b"x", 10 << 20).unwrap();
    }
    assert!(fs::metadata(to.tree().join("big")).unwrap().blocks() * 512 < 21 << 20);
    // A sender that has forgotten everything needs only the hashes.
    fs::remove_dir_all(from.state().join("sender")).unwrap();
    assert!(from.open(&to, false) < 10_000 && from.pass(None).len() < 1000);
}

/// Returns the ends of the frames in a stream.
fn frame_ends(stream: &[u8]) -> Vec<usize> {
    let length = |at: usize| u32::from_le_bytes(stream[at..at + 4].try_into().unwrap()) as usize;
    std::iter::successors(Some(0), |&at| {
        (at < stream.len()).then(|| at + 12 + length(at) + length(at + 4))
    })
    .collect()
}

#[test]
fn a_standby_is_one_complete_update_wherever_the_next_one_is_interrupted() {
    if !smr_testkit::require_programs(&["rsync", "setfacl"]) {
        return;
    }
    for seed in 0..4 {
        let (from, to, mut random) = (End::new(), End::new(), Rng::with_seed(seed));
        change(&from.tree(), &mut random, 60);
        from.open(&to, false);
        to.run(Command::Receive { journals: false }, &from.pass(Some("old"))).unwrap();
        let old = from.duplicate();
        from.open(&to, true);
        let passes = [None, Some("new")].map(|commit| {
            change(&from.tree(), &mut random, 30);
            from.pass(commit)
        });
        to.run(Command::Receive { journals: true }, &passes[0]).unwrap();
        let cut = to.duplicate();
        cut.run(Command::Receive { journals: true }, &passes[1][..passes[1].len() - 1])
            .unwrap_err();
        cut.run(Command::Recover, &[]).unwrap();
        assert_eq!(old.differences(&cut), "", "seed {seed}, before the commit");

        // After the commit, the receiver dies when it has applied some of the frames.
        let journal = passes.concat();
        let ends = frame_ends(&journal);
        for end in ends.iter().rev().step_by(ends.len() / 6) {
            let torn = to.duplicate();
            let (first, second) = journal[..*end].split_at(passes[0].len().min(*end));
            for part in [first, second] {
                let _ = torn.run(Command::Receive { journals: false }, part);
            }
            fs::write(torn.state().join("receiver/committed"), &journal).unwrap();
            torn.run(Command::Recover, &[]).unwrap();
            assert_eq!(from.differences(&torn), "", "seed {seed}, after {end} bytes");
        }
    }
}

#[test]
fn a_standby_that_was_changed_does_not_take_over() {
    let (from, to) = (End::new(), End::new());
    fs::write(from.tree().join("file"), "data").unwrap();
    from.open(&to, false);
    to.run(Command::Receive { journals: false }, &from.pass(Some("1"))).unwrap();
    fs::remove_file(to.tree().join("file")).unwrap();
    assert!(to.run(Command::Recover, &[]).unwrap_err().to_string().contains("incomplete"));
}

#[test]
fn files_of_someone_else_are_neither_replaced_nor_cleared() {
    let (from, to) = (End::new(), End::new());
    fs::write(to.tree().join("foreign"), "data").unwrap();
    let run = |command, input: &[u8]| to.run_claiming(Some("mine"), command, input);
    let error = run(Command::List { update: String::new(), journals: false }, &[]).unwrap_err();
    let error = from.run(Command::Learn, &failure_frame(&error.to_string()).unwrap()).unwrap_err();
    let report = failure_report(error);
    assert!(matches!(report, Report::ReceiverFailed(why) if why.contains("other files")));
    run(
        Command::Receive { journals: false },
        &frame(&[&[0][..], &name(b"0/foreign")].concat(), b""),
    )
    .unwrap_err();
    run(Command::Clear, &[]).unwrap();
    assert!(to.tree().join("foreign").exists());
}

#[test]
fn attributes_that_no_receiver_would_read_are_not_sent() {
    let write = |count| {
        let extended = vec![(b"user.stream".to_vec(), vec![7; 64 << 10]); count];
        let frame = Frame::Attributes(b"0/a".to_vec(), Attributes::default(), extended);
        let mut stream = Vec::<u8>::new();
        (frame.write(&[], &mut stream), stream)
    };
    let (_, stream) = write(15);
    assert!(Frame::read(&mut &stream[..], &mut Vec::new()).unwrap().is_some());
    let (written, stream) = write(16);
    assert!(written.unwrap_err().to_string().contains("extended attributes") && stream.is_empty());
}

#[test]
fn only_the_directories_below_the_checked_ones_are_checked() {
    let name = "0/a/bc/d/file";
    for (checked, expected) in [
        ("", "0/a 0/a/bc 0/a/bc/d"),
        ("1/a/bc", "0/a 0/a/bc 0/a/bc/d"),
        ("0/a/b", "0/a/bc 0/a/bc/d"),
        ("0/a/bcd", "0/a/bc 0/a/bc/d"),
        ("0/a/bc", "0/a/bc/d"),
        ("0/a/bc/other", "0/a/bc/d"),
        ("0/a/bc/d/file/below", ""),
    ] {
        let ends = unchecked_ancestors(name.as_bytes(), checked.as_bytes());
        let found: Vec<_> = ends.into_iter().map(|end| &name[..end]).collect();
        assert_eq!(found.join(" "), expected, "{checked}");
    }
}

fn frame(header: &[u8], data: &[u8]) -> Vec<u8> {
    let body = [header, data].concat();
    let numbers = [header.len() as u32, data.len() as u32, crc32fast::hash(&body)];
    [numbers.map(u32::to_le_bytes).as_flattened(), &body].concat()
}

fn name(text: &[u8]) -> Vec<u8> {
    [&[text.len() as u8], text].concat()
}

#[test]
fn a_faulty_sender_changes_nothing_outside_the_tree() {
    const NAMES: [&[u8]; 12] = [
        b"0",
        b"0/a",
        b"0/a/file",
        b"0/b",
        b"00/a",
        b"0/a/b/file",
        b"0/..",
        b"0/../outside/file",
        b"0//a",
        b"1/a",
        b"/a",
        b"",
    ];
    let (to, mut random) = (End::new(), Rng::with_seed(1));
    let outside = to.directory.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("file"), "untouched").unwrap();
    let look = || {
        entries(&outside)
            .iter()
            .map(|it| it.symlink_metadata().map(|it| (it.ctime(), it.ctime_nsec())).unwrap())
            .collect::<Vec<_>>()
    };
    let before = look();
    let targets = [outside.clone(), outside.join("file"), "../outside".into()];
    let mut most_entries = 0;
    for _ in 0..5000 {
        let mut stream = Vec::new();
        for _ in 0..8 {
            let [one, other] = [(); 2].map(|()| {
                let count = if random.u8(..8) == 0 { NAMES.len() } else { 6 };
                name(NAMES[random.usize(..count)])
            });
            // The headers of `Remove`, `Create`, `Data`, `Link` and `Attributes`.
            let mut header = match random.u8(..8) {
                0 => [&[0][..], &one].concat(),
                1..=4 => [&[1][..], &one, &[random.u8(..4), 127]].concat(),
                5 => vec![2, 0],
                6 => [&[4][..], &one, &other].concat(),
                _ => [&[5][..], &one, &[0, 0, 0xc0, 3, 2, 2, 0]].concat(),
            };
            if random.u8(..10) == 0 {
                let at = random.usize(..header.len());
                header[at] = random.u8(..);
            }
            stream.extend(frame(&header, random.choice(&targets).unwrap().as_os_str().as_bytes()));
        }
        if random.u8(..10) == 0 {
            let at = random.usize(..stream.len());
            stream[at] = random.u8(..);
        }
        to.run(Command::Receive { journals: false }, &stream).unwrap_err();
        most_entries = most_entries.max(entries(&to.tree()).len());
        assert_eq!(look(), before);
    }
    assert!(most_entries > 4, "the frames are well-formed");
}

#[test]
fn a_write_through_mmap_between_two_passes_is_copied() {
    write_through_mmap("0", Some("1"));
}

/// Only the first pass's `syncfs` makes this one visible.
#[test]
fn a_write_through_mmap_to_a_page_that_is_long_dirty_is_copied() {
    write_through_mmap("3.1", None);
}

/// The first write is `age` seconds older than the first pass.
fn write_through_mmap(age: &str, first_update: Option<&str>) {
    if !smr_testkit::require_programs(&["/usr/bin/python3"]) {
        return;
    }
    // The first write makes the page dirty, so the second changes no timestamp.
    const WRITER: &str = "import mmap, sys, time
file = open(sys.argv[1], 'r+b'); pages = mmap.mmap(file.fileno(), 0)
for at, line in enumerate(sys.stdin): pages[at] = 65 + at; time.sleep(0 if at else float(sys.argv[2])); print(flush=True)";
    use std::{
        io::{BufRead as _, Write as _},
        process::Stdio,
    };
    let (from, to) = (End::new(), End::new());
    fs::write(from.tree().join("mapped"), "--").unwrap();
    let mut writer = Program::new("/usr/bin/python3");
    writer
        .args(["-c", WRITER])
        .arg(from.tree().join("mapped"))
        .arg(age)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut writer = writer.spawn().unwrap();
    let mut lines = io::BufReader::new(writer.stdout.take().unwrap()).lines();
    from.open(&to, false);
    let mut write = || {
        writeln!(writer.stdin.as_ref().unwrap()).unwrap();
        lines.next().unwrap().unwrap();
    };
    write();
    let first_pass = from.pass(first_update);
    // The page is dirty only until the receiver syncs the file system, which both share here.
    write();
    to.run(Command::Receive { journals: false }, &first_pass).unwrap();
    to.run(Command::Receive { journals: false }, &from.pass(Some("2"))).unwrap();
    writer.wait().unwrap();
    assert_eq!(fs::read(to.tree().join("mapped")).unwrap(), b"AB");
}

#[test]
fn a_journal_is_applied_only_to_the_volumes_that_it_was_made_for() {
    let (from, to, other) = (End::new(), End::new(), End::new());
    fs::write(from.tree().join("row"), "x").unwrap();
    from.open(&to, true);
    let pass = from.pass(Some("1"));
    to.run(Command::Receive { journals: true }, &pass).unwrap();
    let state = to.state();
    fs::write(state.join("receiver/committed"), pass).unwrap();
    let roots = vec![Root { path: other.tree(), name: "added".into(), claim: None }];
    let task = Task { command: Command::Recover, roots, state, socket: None };
    task.run(&mut io::empty(), &mut io::sink(), &mut drop).unwrap_err();
    assert_eq!(entries(&other.tree()), [other.tree()]);
    to.run(Command::Recover, &[]).unwrap();
}
