//! The receiving end. With a journal, it stores a whole update, commits it, and only then applies it.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
};

use crate::{
    BUFFER_BYTES, Report, Root, Task,
    frame::{Frame, cut_off},
    hashes::{self, BLOCK_BYTES, Blocks, Hash, PAGE_BLOCKS, PAGE_BYTES, ZEROS},
    remove,
    space::{self, Measure, SpaceGuard},
    tree::{self, Kind},
    writer::Writer,
};

/// The passes of an update that is not complete. The listing that they build on creates it.
const JOURNAL: &str = "journal";
/// Those of one that is complete, until it is applied or a later one replaces it.
const COMMITTED: &str = "committed";
/// The names of the trees that it is for. Its frames have only their positions.
const ROOTS: &str = "roots";
/// The id and the digest of the update that the trees have.
const APPLIED: &str = "applied";

fn directory(task: &Task) -> io::Result<PathBuf> {
    task.directory("receiver", "sender")
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn root_names(task: &Task) -> String {
    task.roots.iter().flat_map(|root| [&root.name, "\0"]).collect()
}

fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn digest(task: &Task) -> io::Result<Hash> {
    Ok(tree::digest(&tree::scan(&task.roots, &mut drop)?.entries))
}

/// Returns the id of the update that the trees have, if they still have this digest.
fn applied(directory: &Path, digest: Hash) -> Option<String> {
    let text = fs::read_to_string(directory.join(APPLIED)).ok()?;
    text.strip_prefix(&hex::encode(digest)).map(str::to_owned)
}

/// Returns the file whose existence says that a root was empty, unless it needs none.
fn claim_file(directory: &Path, root: &Root) -> Option<PathBuf> {
    Some(directory.join(hex::encode(hashes::hash(root.claim.as_ref()?.as_bytes()))))
}

fn children(root: &Root) -> io::Result<Vec<PathBuf>> {
    let all = fs::read_dir(&root.path)?.map(|it| Ok(it?.path()));
    all.collect()
}

pub(crate) fn list(
    task: &Task,
    measure: Measure<'_>,
    update: &str,
    journals: bool,
    output: &mut dyn Write,
    report: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let directory = directory(task)?;
    for root in &task.roots {
        let Some(claim) = claim_file(&directory, root).filter(|it| !it.exists()) else { continue };
        // A new file system has this directory.
        let is_blank = |path: &PathBuf| {
            path.ends_with("lost+found")
                && fs::read_dir(path).is_ok_and(|mut it| it.next().is_none())
        };
        if !children(root)?.iter().all(is_blank) {
            let name = &root.name;
            return Err(io::Error::other(format!(
                "`{name}` has other files already; choose another node, or remove them if they are not needed"
            )));
        }
        File::create(claim)?;
    }
    remove(&directory.join(JOURNAL))?;
    if journals {
        // What cannot be applied is listed as it is, and so gets repaired. Up to that commit, the
        // earlier journal is the only way to complete trees.
        let _ = apply_committed(task, &directory, report);
        File::create(directory.join(JOURNAL))?;
    } else {
        remove(&directory.join(COMMITTED))?;
    }
    sync_directory(&directory)?;
    let scan = tree::scan(&task.roots, &mut drop)?;
    let is_current =
        applied(&directory, tree::digest(&scan.entries)).is_some_and(|it| it == update);
    let mut buffer = vec![0; BLOCK_BYTES as usize];
    for (name, entry) in scan.entries.iter().filter(|_| !is_current) {
        Frame::Listed(name.clone(), entry.kind, entry.links).write(&[], output)?;
        let is_first = scan.links.get(&entry.links).is_none_or(|all| all[0] == *name);
        if entry.kind != Kind::File || !is_first {
            continue;
        }
        let (file, _) = tree::open(&tree::path(&task.roots, name)?)?.ok_or_else(cut_off)?;
        let mut blocks = Blocks { file: &file, size: entry.size, next_data: 0 };
        for number in 0..entry.size.div_ceil(PAGE_BYTES) {
            let mut page = [ZEROS; PAGE_BLOCKS];
            let offsets = (number * PAGE_BYTES..entry.size).step_by(BLOCK_BYTES as usize);
            for (hash, offset) in page.iter_mut().zip(offsets) {
                *hash = blocks.read(offset, &mut buffer).map_err(tree::at(&task.roots, name))?.0;
            }
            if !hashes::trimmed(&page).is_empty() {
                Frame::Hashes(number, hashes::trimmed(&page).to_vec()).write(&[], output)?;
            }
        }
    }
    let capacity = space::spare_bytes(&task.roots, measure)?.saturating_add(scan.bytes);
    Frame::Ready { is_current, capacity }.write(&[], output)
}

pub(crate) fn receive(
    task: &Task,
    measure: Measure<'_>,
    journals: bool,
    input: &mut dyn Read,
    report: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let directory = directory(task)?;
    let claims = task.roots.iter().filter_map(|it| claim_file(&directory, it));
    if claims.chain(journals.then(|| directory.join(JOURNAL))).any(|it| !it.exists()) {
        return Err(io::Error::other("a pass came before the listing"));
    }
    if !journals {
        return apply(task, &directory, input, Some(measure));
    }
    match store_pass(task, measure, &directory, input) {
        Ok(true) => apply_committed(task, &directory, report),
        Ok(false) => Ok(()),
        Err(error) => {
            // Nothing continues it, and it may be what fills the disk.
            let _ = remove(&directory.join(JOURNAL));
            Err(error)
        }
    }
}

fn read_journal(path: &Path) -> io::Result<BufReader<File>> {
    Ok(BufReader::with_capacity(BUFFER_BYTES, File::open(path)?))
}

/// Adds a pass to the journal. Returns whether it was the last one, and the update is committed.
fn store_pass(
    task: &Task,
    measure: Measure<'_>,
    directory: &Path,
    input: &mut dyn Read,
) -> io::Result<bool> {
    let path = directory.join(JOURNAL);
    let file = File::options().append(true).open(&path)?;
    let (mut journal, mut buffer) = (BufWriter::with_capacity(BUFFER_BYTES, file), Vec::new());
    let mut guard = SpaceGuard::new(directory, measure);
    let commits = loop {
        let (frame, data) = Frame::read(input, &mut buffer)?.ok_or_else(cut_off)?;
        guard.take(data.len())?;
        frame.write(data, &mut journal)?;
        if let Frame::End { commit, .. } = frame {
            break commit.is_some();
        }
    };
    journal.into_inner()?.sync_all()?;
    if !commits {
        return Ok(false);
    }

    // After the commit, there is no way back to the previous update.
    space::check_journal(&task.roots, measure, &mut read_journal(&path)?)?;
    let names = root_names(task);
    if !fs::read_to_string(directory.join(ROOTS)).is_ok_and(|it| it == names) {
        // A crash must not leave an earlier journal with the names of other trees.
        remove(&directory.join(COMMITTED))?;
        sync_directory(directory)?;
        write_synced(&directory.join(ROOTS), &names)?;
    }
    fs::rename(path, directory.join(COMMITTED))?;
    sync_directory(directory).map(|()| true)
}

/// Applies one pass, and keeps out of the reserve. Without `measure`, it applies all passes of a
/// committed journal, which may use the reserve.
fn apply(
    task: &Task,
    directory: &Path,
    input: &mut dyn Read,
    measure: Option<Measure<'_>>,
) -> io::Result<()> {
    remove(&directory.join(APPLIED))?;
    sync_directory(directory)?;
    let is_journal = measure.is_none();
    let (mut writer, mut buffer) = (Writer::new(&task.roots, measure), Vec::new());
    let (expected, commit) = loop {
        match Frame::read(input, &mut buffer)?.ok_or_else(cut_off)? {
            (Frame::End { commit: None, .. }, _) if is_journal => {}
            (Frame::End { digest, commit }, _) => break (digest, commit),
            (frame, data) => writer.apply(&frame, data)?,
        }
    };
    let (synced, found) = std::thread::scope(|scope| {
        let synced = scope.spawn(|| tree::sync(&task.roots));
        let found = digest(task);
        (synced.join().unwrap_or_else(|_| Err(cut_off())), found)
    });
    synced?;
    if found? != expected {
        return Err(io::Error::other(
            "the copy differs in its owners, modes or times; its file system must keep them, and nothing else may write to it",
        ));
    }
    let Some(update) = commit else { return Ok(()) };
    write_synced(&directory.join(APPLIED), &(hex::encode(expected) + &update))?;
    sync_directory(directory)
}

fn apply_committed(
    task: &Task,
    directory: &Path,
    report: &mut dyn FnMut(Report),
) -> io::Result<()> {
    let path = directory.join(COMMITTED);
    if path.exists() {
        if let Err(error) = apply_journal(task, directory, &path) {
            let why = format!(
                "its last update is stored, but cannot be applied: {error}; the next update or failover tries again"
            );
            report(Report::Unapplied(why.clone()));
            return Err(io::Error::new(error.kind(), why));
        }
        remove(&path)?;
    }
    sync_directory(directory)
}

fn apply_journal(task: &Task, directory: &Path, journal: &Path) -> io::Result<()> {
    // Older versions have not written that file.
    let roots = directory.join(ROOTS);
    if roots.exists() && fs::read_to_string(roots)? != root_names(task) {
        return Err(io::Error::other("it was for other volumes"));
    }
    apply(task, directory, &mut read_journal(journal)?, None)
}

pub(crate) fn recover(task: &Task, report: &mut dyn FnMut(Report)) -> io::Result<()> {
    let directory = directory(task)?;
    // The committed update may need its space.
    remove(&directory.join(JOURNAL))?;
    apply_committed(task, &directory, report)?;
    let missing = || io::Error::other("the copy is incomplete, or was changed or deleted");
    applied(&directory, digest(task)?).map(drop).ok_or_else(missing)
}

pub(crate) fn adopt(task: &Task) -> io::Result<()> {
    let directory = directory(task)?;
    // Its own journals are for the files that the other update has replaced.
    remove(&directory.join(JOURNAL))?;
    remove(&directory.join(COMMITTED))?;
    write_synced(&directory.join(APPLIED), &(hex::encode(digest(task)?) + "adopted"))?;
    sync_directory(&directory)
}

pub(crate) fn clear(task: &Task) -> io::Result<()> {
    let directory = directory(task)?;
    for root in
        task.roots.iter().filter(|it| claim_file(&directory, it).is_none_or(|it| it.exists()))
    {
        children(root)?.iter().try_for_each(|it| remove(it))?;
    }
    tree::sync(&task.roots)
}
