//! `backup`: saves the cluster state to a single file, and verifies and restores it.

mod passphrase;
pub(crate) mod recover;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_cli_runtime::{
    args::{BackupCommand, BackupCreateArgs, BackupRestoreArgs, BackupVerifyArgs, PassphraseArg},
    error::Error,
    settings::Settings,
};
use smr_config::Config;
use smr_pki::{ExposeSecret as _, KdfCosts, KeyLock, Remedy, SecretString};
use smr_wire::BackupInfo;

use super::{DONE, Outcome, block_on, node};
use crate::{
    hooks::{BackupKeys, Failure, Hooks, RestoreOptions},
    lock_file::DataDirLock,
};

/// Runs a `backup` subcommand.
pub(crate) fn run(settings: &Settings, command: BackupCommand, hooks: Hooks) -> Outcome {
    match command {
        BackupCommand::Create(args) => create(settings, args, hooks),
        BackupCommand::Verify(args) => verify(settings, &args, hooks),
        BackupCommand::Restore(args) => restore(settings, args, hooks),
    }
}

fn create(settings: &Settings, args: BackupCreateArgs, hooks: Hooks) -> Outcome {
    let path = args.file;
    let to_stdout = path == Path::new("-");
    if !to_stdout && !args.force && path.exists() {
        return Err(Error::Exists { path });
    }
    let passphrase = match passphrase::from_arg(&args.passphrase)? {
        None if args.no_passphrase => None,
        None if passphrase::can_ask() => Some(ask_twice()?),
        None => return Err(passphrase_required()),
        given => given,
    };
    let lock = passphrase.as_ref().map(|it| KeyLock::new(it, KdfCosts::default())).transpose();
    let lock = lock.map_err(|err| Error::Passphrase { source: err.into() })?;
    if to_stdout {
        return block_on(stream(settings, lock.as_ref()));
    }
    let info = block_on(write(settings, &path, lock.as_ref(), passphrase.as_ref(), hooks))?;
    settings.printer.line(summary(&path, &info))?;
    Ok(DONE)
}

/// Without the data key, a backup restores nothing once the servers are gone.
fn passphrase_required() -> Error {
    Error::usage(
        "a backup needs a passphrase, or it lacks the data key and cannot be restored on a new machine",
        "add `--passphrase-file FILE`; if you keep a node's `pki/data.key` in a safe place, add `--no-passphrase`",
    )
}

fn ask_twice() -> Result<SecretString, Error> {
    let first = passphrase::ask("Passphrase for the data key")?;
    if first.expose_secret().is_empty() {
        return Err(passphrase_required());
    }
    let second = passphrase::ask("Repeat the passphrase")?;
    if first.expose_secret() != second.expose_secret() {
        return Err(Error::usage("the passphrases do not match", "try again"));
    }
    Ok(first)
}

async fn stream(settings: &Settings, lock: Option<&KeyLock>) -> Outcome {
    let mut stream = settings.client()?.backup(lock).await?;
    while let Some(chunk) = stream.next().await {
        settings.printer.bytes(&chunk?)?;
    }
    Ok(DONE)
}

/// Writes to a `.part` file, verifies it and renames it, so that a truncated backup never has the
/// final name.
async fn write(
    settings: &Settings,
    path: &Path,
    lock: Option<&KeyLock>,
    passphrase: Option<&SecretString>,
    hooks: Hooks,
) -> Result<BackupInfo, Error> {
    let mut stream = settings.client()?.backup(lock).await?;
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".part");
    let temp_path = path.with_file_name(&name);
    let failed = |source| Error::Write { path: temp_path.clone(), source };

    // The name is not random, so that the next backup replaces what a killed one has left.
    let dir = temp_path.parent().unwrap_or(Path::new("."));
    let mut part = tempfile::Builder::new()
        .prefix(&name)
        .rand_bytes(0)
        .make_in(dir, create_private_file)
        .map_err(failed)?;
    while let Some(chunk) = stream.next().await {
        part.as_file_mut().write_all(&chunk?).map_err(failed)?;
    }
    part.as_file().sync_all().map_err(failed)?;

    let info = (hooks.verify)(&temp_path, BackupKeys { data: None, passphrase })
        .map_err(|source| Error::Backup { path: path.to_owned(), source })?;
    let failed = |source| Error::Write { path: path.to_owned(), source };
    part.persist(path).map_err(|err| failed(err.error))?;
    File::open(Path::new(".").join(dir)).and_then(|dir| dir.sync_all()).map_err(failed)?;
    Ok(info)
}

/// Creates a new owner-only file, since a backup holds encrypted secrets. An existing path is
/// removed first: it may be a leftover or a symlink planted by another user.
fn create_private_file(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(err),
        _ => OpenOptions::new().write(true).create_new(true).mode(0o600).open(path),
    }
}

fn verify(settings: &Settings, args: &BackupVerifyArgs, hooks: Hooks) -> Outcome {
    let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let data = &config.data.dir;
    let passphrase = resolve_passphrase(&args.passphrase, &args.file, data, hooks)?;
    let keys = BackupKeys { data: Some(data), passphrase: passphrase.as_ref() };
    let info = (hooks.verify)(&args.file, keys)
        .map_err(|source| Error::Backup { path: args.file.clone(), source })?;
    settings.printer.line(summary(&args.file, &info))?;
    settings.printer.lines(detail_lines(&info))?;
    Ok(DONE)
}

fn restore(settings: &Settings, args: BackupRestoreArgs, hooks: Hooks) -> Outcome {
    let config = node::load_with_data(settings, &args.config, args.data_dir.as_deref())?;
    let data = &config.data.dir;
    let failed = |source| Error::Backup { path: args.file.clone(), source };
    let passphrase = resolve_passphrase(&args.passphrase, &args.file, data, hooks)?;
    // Locking creates the directory, which must not be left behind if the backup file is missing.
    let _held = match data.exists() {
        true => Some(DataDirLock::acquire(data)?),
        false => None,
    };
    ensure_cluster_is_down(settings, &config, hooks)?;
    let options = RestoreOptions {
        passphrase: passphrase.as_ref(),
        name: args.name.as_deref(),
        replace: args.force,
        allow_unverified: args.unproved,
        without: &args.without,
    };
    let (info, workers) = (hooks.restore)(&args.file, &config, options).map_err(failed)?;
    settings.printer.line(summary(&args.file, &info))?;
    settings.printer.line(format_args!("restored to {}", data.display()))?;
    let name = crate::local::recorded_name(&config);
    if args.name.is_none() && !info.node.is_empty() && info.node != name {
        settings.printer.note(format_args!(
            "note: this node is named `{name}`; for the name of the backup's node, which placement rules may use, restore again with `--force --name {}`",
            info.node
        ));
    }
    if workers.is_empty() {
        settings.printer.note(
            "when it starts, the node will be the only member of the cluster; previous members are removed and must \
             rejoin with empty data directories",
        );
    } else {
        settings.printer.note(format_args!(
            "when it starts, the node will be the only manager, and admits these workers again: {}\nif one was \
             removed after the backup, restore again with `--force --without NAME`; all other members are removed \
             and must rejoin with empty data directories",
            workers.join(", ")
        ));
    }
    note_revocations(settings, "the removed members");
    settings.printer.note("note: repeat any revocation or CA rotation that came after the backup");
    Ok(DONE)
}

/// Lists what the node revokes of `members` when it starts alone, and what their machines keep.
fn note_revocations(settings: &Settings, members: &str) {
    settings.printer.note(format_args!(
        "the start revokes these credentials of {members}: {}; `smrctl cert ls` then lists the certificates",
        Remedy::Removal.credential_names()
    ));
    settings.printer.note(Remedy::Removal.remaining_note());
}

/// Fails if the node's cluster still works. The restored node would treat all other members as
/// removed, creating two clusters with one identity.
///
/// `--force` does not override this, because it only concerns the data directory. The user must
/// stop the other nodes first.
fn ensure_cluster_is_down(settings: &Settings, config: &Config, hooks: Hooks) -> Result<(), Error> {
    let dir = &config.data.dir;
    let failed = |source: Failure| Error::NotRestored { dir: dir.clone(), source };
    let Some(stored) = (hooks.last_known_cluster)(config).map_err(failed)? else { return Ok(()) };
    let others = stored.members.iter().filter(|member| member.id != stored.id).count();
    if others == 0 {
        return Ok(());
    }
    let responses = block_on(recover::query_members(settings, config, &stored, &[]))?;
    if let Some(why) = recover::quorum_evidence(&stored, &responses) {
        let text = format!(
            "{why}; the cluster is more up to date than a backup. To repair this node, run `smrctl node rm {}` on \
             another node, empty `{}`, and rejoin with a new token. To restore the whole cluster from the backup, \
             stop all other nodes first",
            stored.name,
            dir.display()
        );
        return Err(failed(text.into()));
    }
    let names: Vec<String> = responses.iter().map(recover::MemberQuery::name).collect();
    settings.printer.note(format_args!(
        "{} must not run or restart with their current data: that would create two clusters with the same identity",
        names.join(", ")
    ));
    Ok(())
}

/// Returns the given passphrase, or prompts for one if the backup needs it.
fn resolve_passphrase(
    arg: &PassphraseArg,
    file: &Path,
    data: &Path,
    hooks: Hooks,
) -> Result<Option<SecretString>, Error> {
    let provided = passphrase::from_arg(arg)?;
    if provided.is_some() || data.join("pki/data.key").exists() || !passphrase::can_ask() {
        return Ok(provided);
    }
    let has_encrypted_key = (hooks.has_encrypted_key)(file)
        .map_err(|source| Error::Backup { path: file.to_owned(), source })?;
    if !has_encrypted_key {
        return Ok(None);
    }
    let typed = passphrase::ask("Backup passphrase (empty for none)")?;
    Ok((!typed.expose_secret().is_empty()).then_some(typed))
}

fn summary(path: &Path, info: &BackupInfo) -> String {
    format!(
        "{}: revision {}, {} keys, {} bytes",
        path.display(),
        info.revision,
        info.keys,
        info.bytes
    )
}

/// Returns the detail lines about a backup.
fn detail_lines(info: &BackupInfo) -> Vec<String> {
    let seconds = i64::try_from(info.created).unwrap_or_default();
    let created_at = Timestamp::from_second(seconds).unwrap_or_default();
    if info.cluster.is_empty() {
        return vec![
            format!("made:      {created_at}"),
            "authentic: unknown; the first backup format cannot be verified".to_owned(),
            "data key:  not included; restoring requires the node's `pki/data.key`".to_owned(),
        ];
    }
    let authentic = match info.authentic {
        true => "yes, unmodified since it was created",
        false => {
            "unknown; the file is complete, but neither its passphrase nor its data key is available"
        }
    };
    let key = match info.has_key {
        true => "included, encrypted with a passphrase",
        false => "not included; restoring elsewhere requires a node's `pki/data.key`",
    };
    vec![
        format!("made:      {created_at} on {} of cluster {}", info.node, info.cluster),
        format!("authentic: {authentic}"),
        format!("data key:  {key}"),
    ]
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn a_backup_is_not_written_through_a_planted_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let (part, target) = (dir.path().join("b.part"), dir.path().join("passwd"));
        fs::write(&target, "theirs").unwrap();
        symlink(&target, &part).unwrap();
        for _ in 0..2 {
            create_private_file(&part).unwrap().write_all(b"ours").unwrap();
            assert_eq!(fs::read(&target).unwrap(), b"theirs");
            let written = fs::symlink_metadata(&part).unwrap();
            assert_eq!((written.is_file(), written.mode() & 0o777), (true, 0o600));
        }
    }
}
