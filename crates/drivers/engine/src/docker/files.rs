//! Tar archives for uploading files into containers.

use std::{
    collections::BTreeSet,
    io, iter,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use smr_model::{ContainerFile, FileDirectory, LargeFile};

/// An archive that lacks the content of its large files.
pub(super) struct Upload {
    pub(super) bytes: Vec<u8>,
    /// Each of those files, with the position in `bytes` at which its content belongs.
    pub(super) large: Vec<(usize, LargeFile)>,
}

impl From<Vec<u8>> for Upload {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, large: Vec::new() }
    }
}

/// Builds an archive of the files, relative to the root. It has no directory entries, which would
/// overwrite the owner and mode of existing directories. The engine creates missing ones (root,
/// 0755).
pub(super) fn archive(files: &[ContainerFile]) -> io::Result<Upload> {
    append(tar::Builder::new(Vec::new()), files)
}

/// Builds an archive of a seed under `root`. A seed with an owner has entries for its directories,
/// because that user could not create files in those of root.
pub(super) fn seed_archive(root: &str, seed: &FileDirectory) -> io::Result<Upload> {
    let root = root.trim_matches('/');
    let mut builder = tar::Builder::new(Vec::new());
    if let Some(owner) = seed.owner {
        let parents = seed.files.iter().flat_map(|it| Path::new(&it.path).ancestors().skip(1));
        for path in parents.chain([Path::new("")]).collect::<BTreeSet<_>>() {
            let mut header = directory_header(0o755, owner);
            builder.append_data(&mut header, Path::new(root).join(path), io::empty())?;
        }
    }
    let relocate = |file: &ContainerFile| ContainerFile {
        path: format!("/{root}/{}", file.path),
        ..file.clone()
    };
    append(builder, &seed.files.iter().map(relocate).collect::<Vec<_>>())
}

fn directory_header(mode: u32, (user, group): (u32, u32)) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_size(0);
    header.set_mode(mode);
    header.set_uid(user.into());
    header.set_gid(group.into());
    header.set_mtime(now());
    header
}

/// A root-only directory inside a file volume. The volume's name determines its path on the host,
/// so a user who knows the name could otherwise read the files, which may contain secrets.
pub(super) const PRIVATE_DIR: &str = "private";

/// Builds an archive with the files and the possibly empty `directories` under [`PRIVATE_DIR`].
pub(super) fn private_archive(
    directories: &[String],
    files: &[ContainerFile],
) -> io::Result<Upload> {
    let mut builder = tar::Builder::new(Vec::new());
    let inner = directories.iter().map(|name| (format!("{PRIVATE_DIR}/{name}"), 0o755));
    for (name, mode) in iter::once((PRIVATE_DIR.to_owned(), 0o700)).chain(inner) {
        builder.append_data(&mut directory_header(mode, (0, 0)), name, io::empty())?;
    }
    let relocate = |file: &ContainerFile| ContainerFile {
        path: format!("{PRIVATE_DIR}/{}", file.path),
        ..file.clone()
    };
    append(builder, &files.iter().map(relocate).collect::<Vec<_>>())
}

/// Returns the modification time for new files. Caches compare these, so the files must not look
/// old.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

fn append(mut builder: tar::Builder<Vec<u8>>, files: &[ContainerFile]) -> io::Result<Upload> {
    let (now, mut large) = (now(), Vec::new());
    for file in files {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        let bytes = file.bytes();
        header.set_size(file.large.as_ref().map_or(bytes.len() as u64, |it| it.size));
        header.set_mode(file.mode);
        header.set_uid(u64::from(file.uid));
        header.set_gid(u64::from(file.gid));
        header.set_mtime(now);
        let path = file.path.trim_start_matches('/');
        builder.append_data(&mut header, path, bytes.as_ref())?;
        large.extend(file.large.clone().map(|it| (builder.get_ref().len(), it)));
    }
    Ok(Upload { bytes: builder.into_inner()?, large })
}

/// Returns whether the start of a directory's archive shows that it is empty. Ignores `lost+found`,
/// which every fresh file system has.
pub(super) fn is_empty_directory(head: &[u8]) -> bool {
    let mut archive = tar::Archive::new(head);
    let is_found = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
        // A truncated entry still counts.
        let Ok(entry) = entry else { return true };
        let path = entry.path_bytes();
        let path = path.strip_suffix(b"/").unwrap_or(&path);
        !path.ends_with(b"/lost+found")
    };
    archive.entries().is_ok_and(|entries| {
        entries.filter_map(|it| is_found(it).then_some(())).take(2).count() < 2
    })
}

/// Returns the reason that a file's path is invalid, if it is.
pub(super) fn path_error(file: &ContainerFile) -> Option<String> {
    let path = file.path.as_str();
    let Some(inner) = path.strip_prefix('/') else {
        return Some(format!("`{path}` is not an absolute path"));
    };
    if inner.is_empty() || inner.ends_with('/') {
        return Some(format!("`{path}` is not a file path"));
    }
    inner
        .split('/')
        .any(|part| part == ".." || part.contains('\0'))
        .then(|| format!("`{path}` escapes its directory"))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_owner_of_a_seed_gets_its_directories() {
        let entries = |owner| {
            let file = ContainerFile { path: "a/b".to_owned(), uid: 7, ..ContainerFile::default() };
            let seed = FileDirectory { files: vec![file], owner, ..FileDirectory::default() };
            let bytes = seed_archive("/srv/data", &seed).unwrap().bytes;
            let mut archive = tar::Archive::new(bytes.as_slice());
            let all = archive.entries().unwrap().map(Result::unwrap);
            all.map(|it| (it.path().unwrap().into_owned(), it.header().uid().unwrap()))
                .collect::<Vec<_>>()
        };
        let owned = ["srv/data", "srv/data/a", "srv/data/a/b"].map(|path| (path.into(), 7));
        assert_eq!(entries(Some((7, 8))), owned);
        assert_eq!(entries(None), owned[2..]);
    }

    #[test]
    fn owner_mode_and_long_paths_survive_and_no_directories_are_written() {
        let long = format!("/etc/{}/app.conf", "d".repeat(180));
        let file = ContainerFile {
            path: long.clone(),
            content: "port=1".into(),
            uid: 100,
            gid: 101,
            mode: 0o640,
            base64: false,
            large: None,
        };
        let bytes = archive(&[file]).unwrap().bytes;
        let mut tar = tar::Archive::new(bytes.as_slice());
        let mut entries = tar.entries().unwrap();
        let mut entry = entries.next().unwrap().unwrap();
        assert_eq!(format!("/{}", entry.path().unwrap().display()), long);
        let header = entry.header();
        assert_eq!(
            (header.uid().unwrap(), header.gid().unwrap(), header.mode().unwrap()),
            (100, 101, 0o640)
        );
        let mut content = String::new();
        entry.read_to_string(&mut content).unwrap();
        assert_eq!(content, "port=1");
        assert!(entries.next().is_none());
    }

    #[test]
    fn a_directory_with_anything_in_it_is_not_empty() {
        let empty = private_archive(&[], &[]).unwrap().bytes;
        assert!(is_empty_directory(&empty));
        let file =
            ContainerFile { path: "a".into(), content: "x".repeat(2000), ..Default::default() };
        let full = private_archive(&[], &[file]).unwrap().bytes;
        assert!(!is_empty_directory(&full) && !is_empty_directory(&full[..1100]));
    }

    #[test]
    fn the_content_of_a_large_file_fits_into_its_gap() {
        let large = Some(LargeFile { size: 1024, ..LargeFile::default() });
        let first = ContainerFile { path: "d".repeat(200), large, ..Default::default() };
        let second = ContainerFile { path: "b".into(), content: "x".into(), ..Default::default() };
        let Upload { bytes, large } = archive(&[first, second]).unwrap();

        let (before, after) = bytes.split_at(large[0].0);
        let whole = [before, &[7; 1024][..], after].concat();
        let mut tar = tar::Archive::new(whole.as_slice());
        let mut contents = Vec::new();
        for entry in tar.entries().unwrap() {
            entry.unwrap().read_to_end(&mut contents).unwrap();
        }
        assert_eq!(contents, [&[7; 1024][..], &b"x"[..]].concat());
    }

    #[test]
    fn binary_files_arrive_unchanged() {
        let file = ContainerFile {
            path: "/logo".into(),
            content: "/9j/AA==".into(),
            base64: true,
            ..Default::default()
        };
        let bytes = archive(&[file]).unwrap().bytes;
        let mut tar = tar::Archive::new(bytes.as_slice());
        let mut content = Vec::new();
        tar.entries().unwrap().next().unwrap().unwrap().read_to_end(&mut content).unwrap();
        assert_eq!(content, [0xff, 0xd8, 0xff, 0]);
    }
}
