//! The receiving end. With a journal, it stores a whole update, commits it, and only then applies it.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
};

use crate::{
    BUFFER_BYTES, Root, Task,
    frame::{Frame, cut_off},
    hashes::{self, BLOCK_BYTES, Blocks, Hash, PAGE_BLOCKS, PAGE_BYTES, ZEROS},
    remove,
    tree::{self, Kind, SpaceGuard},
    writer::Writer,
};

/// The passes of an update that is not complete.
const JOURNAL: &str = "journal";
/// Those of one that is complete, until it is applied.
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
    update: &str,
    journals: bool,
    output: &mut dyn Write,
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
    // What cannot be applied is listed as it is, and so gets repaired.
    if !journals || apply_committed(task, &directory).is_err() {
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
    let spare = task.roots.iter().map(|it| tree::spare_bytes(&it.path)).sum::<io::Result<u64>>()?;
    Frame::Ready { is_current, capacity: spare + scan.bytes }.write(&[], output)
}

pub(crate) fn receive(task: &Task, journals: bool, input: &mut dyn Read) -> io::Result<()> {
    let directory = directory(task)?;
    if task.roots.iter().filter_map(|it| claim_file(&directory, it)).any(|it| !it.exists()) {
        return Err(io::Error::other("a pass came before the listing"));
    }
    if !journals {
        return apply(task, &directory, input, false);
    }
    let file = File::options().create(true).append(true).open(directory.join(JOURNAL))?;
    let (mut journal, mut buffer) = (BufWriter::with_capacity(BUFFER_BYTES, file), Vec::new());
    let mut space = SpaceGuard::default();
    let commits = loop {
        let (frame, data) = Frame::read(input, &mut buffer)?.ok_or_else(cut_off)?;
        space.take(&directory, data.len())?;
        frame.write(data, &mut journal)?;
        if let Frame::End { commit, .. } = frame {
            break commit.is_some();
        }
    };
    let journal = journal.into_inner()?;
    journal.sync_all()?;
    if !commits {
        return Ok(());
    }
    // After the commit, there is no way back to the previous update.
    for root in &task.roots {
        if tree::spare_bytes(&root.path)? < journal.metadata()?.len() {
            return Err(tree::no_space());
        }
    }
    write_synced(&directory.join(ROOTS), &root_names(task))?;
    fs::rename(directory.join(JOURNAL), directory.join(COMMITTED))?;
    sync_directory(&directory)?;
    apply_committed(task, &directory)
}

/// Applies one pass, or with `is_journal` all passes up to the commit.
fn apply(task: &Task, directory: &Path, input: &mut dyn Read, is_journal: bool) -> io::Result<()> {
    remove(&directory.join(APPLIED))?;
    sync_directory(directory)?;
    let (mut writer, mut buffer) = (Writer::new(&task.roots), Vec::new());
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

fn apply_committed(task: &Task, directory: &Path) -> io::Result<()> {
    let path = directory.join(COMMITTED);
    if path.exists() {
        // Older versions have not written that file.
        let roots = directory.join(ROOTS);
        if roots.exists() && fs::read_to_string(roots)? != root_names(task) {
            return Err(io::Error::other("its last update was for other volumes"));
        }
        apply(
            task,
            directory,
            &mut BufReader::with_capacity(BUFFER_BYTES, File::open(&path)?),
            true,
        )?;
        remove(&path)?;
    }
    sync_directory(directory)
}

pub(crate) fn recover(task: &Task) -> io::Result<()> {
    let directory = directory(task)?;
    apply_committed(task, &directory)?;
    let missing = || io::Error::other("the copy is incomplete, or was changed or deleted");
    applied(&directory, digest(task)?).map(drop).ok_or_else(missing)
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
