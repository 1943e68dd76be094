//! Builds the root file system of a [`Recipe`] as a tar.

use std::{
    ffi::OsStr,
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};

use anyhow::{Result, bail};

use super::Recipe;
use crate::packages::{Selection, Source, WorkDir, download, expand, make_merged_usr, run, unpack};

const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nwww-data:x:33:33::/:/bin/false\n\
    nobody:x:65534:65534::/:/bin/false\n";
const GROUP: &str = "root:x:0:\nwww-data:x:33:\nnogroup:x:65534:\n";

/// Downloads and unpacks the packages, selects the files and archives them. `packages` is the
/// download directory shared by all recipes.
pub(super) fn build(recipe: &Recipe, packages: &Path, tar: &Path) -> Result<()> {
    let work = WorkDir::create(recipe.name)?;
    let unpacked = work.0.join("unpacked");
    let mut image = Selection { from: unpacked.clone(), to: work.0.join("root") };
    for tree in [&image.from, &image.to] {
        make_merged_usr(tree)?;
    }
    for package in download(
        recipe.suite.map_or(Source::Machine, Source::Suite),
        recipe.packages,
        packages,
        &work.0,
    )? {
        unpack(&packages.join(package), &unpacked)?;
    }
    for pattern in recipe.files.iter().chain(&["bin/busybox"]) {
        let found = expand(&unpacked, pattern)?;
        if found.is_empty() {
            bail!("no file `{pattern}` in packages {:?}", recipe.packages);
        }
        for file in found {
            image.keep(&file)?;
        }
    }
    add_own_files(recipe, &image.to)?;
    add_links(recipe, &image.to)?;
    run(Command::new("tar")
        .args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner"])
        .arg("-cf")
        .arg(tar)
        .arg("-C")
        .arg(&image.to)
        .arg("."))?;
    Ok(())
}

fn add_own_files(recipe: &Recipe, root: &Path) -> Result<()> {
    for folder in ["dev", "etc", "proc", "root", "run", "sys", "tmp", "var/tmp"] {
        fs::create_dir_all(root.join(folder))?;
    }
    for folder in ["tmp", "var/tmp"] {
        fs::set_permissions(root.join(folder), fs::Permissions::from_mode(0o1777))?;
    }
    let accounts = [("etc/passwd", false, PASSWD), ("etc/group", false, GROUP)];
    for (path, program, text) in accounts.iter().chain(recipe.own) {
        let target = root.join(path);
        if path.ends_with('/') {
            fs::create_dir_all(&target)?;
            continue;
        }
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&target, text)?;
        let mode = if *program { 0o755 } else { 0o644 };
        fs::set_permissions(&target, fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

fn add_links(recipe: &Recipe, root: &Path) -> Result<()> {
    let local = root.join("usr/local/bin");
    fs::create_dir_all(&local)?;
    for pattern in recipe.links {
        for program in expand(root, pattern)? {
            let name = program.file_name().unwrap_or(OsStr::new(""));
            symlink(Path::new("/").join(&program), local.join(name))?;
        }
    }
    let applets = run(Command::new(root.join("usr/bin/busybox")).arg("--list"))?;
    for applet in applets.lines() {
        let taken = ["bin", "sbin", "local/bin"]
            .iter()
            .any(|folder| root.join("usr").join(folder).join(applet).symlink_metadata().is_ok());
        if !taken {
            symlink("busybox", root.join("usr/bin").join(applet))?;
        }
    }
    Ok(())
}
