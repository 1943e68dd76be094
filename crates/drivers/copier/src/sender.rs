//! The sending end. It remembers what the receiver has, so a pass reads only files that have changed.
//!
//! A write through `mmap` to a page that is already dirty changes no timestamp. After a `syncfs` every
//! page is clean, so its next write does. A version is therefore trusted only if it is older than a
//! `syncfs` that came before the file was read.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, BufWriter, Read, Write},
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{
    BUFFER_BYTES, Progress, Report, Root, Task, at_receiver,
    frame::{Frame, cut_off, malformed},
    hashes::{self, BLOCK_BYTES, Blocks, Hash, LaterPages, PAGE_BYTES, Page, ZEROS},
    remove,
    space::{Budget, DISK_BLOCK_BYTES, Measure},
    tree::{self, Attributes, Entry, Kind, Name},
};

/// Timestamps of files lag behind the clock.
const SLACK_SECONDS: i64 = 2;
/// The magic numbers of ext4, XFS and Btrfs. On others, every pass reads everything.
const EXACT_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// What the receiver has. It is deleted during a pass, and so never describes half of one.
#[derive(Default, Serialize, Deserialize)]
struct State {
    /// Nothing here is synced, so it does not outlast a reboot.
    boot: String,
    /// The update that the last pass has completed, if any.
    update: String,
    capacity: u64,
    /// When the last `syncfs` began.
    synced_at: i64,
    /// Each with the first page of its hashes.
    entries: BTreeMap<Name, (Entry, Vec<Hash>)>,
}

struct Files {
    state: PathBuf,
    spool: PathBuf,
    pages: PathBuf,
}

fn boot() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

fn now() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_secs() as i64)
}

impl Files {
    fn new(task: &Task) -> io::Result<Self> {
        let directory = task.directory("sender", "receiver")?;
        let [state, spool, pages] = ["state", "spool", "pages"].map(|it| directory.join(it));
        Ok(Self { state, spool, pages })
    }

    fn load(&self) -> Option<State> {
        let state = postcard::from_bytes::<State>(&fs::read(&self.state).ok()?).ok();
        state.filter(|it| it.boot == boot())
    }

    fn take(&self) -> io::Result<Option<State>> {
        let state = self.load();
        remove(&self.state).map(|()| state)
    }

    fn save(&self, state: &State) -> io::Result<()> {
        fs::write(&self.state, postcard::to_vec(state).map_err(io::Error::other)?)
    }
}

pub(crate) fn last_update(task: &Task, output: &mut dyn Write) -> io::Result<()> {
    if let Some(root) = task.roots.iter().find(|it| !it.path.is_dir()) {
        return Err(io::Error::other(format!(
            "`{}` is no directory, and only those are copied; mount it read-only, or mount its directory",
            root.name
        )));
    }
    output.write_all(Files::new(task)?.load().unwrap_or_default().update.as_bytes())
}

pub(crate) fn learn(task: &Task, measure: Measure<'_>, input: &mut dyn Read) -> io::Result<()> {
    let files = Files::new(task)?;
    remove(&files.spool)?;
    let (mut before, mut buffer) = (files.take()?, Vec::new());
    let (mut listed, mut last) = (State { boot: boot(), ..State::default() }, None);
    let mut budget = Budget::default();
    // The block of the disk that has got the last page of the last file.
    let mut last_block = None;
    loop {
        let read = Frame::read(input, &mut buffer).and_then(|it| it.ok_or_else(cut_off));
        match read.map_err(at_receiver)?.0 {
            Frame::Listed(name, kind, links) => {
                tree::path(&task.roots, &name)?;
                if last.replace(name.clone()).is_none() {
                    before = None;
                    remove(&files.pages)?;
                    fs::create_dir(&files.pages)?;
                    budget = Budget::new(&measure(&files.pages)?);
                }
                last_block = None;
                let attributes = Attributes::default();
                let entry = Entry { kind, size: u64::MAX, attributes, links, version: None };
                listed.entries.insert(name, (entry, Vec::new()));
            }
            Frame::Hashes(number, page) => {
                let name = last.as_ref().ok_or_else(|| malformed("hashes have no file"))?;
                let page = hashes::padded(&page);
                let block = number / (DISK_BLOCK_BYTES / size_of::<Page>() as u64);
                if number > 0 && last_block.replace(block) != Some(block) {
                    budget.take(DISK_BLOCK_BYTES, "the hashes of the large files")?;
                }
                match listed.entries.get_mut(name).filter(|_| number == 0) {
                    Some((_, first)) => *first = hashes::trimmed(&page).to_vec(),
                    None => LaterPages::open(&files.pages, name, None)?.write(number, &page)?,
                }
            }
            Frame::Ready { is_current, capacity } => {
                let state = if is_current { before } else { Some(listed) };
                let state = state.ok_or_else(|| malformed("the listing is missing"))?;
                return files.save(&State { capacity, ..state });
            }
            Frame::Failed(why) => return Err(at_receiver(format!("{why:.1000}"))),
            _ => return Err(malformed("a frame does not belong in a listing")),
        }
    }
}

pub(crate) fn send(
    task: &Task,
    measure: Measure<'_>,
    commit: Option<&str>,
    spools: bool,
    output: &mut dyn Write,
    report: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let files = Files::new(task)?;
    if !spools {
        return send_pass(&task.roots, &files, commit, output, report);
    }
    let spool = Spool(File::create(&files.spool)?, Budget::new(&measure(&task.state)?));
    let mut spool = BufWriter::with_capacity(BUFFER_BYTES, spool);
    let sent = send_pass(&task.roots, &files, commit, &mut spool, report);
    if sent.is_err() {
        // The service may need that space.
        let _ = remove(&files.spool);
    }
    sent
}

fn send_pass(
    roots: &[Root],
    files: &Files,
    commit: Option<&str>,
    output: &mut dyn Write,
    report: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let mut state = files.take()?.ok_or_else(|| io::Error::other("the last pass has failed"))?;
    if commit.is_none() {
        state.synced_at = now();
        tree::sync(roots)?;
    }
    let scan = tree::scan(roots, report)?;
    if scan.bytes > state.capacity {
        let [needed, capacity] = [scan.bytes, state.capacity].map(|it| it / 1_000_000);
        return Err(at_receiver(format!(
            "the data has {needed} MB, and the disk has room for {capacity} MB; free some space, or use another node"
        )));
    }
    let is_exact = |root: &Root| {
        rustix::fs::statfs(&root.path)
            .is_ok_and(|it| EXACT_FILE_SYSTEMS.contains(&(it.f_type as u32)))
    };
    let mut pass = Pass {
        roots,
        pages: &files.pages,
        output,
        report,
        trusted_before: if roots.iter().all(is_exact) {
            state.synced_at - SLACK_SECONDS
        } else {
            i64::MIN
        },
        known: std::mem::take(&mut state.entries),
        touched: BTreeSet::new(),
        buffer: vec![0; BLOCK_BYTES as usize],
        progress: (Progress::default(), Instant::now()),
    };
    pass.run(&scan)?;
    let digest = tree::digest(pass.known.iter().map(|(name, it)| (name, &it.0)));
    Frame::End { digest, commit: commit.map(str::to_owned) }.write(&[], pass.output)?;
    pass.output.flush()?;
    (pass.report)(Report::Progress(pass.progress.0));
    files.save(&State {
        update: commit.unwrap_or_default().to_owned(),
        entries: pass.known,
        ..state
    })
}

/// A file that does not fill the disk of the service.
struct Spool(File, Budget);

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.take(bytes.len() as u64, "the changes that are read during the pause")?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn send_spool(task: &Task, output: &mut dyn Write) -> io::Result<()> {
    let path = Files::new(task)?.spool;
    let mut spool = File::open(&path)?;
    remove(&path)?;
    io::copy(&mut spool, output).map(drop)
}

/// A last pass walks the trees at both ends, and reads the files that keep changing.
pub(crate) fn estimate(task: &Task, report: &mut dyn FnMut(Report)) -> io::Result<()> {
    const BUSY_SECONDS: i64 = 60;
    const SAMPLE: Duration = Duration::from_secs(2);
    let started = Instant::now();
    let scan = tree::scan(&task.roots, report)?;
    let (walk, started) = (started.elapsed(), Instant::now());
    let (mut busy, mut read, mut buffer) = (0, 0, vec![0; BLOCK_BYTES as usize]);
    for (name, entry) in &scan.entries {
        if entry.size == 0 || entry.version.is_none_or(|it| it.changed.0 < now() - BUSY_SECONDS) {
            continue;
        }
        busy += entry.size;
        let Some((file, _)) = tree::open(&tree::path(&task.roots, name)?)? else { continue };
        let mut blocks = Blocks { file: &file, size: entry.size, next_data: 0 };
        let offsets = (0..entry.size).step_by(BLOCK_BYTES as usize);
        for offset in offsets.take_while(|_| started.elapsed() < SAMPLE) {
            blocks.read(offset, &mut buffer)?;
            read += BLOCK_BYTES.min(entry.size - offset);
        }
    }
    let time = walk * 2 + started.elapsed().mul_f64(busy as f64 / read.max(1) as f64);
    let files = scan.entries.values().filter(|it| it.kind == Kind::File).count() as u64;
    report(Report::Estimate { files, bytes: scan.bytes, milliseconds: time.as_millis() as u64 });
    Ok(())
}

struct Pass<'a> {
    roots: &'a [Root],
    pages: &'a Path,
    output: &'a mut dyn Write,
    report: &'a mut dyn FnMut(Report),
    trusted_before: i64,
    /// What the receiver has after the frames so far.
    known: BTreeMap<Name, (Entry, Vec<Hash>)>,
    /// The directories whose attributes are sent at the end, because each entry changes their time.
    touched: BTreeSet<Name>,
    buffer: Vec<u8>,
    progress: (Progress, Instant),
}

impl Pass<'_> {
    fn run(&mut self, scan: &tree::Scan) -> io::Result<()> {
        let gone = self.known.keys().rev().filter(|it| !scan.entries.contains_key(*it));
        for name in gone.cloned().collect::<Vec<_>>() {
            self.remove(&name)?;
        }
        // Directories come first, because a hard link may be in any of them.
        let (directories, others): (Vec<_>, Vec<_>) =
            scan.entries.iter().partition(|it| it.1.kind == Kind::Directory);
        for (name, entry) in directories.into_iter().chain(others) {
            let names = scan.links.get(&entry.links).map_or(std::slice::from_ref(name), |it| it);
            if names[0] == *name {
                self.send_inode(names, *entry).map_err(tree::at(self.roots, name))?;
            }
        }
        for name in std::mem::take(&mut self.touched).iter().rev() {
            if let Some(entry) = scan.entries.get(name).filter(|it| it.kind == Kind::Directory) {
                if tree::parent(name).is_some() {
                    // When a journal is applied again, a later pass may have removed it.
                    Frame::Create(name.clone(), Kind::Directory, 0).write(&[], self.output)?;
                }
                self.send_attributes(name, *entry, Vec::new())
                    .map_err(tree::at(self.roots, name))?;
            }
        }
        Ok(())
    }

    fn change(&mut self, name: &[u8], frame: &Frame, data: &[u8]) -> io::Result<()> {
        if let Some(parent) = tree::parent(name).filter(|it| !self.touched.contains(*it)) {
            self.touched.insert(parent.to_vec());
        }
        frame.write(data, self.output)
    }

    fn remove(&mut self, name: &Name) -> io::Result<()> {
        let Some((entry, _)) = self.known.remove(name) else { return Ok(()) };
        if entry.size > PAGE_BYTES {
            remove(&LaterPages::path(self.pages, name))?;
        }
        self.change(name, &Frame::Remove(name.clone()), &[])
    }

    /// Sends an inode with all its names, unless the receiver has it.
    fn send_inode(&mut self, names: &[Name], entry: Entry) -> io::Result<()> {
        let name = &names[0];
        let known = |name| self.known.get(name).map(|it| it.0);
        let has_shape =
            |name| known(name).is_some_and(|it| (it.kind, it.links) == (entry.kind, entry.links));
        let has_shape = names.iter().all(has_shape);
        if has_shape && known(name).is_some_and(|it| it.version == entry.version) {
            return Ok(());
        }
        // A link to a file of an earlier pass could not be repeated once a later frame has removed that.
        let is_new = !has_shape || matches!(entry.kind, Kind::Symlink | Kind::Fifo);
        if is_new {
            names.iter().try_for_each(|it| self.remove(it))?;
        }
        let (path, create) =
            (tree::path(self.roots, name)?, Frame::Create(name.clone(), entry.kind, 0));
        let sent = match entry.kind {
            Kind::Directory => {
                self.touched.insert(name.clone());
                return if is_new { self.change(name, &create, &[]) } else { Ok(()) };
            }
            Kind::Fifo => self.change(name, &create, &[]).map(|()| Some((entry, Vec::new())))?,
            Kind::Symlink => match fs::read_link(path) {
                Err(error) if tree::is_gone(&error) => None,
                target => {
                    self.change(name, &create, &target?.into_os_string().into_vec())?;
                    Some((entry, Vec::new()))
                }
            },
            Kind::File => match tree::open(&path)? {
                Some((file, opened)) => {
                    let first_page = self.send_blocks(name, &file, opened.size)?;
                    Some((Entry { links: entry.links, ..opened }, first_page))
                }
                None => None,
            },
        };
        let Some((entry, first_page)) = sent else {
            return names.iter().try_for_each(|it| self.remove(it));
        };
        self.send_attributes(name, entry, first_page)?;
        for other in &names[1..] {
            if is_new {
                self.change(other, &Frame::Link { name: other.clone(), to: name.clone() }, &[])?;
            }
            self.known.insert(other.clone(), (entry, Vec::new()));
        }
        Ok(())
    }

    fn send_attributes(
        &mut self,
        name: &Name,
        mut entry: Entry,
        first_page: Vec<Hash>,
    ) -> io::Result<()> {
        let extended = tree::extended_attributes(&tree::path(self.roots, name)?, &mut self.buffer)?;
        entry.version.take_if(|it| it.changed.0 >= self.trusted_before);
        self.known.insert(name.clone(), (entry, first_page));
        Frame::Attributes(name.clone(), entry.attributes, extended).write(&[], self.output)
    }

    /// Sends the blocks that differ, and returns the first page of hashes.
    fn send_blocks(&mut self, name: &Name, file: &File, size: u64) -> io::Result<Vec<Hash>> {
        self.change(name, &Frame::Create(name.clone(), Kind::File, size), &[])?;
        let (before, first) =
            self.known.get(name).map(|it| (it.0.size, &it.1[..])).unwrap_or_default();
        let mut first =
            hashes::padded(&first[..first.len().min(size.div_ceil(BLOCK_BYTES) as usize)]);
        let later = (size > PAGE_BYTES)
            .then(|| LaterPages::open(self.pages, name, Some(size)))
            .transpose()?;
        if later.is_none() && before > PAGE_BYTES {
            remove(&LaterPages::path(self.pages, name))?;
        }
        let mut blocks = Blocks { file, size, next_data: 0 };
        for number in 0..size.div_ceil(PAGE_BYTES) {
            let stored = later.as_ref().filter(|_| number > 0);
            let old = stored.map_or(Ok(first), |it| it.read(number))?;
            let mut page = old;
            for (known, offset) in
                page.iter_mut().zip((number * PAGE_BYTES..size).step_by(BLOCK_BYTES as usize))
            {
                let (hash, data) = blocks.read(offset, &mut self.buffer)?;
                self.progress.0.read += data.len() as u64;
                if std::mem::replace(known, hash) != hash {
                    let length = BLOCK_BYTES.min(size - offset) as u32;
                    let frame = if hash == ZEROS {
                        Frame::Hole(offset, length)
                    } else {
                        Frame::Data(offset)
                    };
                    frame.write(data, self.output)?;
                    self.progress.0.sent += data.len() as u64;
                }
            }
            match stored {
                Some(stored) if page != old => stored.write(number, &page)?,
                Some(_) => {}
                None => first = page,
            }
            if self.progress.1.elapsed() > REPORT_INTERVAL {
                self.progress.1 = Instant::now();
                (self.report)(Report::Progress(self.progress.0));
            }
        }
        Ok(hashes::trimmed(&first).to_vec())
    }
}
