//! Restores a backup on a stopped node, on the same or another host.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, BufWriter},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use smr_config::Config;
use smr_keyspace::{MEMBERS, NODES};
use smr_model::NodeFeatures;
use smr_pki::{DataKey, SecretString, ensure_private_dir};
use smr_store::backup_rows;
use smr_wire::BackupInfo;

use super::{authenticate, backup_info, data_key_path, file};
use crate::data_dir::{
    FIRST_NODE,
    lock::ensure_node_stopped,
    record::{self, NodeRecord},
    store_dir,
};

/// Options for a restore.
#[derive(Debug, Default)]
pub struct RestoreParams<'a> {
    /// Passphrase the backup was made with.
    pub passphrase: Option<&'a SecretString>,
    /// New name of the node. Defaults to its previous name, or else the configured one.
    pub name: Option<String>,
    /// Whether to move existing state aside.
    pub replace: bool,
    /// Whether to accept a format 1 file, which cannot be authenticated.
    pub unproved: bool,
    /// The names of restricted workers that are not admitted again.
    pub without: &'a [String],
}

/// Restores the backup at `path` on the stopped node of `config`. On its next start the node
/// becomes the only manager. Existing state is kept under a timestamped name. Also returns the names of the
/// restricted workers that stay members; all others are removed.
///
/// # Errors
/// Fails without changing anything if the backup is corrupt, modified or cannot be authenticated,
/// if the node is running, or if state exists and [`RestoreParams::replace`] is not set.
pub fn restore_backup(
    path: &Path,
    config: &Config,
    options: &RestoreParams<'_>,
) -> anyhow::Result<(BackupInfo, Vec<String>)> {
    let data = &config.data.dir;
    let store = store_dir(config);
    if store.exists() {
        ensure_node_stopped(&store)?;
        if !options.replace {
            bail!(
                "`{}` already contains state; restore with `--force` to move it aside",
                store.display()
            );
        }
    }
    file::read(path, &mut io::sink())?;
    ensure_private_dir(data)?;
    let scratch = Scratch::new(data)?;
    // Use only the copy from here on, because others may be able to modify the original.
    let backup = file::read(path, &mut scratch.copy()?)?;
    let key = authenticate(&backup, Some(data), options.passphrase)?;
    require_authentic(&backup, key.as_ref(), options, config)?;
    // Tolerate a corrupt record, which may be the reason for the restore.
    let previous = record::read_if_intact(data);
    let mut record = restored_record(&backup, previous.as_ref(), config, options);
    let (admitted, left_out) = select_workers(&scratch.file(), record.id, options.without)?;
    record.restored_without = Some(left_out);
    let new_store = scratch.dir.join("store");
    let info = smr_store::restore_backup_as(&scratch.file(), &new_store, record.id)?;

    let mut swap = Swap::new();
    let swapped = (|| {
        let pki = data.join("pki");
        if let Some(key) = &key
            && !is_current_data_key(key, config)?
        {
            // The existing node key and certificates belong to another cluster.
            swap.put_aside(&pki)?;
            ensure_private_dir(&pki)?;
            swap.record_created(&pki);
        }
        if let Some(key) = &key {
            key.save(&data_key_path(config))?;
        }
        swap.put_aside(&data.join(record::RECORD_FILE))?;
        swap.put_aside(&store)?;
        fs::rename(&new_store, &store)
            .with_context(|| format!("cannot move the state to `{}`", store.display()))?;
        swap.record_created(&store);
        // Write the record last: without it, a node never treats the other members as gone.
        record.save(data)
    })();
    if let Err(error) = swapped {
        swap.undo();
        return Err(error);
    }
    Ok((backup_info(&info, &backup, key.is_some()), admitted))
}

/// Returns the names of the backup's members that will follow the node `own`, and the ids of the others.
fn select_workers(
    backup: &Path,
    own: u64,
    without: &[String],
) -> anyhow::Result<(Vec<String>, Vec<u64>)> {
    let members: Vec<_> =
        MEMBERS.readable(&backup_rows(backup, MEMBERS.prefix())?).map(|(_, it, _)| it).collect();
    if let Some(unknown) = without.iter().find(|name| members.iter().all(|it| it.name != **name)) {
        let names: Vec<_> = members.iter().map(|it| it.name.as_str()).collect();
        bail!(
            "`--without {unknown}` names no member of the backup, which has {}",
            names.join(", ")
        );
    }
    let statuses = backup_rows(backup, NODES.prefix())?;
    let features: BTreeMap<u64, NodeFeatures> =
        NODES.view().readable(&statuses).map(|(id, it, _)| (id, it)).collect();
    // No worker takes another worker's word that it is a manager now.
    let was_worker = members.iter().any(|it| it.id == own && it.restricted);
    let (admitted, left_out): (Vec<_>, Vec<_>) =
        members.into_iter().filter(|it| it.id != own).partition(|it| {
            !was_worker && it.outlives_managers(features.get(&it.id)) && !without.contains(&it.name)
        });
    Ok((
        admitted.into_iter().map(|it| it.name).collect(),
        left_out.iter().map(|it| it.id).collect(),
    ))
}

fn require_authentic(
    backup: &file::CheckedBackup,
    key: Option<&DataKey>,
    options: &RestoreParams<'_>,
    config: &Config,
) -> anyhow::Result<()> {
    let Some(origin) = &backup.origin else {
        if options.unproved {
            return Ok(());
        }
        bail!(
            "the backup uses format 1, which cannot be checked for tampering; if you trust the file, restore it with \
             `--unproved`"
        );
    };
    if key.is_some() {
        return Ok(());
    }
    let key_path = data_key_path(config);
    if origin.key.is_some() {
        bail!(
            "the data key of cluster `{}` is encrypted in the backup and is not in `{}`; provide the passphrase with \
             `--passphrase-file FILE`",
            origin.cluster,
            key_path.display()
        );
    }
    bail!(
        "the backup was created without a passphrase, so decrypting it requires the data key of cluster `{}`; copy \
         `pki/data.key` from one of its nodes to `{}`",
        origin.cluster,
        key_path.display()
    )
}

/// Returns whether `key` and the node's data key are those of one cluster.
fn is_current_data_key(key: &DataKey, config: &Config) -> anyhow::Result<bool> {
    let current = DataKey::load(&data_key_path(config))?;
    Ok(current.is_some_and(|current| current.has(&key.id()) || key.has(&current.id())))
}

/// Builds the restored node's record. A member of the same cluster keeps its ID. Any other node
/// takes the ID of the node that made the backup, so that it inherits that node's replicas.
fn restored_record(
    backup: &file::CheckedBackup,
    previous: Option<&NodeRecord>,
    config: &Config,
    options: &RestoreParams<'_>,
) -> NodeRecord {
    let origin = backup.origin.as_ref();
    let is_same_cluster =
        |record: &&NodeRecord| origin.is_none_or(|origin| origin.cluster == record.cluster);
    let previous = previous.filter(is_same_cluster);
    let id = config.node.id.or(previous.map(|it| it.id)).or(origin.map(|it| it.node));
    let name = options.name.clone().or_else(|| previous.map(|it| it.name.clone()));
    NodeRecord {
        id: id.unwrap_or(FIRST_NODE),
        name: name.unwrap_or_else(|| config.node.name.clone()),
        cluster: match origin {
            Some(origin) => origin.cluster.clone(),
            None => previous.map(|it| it.cluster.clone()).unwrap_or_default(),
        },
        joined: false,
        epoch: previous.map_or(0, |it| it.epoch).max(origin.map_or(0, |it| it.epoch)),
        alone: true,
        restored_without: Some(Vec::new()),
        worker: false,
        members: BTreeMap::new(),
    }
}

/// The staging directory of a restore, removed on drop.
struct Scratch {
    dir: PathBuf,
}

impl Scratch {
    fn new(data: &Path) -> anyhow::Result<Self> {
        let dir = data.join("restoring");
        if dir.exists() {
            fs::remove_dir_all(&dir)
                .with_context(|| format!("cannot clear `{}`", dir.display()))?;
        }
        ensure_private_dir(&dir)?;
        Ok(Self { dir })
    }

    fn file(&self) -> PathBuf {
        self.dir.join("backup")
    }

    fn copy(&self) -> anyhow::Result<BufWriter<File>> {
        let path = self.file();
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        Ok(BufWriter::new(file.with_context(|| format!("cannot write `{}`", path.display()))?))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// An undo log of moved and created paths.
struct Swap {
    suffix: String,
    steps: Vec<Step>,
}

enum Step {
    MovedAside { from: PathBuf, to: PathBuf },
    Created(PathBuf),
}

impl Swap {
    fn new() -> Self {
        Self { suffix: format!("until-{}", Timestamp::now().as_second()), steps: Vec::new() }
    }

    /// Renames `path`, if it exists, to a timestamped name.
    fn put_aside(&mut self, path: &Path) -> anyhow::Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let to = path.with_file_name(format!("{name}.{}", self.suffix));
        match fs::rename(path, &to) {
            Ok(()) => self.steps.push(Step::MovedAside { from: path.to_owned(), to }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("cannot move `{}` aside", path.display()));
            }
        }
        Ok(())
    }

    fn record_created(&mut self, path: &Path) {
        self.steps.push(Step::Created(path.to_owned()));
    }

    /// Rolls back all steps, on a best-effort basis.
    fn undo(self) {
        for step in self.steps.into_iter().rev() {
            let _ = match step {
                Step::MovedAside { from, to } => fs::rename(to, from),
                Step::Created(path) => fs::remove_dir_all(path),
            };
        }
    }
}

#[cfg(test)]
mod tests;
