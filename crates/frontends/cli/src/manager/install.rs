//! Installs the binary for all users, and uninstalls it with everything the node created.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use smr_cli_runtime::{
    args::{InstallArgs, UninstallArgs},
    error::Error,
    settings::Settings,
};
use smr_config::Config;
use smr_engine::NodeContainer;
use smr_pki::ContextStore;
use smr_wire::NodeView;

use super::{background, container, is_running, service};
use crate::{
    DONE, Outcome, block_on,
    hooks::{Hooks, UninstallOptions},
    local::LocalNode,
    node,
};

/// The binary's file name and the names of its symlinks.
const BINARY_NAME: &str = "smr";
const SYMLINK_NAMES: [&str; 2] = ["smrctl", "smrmgr"];
/// The directory of administrator-managed systemd units.
pub(super) const UNIT_DIR: &str = "/etc/systemd/system";
/// The configuration directory, and the files in it that smr owns.
const CONFIG_DIR: &str = "/etc/smr";
const CONFIG_FILES: [&str; 2] = ["smr.toml", "join-token"];

/// Runs `install`.
pub(super) fn install(settings: &Settings, args: &InstallArgs) -> Outcome {
    let target = install_files(&args.dir)?;
    settings.printer.line(format_args!(
        "{} {} is installed, as smr, smrctl and smrmgr",
        target.display(),
        smr_wire::program_version()
    ))?;
    settings.printer.note("`smrmgr start` starts a node on this machine");
    Ok(DONE)
}

/// Puts the binary and its links into `dir`, and returns the binary's path.
pub(super) fn install_files(dir: &Path) -> Result<PathBuf, Error> {
    let binary = background::current_binary();
    let target = dir.join(BINARY_NAME);
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::PermissionDenied if !container::is_root() => {
            Error::NeedsRoot { what: "installing for all users" }
        }
        _ => Error::Write { path: target.clone(), source },
    };
    install_binary(&binary, &target).map_err(failed)?;
    for name in SYMLINK_NAMES {
        link(&dir.join(name)).map_err(failed)?;
    }
    Ok(target)
}

/// Installs the binary atomically. A process running the old file is not affected.
fn install_binary(binary: &Path, target: &Path) -> io::Result<()> {
    let dir = target.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(dir)?;
    if fs::canonicalize(binary)? == fs::canonicalize(target).unwrap_or_default() {
        return Ok(());
    }
    smr_pki::replace_file(target, fs::File::open(binary)?, Some(0o755))
}

/// Creates a symlink to the binary. It may replace the downloaded file, if that has the same name.
fn link(name: &Path) -> io::Result<()> {
    let temp_path = name.with_extension(std::process::id().to_string());
    symlink(BINARY_NAME, &temp_path)?;
    fs::rename(&temp_path, name).inspect_err(|_| drop(fs::remove_file(&temp_path)))
}

/// Runs `uninstall`.
pub(super) fn uninstall(settings: &Settings, args: &UninstallArgs, hooks: Hooks) -> Outcome {
    if !container::is_root() {
        return Err(Error::NeedsRoot { what: "uninstalling a node" });
    }
    let config = node::load_with_data(settings, &args.stop.config, args.stop.data_dir.as_deref())?;
    let local = LocalNode::from_config(config);
    let config = &local.config;
    if is_running(config)? {
        if !args.force {
            block_on(ensure_not_member(&local))?;
        }
        node::stop(settings, &args.stop)?;
    }
    // Docker may be about to restart a container that just exited.
    block_on(stop_container(config))?;
    service::stop(Path::new(UNIT_DIR))?;
    let options = UninstallOptions { volumes: args.volumes, force: args.force };
    let volumes =
        (hooks.uninstall)(config, options).map_err(|source| Error::NotUninstalled { source })?;
    let has_unit = service::remove(Path::new(UNIT_DIR))?;
    block_on(remove_container(config))?;
    remove_contexts(config, &local.name)?;
    let etc = CONFIG_FILES.map(|name| Path::new(CONFIG_DIR).join(name));
    let programs = installed_files(&args.dir);
    // A read-only file system refuses to remove even a file that does not exist.
    for path in etc.iter().chain(&programs).filter(|it| it.symlink_metadata().is_ok()) {
        match remove(path) {
            Err(Error::Write { source, .. })
                if source.kind() == io::ErrorKind::ReadOnlyFilesystem =>
            {
                settings
                    .printer
                    .note(format_args!("note: {} is read-only here, and was kept", path.display()));
            }
            removed => removed?,
        }
    }
    // This only succeeds if the directory contains no other files.
    let _ = fs::remove_dir(CONFIG_DIR);
    let printer = settings.printer;
    printer.line(format_args!("node {} was completely removed from this machine", local.name))?;
    if has_unit {
        printer.note("its systemd service was removed");
    }
    if !volumes.removed.is_empty() {
        printer.line(format_args!("volumes deleted: {}", volumes.removed.join(", ")))?;
    }
    if !volumes.kept.is_empty() {
        printer.line(format_args!("volumes kept, with their data: {}", volumes.kept.join(", ")))?;
        printer.note(format_args!("`docker volume rm {}` deletes them", volumes.kept.join(" ")));
    }
    Ok(DONE)
}

/// Fails if the node is a member of a multi-node cluster, whose other members would keep waiting
/// for it.
async fn ensure_not_member(local: &LocalNode) -> Result<(), Error> {
    let Some(client) = local.own_client() else { return Ok(()) };
    let Ok(nodes) = client.nodes().await else { return Ok(()) };
    let is_other = |node: &&NodeView| node.member.is_some() && node.status.name != local.name;
    match nodes.items.iter().filter(is_other).count() {
        0 => Ok(()),
        others => Err(Error::StillMember { name: local.name.clone(), others }),
    }
}

async fn stop_container(config: &Config) -> Result<(), Error> {
    let engine = NodeContainer::at(&config.docker.host);
    match engine.find().await? {
        Some(_) => Ok(engine.stop(container::STOP_TIMEOUT).await?),
        None => Ok(()),
    }
}

/// Removes the node's exited container and its image.
async fn remove_container(config: &Config) -> Result<(), Error> {
    let engine = NodeContainer::at(&config.docker.host);
    if let Some(state) = engine.find().await? {
        engine.remove().await?;
        engine.remove_image(&state.image).await?;
    }
    Ok(())
}

/// Removes the context that the node created, and its directories if they are then empty.
fn remove_contexts(config: &Config, name: &str) -> Result<(), Error> {
    let dir = &config.contexts.dir;
    let contexts = ContextStore::open(dir);
    if contexts.contains(name) {
        contexts.remove(name)?;
    }
    if contexts.list()?.is_empty() {
        remove(&dir.join(".active"))?;
        let _ = fs::remove_dir(dir);
        if let Some(parent) = dir.parent().filter(|parent| parent.ends_with(".smrctl")) {
            let _ = fs::remove_dir(parent);
        }
    }
    Ok(())
}

/// Returns the files that [`install`] put into a directory.
fn installed_files(dir: &Path) -> Vec<PathBuf> {
    let binary = dir.join(BINARY_NAME);
    let links = SYMLINK_NAMES.map(|name| dir.join(name));
    let is_ours = |path: &PathBuf| fs::read_link(path).is_ok_and(|to| to == Path::new(BINARY_NAME));
    if !links.iter().all(is_ours) {
        return Vec::new();
    }
    let previous = dir.join(format!("{BINARY_NAME}.before"));
    links.into_iter().chain([previous, binary]).collect()
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Write { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_is_installed_under_three_names_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let own = dir.path().join("downloads/smrmgr");
        fs::create_dir(own.parent().unwrap()).unwrap();
        fs::write(&own, "program").unwrap();
        let bin = dir.path().join("bin");
        for _ in 0..2 {
            install_binary(&own, &bin.join(BINARY_NAME)).unwrap();
            for name in SYMLINK_NAMES {
                link(&bin.join(name)).unwrap();
            }
        }
        assert_eq!(fs::read(bin.join("smrmgr")).unwrap(), b"program");
        assert_eq!(fs::read_dir(&bin).unwrap().count(), 3);
        assert_eq!(installed_files(&bin).len(), 4, "including the previous binary");
        assert!(installed_files(dir.path()).is_empty(), "not installed by smr");
    }

    #[test]
    fn the_file_that_was_downloaded_becomes_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let own = dir.path().join("smrmgr");
        fs::write(&own, "program").unwrap();
        install_binary(&own, &dir.path().join(BINARY_NAME)).unwrap();
        for name in SYMLINK_NAMES {
            link(&dir.path().join(name)).unwrap();
        }
        assert_eq!(fs::read_link(&own).unwrap(), Path::new(BINARY_NAME));
        assert_eq!(fs::read(own).unwrap(), b"program");
    }
}
