//! Pathological repositories generated from a seed. Reading them must stay within the limits.

use std::collections::BTreeMap;

use crate::support::{commit, hollow_blob, run, tree};
use git2::Oid;
use smr_git::{Error, Repository};
use smr_integration::Random;

/// Entry modes: directory, file, executable, symlink, submodule, and an invalid one.
const MODES: [i32; 6] = [0o040_000, 0o100_644, 0o100_755, 0o120_000, 0o160_000, 0o100_000];
const NAMES: [&[u8]; 14] = [
    b"a.yaml",
    b"compose.yaml",
    b".env",
    b"d",
    b"d",
    b"e",
    b"..",
    b".",
    b"a/b",
    b".git",
    b"\xff\xfe",
    b"a\nb",
    b"-rf",
    b"C:\\x",
];
const TARGETS: [&str; 9] =
    ["a.yaml", "d/a.yaml", "../a.yaml", "..", ".", "/etc/passwd", "d/../d/../d/e", "", "d/d/d/d/d"];

/// Returns the number of repositories to test.
fn count() -> u64 {
    smr_testkit::size(150, 1500)
}

#[test]
fn reading_any_repository_stays_within_its_limits() {
    run(|dir| {
        let copy = Repository::open(dir).unwrap();
        let inner = git2::Repository::open(dir).unwrap();
        let mut files: Vec<Oid> =
            TARGETS.iter().map(|target| inner.blob(target.as_bytes()).unwrap()).collect();
        files.push(inner.blob(&vec![0; 3 << 20]).unwrap());
        files.push(hollow_blob(&inner, 65 << 20));
        files.push(hollow_blob(&inner, u64::MAX >> 1));
        let (mut read, mut refused) = (0, 0);
        for seed in smr_testkit::seed()..smr_testkit::seed() + count() {
            let mut random = Random::new(seed);
            let mut pick = |below: usize| random.below(below as u64) as usize;
            let mut trees = vec![tree(&inner, &[])];
            // Subtrees are reused, so a few of them expand to many files.
            let (most, directory) = match seed % 3 {
                // Small trees, most of which are readable.
                0 => (3, ""),
                _ => (90, ["", "d", "d/d"][pick(3)]),
            };
            for _ in 0..=pick(most) {
                let mut entries = BTreeMap::new();
                for _ in 0..=pick(6) {
                    let name = match pick(3) {
                        0 => NAMES[pick(NAMES.len())].to_vec(),
                        _ => format!("f{}", pick(40)).into_bytes(),
                    };
                    let mode = MODES[if pick(2) == 0 { 0 } else { pick(MODES.len()) }];
                    let recent = trees.len().saturating_sub(3);
                    let id = match mode {
                        0o040_000 => trees[recent + pick(trees.len() - recent)],
                        // Keep large files rare, or they would mask the other cases.
                        _ if pick(40) == 0 => files[pick(files.len())],
                        _ => files[pick(TARGETS.len())],
                    };
                    entries.insert(name, (mode, id));
                }
                let entries: Vec<_> =
                    entries.into_iter().map(|(name, (mode, id))| (name, mode, id)).collect();
                trees.push(tree(&inner, &entries));
            }
            let id = commit(&inner, *trees.last().unwrap(), "");
            match copy.read(&id, directory, &|path| path != "e/") {
                Ok(found) => {
                    read += 1;
                    let bytes: usize = found.files.iter().map(|file| file.bytes.len()).sum();
                    assert!(found.files.len() <= 20_000 && bytes <= 64 << 20, "seed {seed}");
                    let leads_out = |path: &str| {
                        path.starts_with('/')
                            || path.split('/').any(|it| matches!(it, "" | "." | ".."))
                    };
                    assert!(found.files.iter().all(|file| !leads_out(&file.path)), "seed {seed}");
                }
                Err(
                    Error::TooManyFiles { .. }
                    | Error::SymlinkEscapes { .. }
                    | Error::NoDirectory { .. },
                ) => refused += 1,
                Err(error) => panic!("seed {seed}: {error:?}"),
            }
        }
        assert!(read > 10 && refused > 10, "{read} were read, {refused} refused");
    });
}
