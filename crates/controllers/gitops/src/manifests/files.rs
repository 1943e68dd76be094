//! Reads a manifests directory, and tells when it has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use smr_model::{FileName, decode_text};

use super::LogDeduplicator;
use crate::failure::Failure;

/// The most entries that are read, which also ends a cycle of links.
const MAX_ENTRIES: usize = 20_000;
/// How long files must rest before they are read, since editors write them in several steps.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Returns a value that changes with any file under `dir`, and with the target of any link.
pub(super) fn fingerprint(dir: &Path) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in walk(dir, |_, _| {}).unwrap_or_default() {
        let version =
            path.metadata().ok().map(|it| (it.ino(), it.size(), it.ctime(), it.ctime_nsec()));
        (path, version).hash(&mut hasher);
    }
    hasher.finish()
}

/// Returns the fingerprint once it stops changing, or after a few seconds.
pub(super) async fn settled_fingerprint(dir: &Path) -> u64 {
    let mut last = fingerprint(dir);
    for _ in 0..20 {
        tokio::time::sleep(DEBOUNCE).await;
        if std::mem::replace(&mut last, fingerprint(dir)) == last {
            break;
        }
    }
    last
}

/// Lists the files under `dir`, and reports the directories that it cannot read.
fn walk(dir: &Path, mut skipped: impl FnMut(&Path, io::Error)) -> io::Result<BTreeSet<PathBuf>> {
    let (mut open, mut files) = (entries(dir)?, BTreeSet::new());
    for _ in 0..MAX_ENTRIES {
        let Some(path) = open.pop() else { return Ok(files) };
        if !path.is_dir() {
            files.insert(path);
        } else if !path.ends_with(".git") {
            open.extend(entries(&path).map_err(|it| skipped(&path, it)).unwrap_or_default());
        }
    }
    Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")))
}

/// Returns the definition files under `dir`, and the directories of Compose projects. Unreadable and
/// apparently misnamed files are logged and skipped.
pub(super) fn read(
    dir: &Path,
    log: &mut LogDeduplicator,
) -> Result<(BTreeMap<PathBuf, String>, Vec<PathBuf>), Failure> {
    let unreadable = |error: io::Error| {
        Failure::internal(&format!("cannot read directory `{}`: {error}", dir.display()))
    };
    let mut files = BTreeMap::new();
    let skipped =
        |path: &Path, error| log.warning(path, &format!("skipped: cannot read directory: {error}"));
    for path in walk(dir, skipped).map_err(unreadable)? {
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        match FileName::classify(name) {
            FileName::Definitions if matches!(name, "Pack.yaml" | "variables.yaml") => {}
            FileName::Definitions => match text(&path) {
                Ok(text) => drop(files.insert(path, text)),
                Err(error) => log.warning(&path, &format!("manifest skipped: {error}")),
            },
            FileName::Disguised => {
                let doubt =
                    "skipped: the file name does not end in `.yaml`, `.yml` or `.json`; rename it";
                log.warning(&path, doubt);
            }
            FileName::Other => {}
        }
    }
    let is_project = |(path, text): &(&PathBuf, &String)| {
        smr_pack::COMPOSE_FILES.iter().any(|it| path.ends_with(it)) && !has_kind(text)
    };
    let projects: BTreeSet<_> =
        files.iter().filter(is_project).filter_map(|it| it.0.parent()).collect();
    // What lies in a project is its own: files that it includes, or that its services read.
    let is_inside = |path: &Path| path.ancestors().skip(1).any(|it| projects.contains(it));
    let outermost: Vec<_> =
        projects.iter().filter(|it| !is_inside(it)).map(PathBuf::from).collect();
    files.retain(|path, text| has_kind(text) || !outermost.iter().any(|it| path.starts_with(it)));
    Ok((files, outermost))
}

fn has_kind(text: &str) -> bool {
    !smr_pack::is_compose(text) && (text.contains("kind:") || text.contains("\"kind\""))
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    std::fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

fn text(path: &Path) -> io::Result<String> {
    decode_text(std::fs::read(path)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_does_not_block_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
        std::fs::create_dir(dir.path().join("more")).unwrap();
        let wide: Vec<u8> = "\u{feff}a: 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        write("a.yaml", b"title: Caf\xe9");
        write("b.YML", &wide);
        write("more/c.json", b"{}");
        write("d.yaml.txt", b"a: 1");
        write("._b.yaml", b"\0\x05\xff");
        write("variables.yaml", b"a: 1");
        let mut output = LogDeduplicator::default();
        let (files, _) = read(dir.path(), &mut output).unwrap();
        let names =
            files.iter().map(|(path, text)| (path.strip_prefix(dir.path()).unwrap(), &**text));
        assert_eq!(
            names.collect::<Vec<_>>(),
            [(Path::new("b.YML"), "a: 1"), (Path::new("more/c.json"), "{}")]
        );
        let reported: Vec<_> =
            output.current.iter().map(|output| output.rsplit('/').next().unwrap()).collect();
        assert_eq!(
            reported,
            [
                "a.yaml manifest skipped: line 1, column 11 is not UTF-8; save the file as UTF-8",
                "d.yaml.txt skipped: the file name does not end in `.yaml`, `.yml` or `.json`; rename it",
            ]
        );
        assert!(read(&dir.path().join("none"), &mut output).is_err());
    }
}
