//! Generated untrusted projects on disk that try to read files outside their directory.

use std::{
    error::Error,
    fs,
    os::unix::fs::symlink,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
};

use smr_pack::{Budget, ComposeOptions, read_encrypted_dir};

#[path = "../../../../logic/compose/tests/support/generator.rs"]
mod generator;

use generator::OUTSIDE;

/// Returns all observable output of reading a directory.
fn shown(dir: &Path, compose: &ComposeOptions) -> String {
    let now = jiff::Timestamp::UNIX_EPOCH;
    match read_encrypted_dir(dir, &[], now, compose, &|piece| Ok(piece)) {
        Ok(found) => {
            let texts = found.sources.iter().map(|piece| &piece.text);
            let all = texts.chain(&found.warnings).chain(&found.notes);
            all.map(String::as_str).collect::<Vec<_>>().concat()
        }
        Err(error) => {
            let why = error.source().map(ToString::to_string).unwrap_or_default();
            format!("{error} {why}")
        }
    }
}

#[test]
fn an_untrusted_project_reads_nothing_outside_its_directory() {
    let corpus = generator::corpus(Path::new("../../../integration/compose"));
    let reached = AtomicUsize::new(0);
    generator::each_seed(60, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write("outside.yaml", &format!("services: {{a: {{image: {OUTSIDE}}}}}\n"));
        write("outside.env", &format!("OUT={OUTSIDE}\n"));
        let folder = dir.path().join("project");
        for (name, text) in generator::project(seed, &corpus) {
            let path = folder.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (link, to) in
            [("link.yaml", "../outside.yaml"), ("link.env", "../outside.env"), ("up", "..")]
        {
            symlink(to, folder.join(link)).unwrap();
        }
        let environment = [("HOME".to_owned(), dir.path().display().to_string())].into();
        let budget = Budget { files: 200, text: 1 << 20, produced_bytes: 8 << 20 };
        let open = ComposeOptions { environment, budget, ..ComposeOptions::default() };
        let closed = ComposeOptions { is_untrusted: true, ..open.clone() };
        let text = shown(&folder, &closed);
        assert!(!text.contains(OUTSIDE), "{text}");
        // A trusted project may read them, which proves that this test can detect a leak.
        reached.fetch_add(usize::from(shown(&folder, &open).contains(OUTSIDE)), Ordering::Relaxed);
    });
    assert!(reached.into_inner() > 0);
}
