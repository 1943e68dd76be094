//! Packs and unpacks the archives of `cp`.

use std::{
    fs,
    io::{self, Read, Write},
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path, PathBuf},
};

use tar::EntryType;

/// Writes an archive that contains `source` under the name `name`. Symlinks are not followed. The
/// files are owned by root, because local user ids have no meaning in a container.
pub fn pack(writer: &mut dyn Write, source: &Path, name: &Path) -> io::Result<()> {
    let mut archive = tar::Builder::new(writer);
    let mut pending = vec![(source.to_owned(), name.to_owned())];
    while let Some((path, name)) = pending.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&metadata);
        header.set_uid(0);
        header.set_gid(0);
        if metadata.is_symlink() {
            archive.append_link(&mut header, &name, fs::read_link(&path)?)?;
        } else if metadata.is_file() {
            // The header already has the size, so pad or truncate a file that changes meanwhile.
            let content = fs::File::open(&path)?.chain(io::repeat(0)).take(metadata.len());
            archive.append_data(&mut header, &name, content)?;
        } else if metadata.is_dir() {
            if name != Path::new(".") {
                archive.append_data(&mut header, &name, io::empty())?;
            }
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                pending.push((entry.path(), name.join(entry.file_name())));
            }
        }
    }
    archive.finish()
}

/// Unpacks an engine's archive, whose first entry contains all other entries. If `destination` is a
/// directory and `is_contents` is false, the first entry is placed inside it. Otherwise, the first
/// entry is unpacked as `destination` itself.
///
/// The container is not trusted: nothing is written outside that entry, or through a link.
pub fn unpack(reader: impl Read, destination: &Path, is_contents: bool) -> io::Result<()> {
    let mut archive = tar::Archive::new(reader);
    // The destination may be a symlink to a directory.
    let is_directory = destination.is_dir();
    let destination =
        &if is_directory { destination.canonicalize()? } else { destination.to_owned() };

    // The name of the first entry, and its target path.
    let mut root: Option<(PathBuf, PathBuf)> = None;
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, kind) = (normalize(&entry.path()?)?, entry.header().entry_type());
        if root.is_none() {
            let is_inside = is_directory && !is_contents;
            let lacks_directory =
                !kind.is_dir() && !is_inside && destination.to_string_lossy().ends_with('/');
            if lacks_directory || name.components().count() > 1 {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            let target = if is_inside { destination.join(&name) } else { destination.clone() };
            // Strip a trailing slash, which would hide that the target is a symlink.
            let target = target.components().collect();
            root = Some((name.clone(), target));
        }

        let Some((root_name, root)) = &root else { continue };
        let resolve = |name: &Path| target_path(name, root_name, root);
        let path = resolve(&name)?;

        match kind {
            EntryType::Directory if path.is_symlink() => {
                return Err(outside(&name));
            }
            EntryType::Directory if path.is_dir() => {}
            EntryType::Directory => {
                fs::create_dir(&path)?;
                directories.push((path, entry.header().mode()?));
            }
            EntryType::Link => {
                let original = resolve(&normalize(&entry.link_name()?.unwrap_or_default())?)?;
                let _ = fs::remove_file(&path);
                fs::hard_link(original, path)?;
            }
            _ if path.is_dir() && !path.is_symlink() => {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            EntryType::Regular | EntryType::GNUSparse | EntryType::Symlink => {
                unpack_whole(&mut entry, &path)?
            }
            // Skip devices and pipes.
            _ => {}
        }
    }

    // Set directory permissions last, because a directory may be read-only.
    for (path, mode) in directories.into_iter().rev() {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o777))?;
    }
    Ok(())
}

/// Maps an entry below `root_name` to its path below `root`. Refuses a path through a symlink.
fn target_path(name: &Path, root_name: &Path, root: &Path) -> io::Result<PathBuf> {
    let relative = name.strip_prefix(root_name).map_err(|_| outside(name))?;
    let mut path = root.to_owned();
    for component in relative {
        if path.is_symlink() {
            return Err(outside(name));
        }
        path.push(component);
    }
    Ok(path)
}

/// Writes a file under another name first, so that an interrupted copy does not destroy the one that it replaces.
fn unpack_whole(entry: &mut tar::Entry<'_, impl Read>, path: &Path) -> io::Result<()> {
    let partial = path.with_file_name(format!("smr-partial-{}", std::process::id()));

    let written = entry.unpack(&partial).and_then(|_| fs::rename(&partial, path));
    written.inspect_err(|_| drop(fs::remove_file(&partial)))
}

/// Returns a relative path without `.`, and rejects `..`.
fn normalize(path: &Path) -> io::Result<PathBuf> {
    if path.components().any(|it| it == Component::ParentDir) {
        return Err(outside(path));
    }
    Ok(path.components().filter(|it| matches!(it, Component::Normal(_))).collect())
}

fn outside(name: &Path) -> io::Error {
    io::Error::other(format!("`{}` of the archive leads outside the destination", name.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_that_ends_early_leaves_the_earlier_file_alone() {
        let temp = tempfile::tempdir().unwrap();
        let (source, target) = (temp.path().join("source"), temp.path().join("target"));
        fs::write(&source, [1; 4096]).unwrap();
        fs::write(&target, "precious").unwrap();
        let mut bytes = Vec::new();
        pack(&mut bytes, &source, Path::new("file")).unwrap();

        unpack(&bytes[..2000], &target, false).unwrap_err();
        assert_eq!(fs::read_to_string(&target).unwrap(), "precious");
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_tree_goes_into_a_directory_or_takes_a_new_name() {
        let temp = tempfile::tempdir().unwrap();
        let at = |name: &str| temp.path().join(name);
        fs::create_dir_all(at("source/sub")).unwrap();
        fs::create_dir(at("existing")).unwrap();
        fs::write(at("source/sub/file"), "text").unwrap();
        std::os::unix::fs::symlink("sub/file", at("source/link")).unwrap();
        let mut bytes = Vec::new();
        pack(&mut bytes, &at("source"), Path::new("app")).unwrap();
        for (destination, is_contents, result) in [
            ("existing", false, "existing/app"),
            ("new", false, "new"),
            ("existing", true, "existing"),
        ] {
            unpack(&bytes[..], &at(destination), is_contents).unwrap();
            assert!(at(result).join("link").is_symlink());
            assert_eq!(fs::read_to_string(at(result).join("link")).unwrap(), "text");
        }
    }

    #[test]
    fn an_archive_cannot_write_outside_the_destination() {
        use EntryType::{Directory, Link, Regular, Symlink};
        let cases: [&[(&str, EntryType, &str)]; 6] = [
            &[("a", Directory, ""), ("a/../../kept/x", Regular, "")],
            &[("a", Directory, ""), ("kept/x", Regular, "")],
            &[("a", Directory, ""), ("a/l", Symlink, "../kept"), ("a/l/x", Regular, "")],
            &[("a", Symlink, "kept"), ("a/x", Regular, "")],
            &[("a", Symlink, "kept"), ("a", Directory, ""), ("a/x", Regular, "")],
            &[("a", Directory, ""), ("a/l", Link, "../kept/x")],
        ];
        for (entries, is_contents) in cases.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let temp = tempfile::tempdir().unwrap();
            fs::create_dir(temp.path().join("kept")).unwrap();
            let mut archive = tar::Builder::new(Vec::new());
            for (name, kind, link) in entries {
                let mut header = tar::Header::new_old();
                header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
                header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
                header.set_entry_type(*kind);
                header.set_size(0);
                header.set_mode(0o755);
                header.set_cksum();
                archive.append(&header, io::empty()).unwrap();
            }
            let result =
                unpack(&archive.into_inner().unwrap()[..], &temp.path().join("new"), is_contents);
            assert!(result.is_err() && !temp.path().join("kept/x").exists(), "{entries:?}");
        }
    }
}
