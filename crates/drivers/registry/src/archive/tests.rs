//! Tests for our own archives and for malicious ones.

use std::os::unix::fs::symlink;

use super::{
    unpack::{Limits, walk},
    *,
};

/// Builds a compressed archive from entries of type, raw path and contents.
fn archive(entries: &[(EntryType, &str, &[u8])]) -> Vec<u8> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (kind, path, contents) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(contents.len() as u64);
        header.set_mode(0o644);
        if kind.is_symlink() || kind.is_hard_link() {
            header.set_link_name("a").unwrap();
        }
        header.set_cksum();
        archive.append(&header, *contents).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}

/// Returns the error from unpacking, and asserts that nothing was written outside the target.
fn refused(compressed: &[u8]) -> BadArchive {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("target");
    fs::create_dir(&target).unwrap();
    let err = unpack(compressed, &target).unwrap_err();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "something was written outside");
    assert!(list(compressed).is_err(), "what is not unpacked is not listed either");
    match err {
        Error::Archive(bad) => bad,
        err => panic!("another mistake: {err:?}"),
    }
}

fn tree() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("Pack.yaml", "name: a\n");
    write("definitions/web.yaml", "kind: containers\n");
    write(&format!("definitions/{}.yaml", "long".repeat(40)), "x");
    write("definitions-b", "");
    write(".git/config", "hidden");
    write("definitions/.web.yaml.swp", "hidden");
    fs::create_dir(dir.path().join("empty")).unwrap();
    let program = dir.path().join("run.sh");
    fs::write(&program, "#!/bin/sh\n").unwrap();
    fs::set_permissions(program, fs::Permissions::from_mode(0o700)).unwrap();
    dir
}

#[test]
fn archives_are_reproducible_and_round_trip() {
    let (one, other) = (tree(), tree());
    let modified = File::options().write(true).open(one.path().join("Pack.yaml")).unwrap();
    modified.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    let layer = pack(one.path()).unwrap();
    assert_eq!(layer.compressed, pack(other.path()).unwrap().compressed);
    let out = tempfile::tempdir().unwrap();
    unpack(&layer.compressed, out.path()).unwrap();
    assert_eq!(pack(out.path()).unwrap().uncompressed, layer.uncompressed);
    let mode = out.path().join("run.sh").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o100, 0o100, "programs stay programs");
    let files = list(&layer.compressed).unwrap();
    let paths: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
    let long = format!("definitions/{}.yaml", "long".repeat(40));
    assert_eq!(paths, ["Pack.yaml", "definitions-b", &long, "definitions/web.yaml", "run.sh"]);
    assert_eq!(files[0].size, 8);
    assert!(!out.path().join("empty").exists() && !out.path().join(".git").exists());
}

#[test]
fn temporary_unpacked_files_are_private_to_their_owner() {
    let packed = pack(tree().path()).unwrap().compressed;
    let zipped = zipped(&[("a/b/run.sh", 0o777, b"x"), ("a/c/", 0o777, b""), ("d", 0o666, b"x")]);
    for archive in [packed, zipped] {
        let out = tempfile::tempdir().unwrap();
        unpack(&archive, out.path()).unwrap();
        let inside = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let mut open: Vec<PathBuf> = inside(out.path()).collect();
        let mut programs = 0;
        while let Some(path) = open.pop() {
            let metadata = path.metadata().unwrap();
            let mode = metadata.permissions().mode() & 0o777;
            if metadata.is_dir() {
                assert_eq!(mode, 0o700, "{}", path.display());
                open.extend(inside(&path));
            } else {
                let is_program = path.ends_with("run.sh");
                assert_eq!(mode, if is_program { 0o700 } else { 0o600 }, "{}", path.display());
                programs += usize::from(is_program);
            }
        }
        assert_eq!(programs, 1);
    }
}

#[test]
fn links_are_reported_and_not_skipped() {
    let dir = tree();
    symlink("Pack.yaml", dir.path().join("definitions/link")).unwrap();
    let err = pack(dir.path()).unwrap_err();
    assert!(matches!(err, Error::NotAFile { path } if path.ends_with("definitions/link")));
}

#[test]
fn no_path_escapes_a_pack() {
    let elsewhere = tempfile::tempdir().unwrap();
    let absolute = elsewhere.path().join("x").display().to_string();
    for path in ["../x", &absolute, "a/../../x", "a/..", "..", "./../x"] {
        for kind in [EntryType::Regular, EntryType::Directory] {
            let why = refused(&archive(&[(EntryType::Regular, "a.txt", b""), (kind, path, b"")]));
            assert!(matches!(why, BadArchive::Outside { .. }), "{path}: {why}");
            assert!(why.to_string().starts_with("invalid file path: "));
        }
    }
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 0);
    for kind in [EntryType::Symlink, EntryType::Link, EntryType::Char, EntryType::Fifo] {
        let why = refused(&archive(&[(kind, "a", b""), (EntryType::Regular, "a/x", b"y")]));
        assert!(matches!(why, BadArchive::NotAFile { .. }), "{why}");
    }
}

#[test]
fn a_leading_dot_slash_in_paths_is_accepted() {
    let out = tempfile::tempdir().unwrap();
    let theirs = archive(&[
        (EntryType::Directory, "./", b""),
        (EntryType::Regular, "./definitions/a.yaml", b"x"),
    ]);
    unpack(&theirs, out.path()).unwrap();
    assert_eq!(fs::read(out.path().join("definitions/a.yaml")).unwrap(), b"x");
}

#[test]
fn damaged_archives_are_refused() {
    let twice = archive(&[(EntryType::Regular, "a", b"1"), (EntryType::Regular, "./a", b"2")]);
    assert!(matches!(refused(&twice), BadArchive::Duplicate { .. }));
    let whole = pack(tree().path()).unwrap().compressed;
    for damaged in [&whole[..whole.len() / 2], b"no archive"] {
        assert!(matches!(refused(damaged), BadArchive::Damaged { .. }));
    }
}

#[test]
fn oversized_archives_are_not_unpacked() {
    let limits = Limits { bytes: 1 << 20, files: 100 };
    let read = |entries: &[_]| match walk(&archive(entries), &limits, |_, _| Ok(())) {
        Err(Error::Archive(bad)) => Some(bad),
        other => other.map(|()| None).unwrap(),
    };
    let names: Vec<String> = (0..=limits.files).map(|number| number.to_string()).collect();
    let files: Vec<_> = names.iter().map(|name| (EntryType::Regular, &**name, &b""[..])).collect();
    assert!(matches!(read(&files), Some(BadArchive::TooMany)));
    assert!(read(&files[1..]).is_none());
    let directories = vec![(EntryType::Directory, "a", &b""[..]); 2 * limits.files + 1];
    assert!(matches!(read(&directories), Some(BadArchive::TooMany)));
    let half = vec![0; 1 << 19];
    let [one, other] = ["a", "b"].map(|name| (EntryType::Regular, name, &*half));
    assert!(read(&[one, other]).is_none());
    assert!(matches!(
        read(&[one, other, (EntryType::Regular, "c", b"x")]),
        Some(BadArchive::TooLarge)
    ));
    // A file name that exceeds the total size limit.
    let long = vec![b'x'; 2 << 20];
    let named = [(EntryType::GNULongName, "././@LongLink", &*long), one];
    assert!(matches!(read(&named), Some(BadArchive::TooLarge)));
}

/// Builds a zip archive from paths, modes and contents.
fn zipped(entries: &[(&str, u32, &[u8])]) -> Vec<u8> {
    let mut archive = ::zip::ZipWriter::new(io::Cursor::new(Vec::new()));
    for (path, mode, contents) in entries {
        let options = ::zip::write::SimpleFileOptions::default().unix_permissions(*mode);
        match path.strip_suffix('/') {
            Some(path) => archive.add_directory(path, options).unwrap(),
            None => archive.start_file(*path, options).unwrap(),
        }
        if !path.ends_with('/') {
            archive.write_all(contents).unwrap();
        }
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn a_zip_archive_is_unpacked_like_a_tar_archive() {
    let archive = zipped(&[
        ("shop/", 0o755, b""),
        ("shop/Pack.yaml", 0o644, b"name: a"),
        ("shop/run.sh", 0o755, b"x"),
        ("windows\\a.yaml", 0o644, b"y"),
        ("__MACOSX/shop/._Pack.yaml", 0o644, b"z"),
    ]);
    let out = tempfile::tempdir().unwrap();
    unpack(&archive, out.path()).unwrap();
    let read = |path: &str| fs::read_to_string(out.path().join(path)).unwrap();
    assert_eq!(
        (read("shop/Pack.yaml").as_str(), read("windows/a.yaml").as_str()),
        ("name: a", "y")
    );
    assert!(!out.path().join("__MACOSX").exists());
    let mode = out.path().join("shop/run.sh").metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o100, 0o100, "programs stay programs");
    assert!(
        unpack_layer(&archive, out.path(), Access::Owner).is_err(),
        "registries have the other kind"
    );
}

#[test]
fn a_zip_archive_has_the_same_limits() {
    let why = |archive: &[u8]| {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        fs::create_dir(&target).unwrap();
        let err = unpack(archive, &target).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "written outside");
        match err {
            Error::Archive(bad) => bad,
            err => panic!("another mistake: {err:?}"),
        }
    };
    for path in ["../x", "/tmp/x", "a/../../x", "..\\x"] {
        assert!(
            matches!(why(&zipped(&[(path, 0o644, b"")])), BadArchive::Outside { .. }),
            "{path}"
        );
    }
    let mut link = ::zip::ZipWriter::new(io::Cursor::new(Vec::new()));
    link.add_symlink("a", "/etc", ::zip::write::SimpleFileOptions::default()).unwrap();
    let link = link.finish().unwrap().into_inner();
    assert!(matches!(why(&link), BadArchive::NotAFile { .. }));
    let whole = zipped(&[("a", 0o644, b"123")]);
    assert!(matches!(why(&whole[..whole.len() - 9]), BadArchive::Damaged { .. }));
    let limits = Limits { bytes: 1000, files: 2 };
    let read = |entries: &[_]| super::zip::walk(&zipped(entries), &limits, |_, _| Ok(())).err();
    let large = vec![0; 1001];
    assert!(read(&[("a", 0o644, &large[..1000])]).is_none());
    let large = read(&[("a", 0o644, &large)]);
    assert!(matches!(large, Some(Error::Archive(BadArchive::TooLarge))));
    let many = read(&["a", "b", "c"].map(|path| (path, 0o644, &b""[..])));
    assert!(matches!(many, Some(Error::Archive(BadArchive::TooMany))));
}
