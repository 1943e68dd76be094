//! `[bootstrap] manifests`: a directory of definitions that a node applies at startup and keeps
//! applied.
//!
//! Changed files are reapplied, and objects that a user changes or removes are restored. Each file
//! is applied independently. The files do not own their objects, so deleting a file removes
//! nothing; that is left to the operator (`smrctl remove`).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use notify::{RecursiveMode, Watcher as _};
use smr_control::{Actor, ApplyOptions, Change, Control, Reflector, read_definitions};
use smr_keyspace::OBJECTS;
use smr_model::{Definition, FileName, ObjectKey, decode_text};
use smr_store::WatchBatch;
use smr_wire::GitopsObjectState;
use tokio::sync::mpsc;

use crate::{
    comparison_cache::InSyncDefinitions,
    definitions::{SourcedDefinition, duplicate_errors},
    failure::Failure,
    inventory::Inventory,
    plan::{PlanContext, check_owners},
};

/// The delay before changed files are read, since editors write them in several steps.
const DEBOUNCE: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Keeps a directory applied until the future is dropped. An error in one file is logged and does
/// not affect the others.
pub async fn keep_manifests(dir: PathBuf, control: Control) {
    let (sender, mut changes) = mpsc::unbounded_channel();
    let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // Ignore access events, or our own reads would trigger an endless loop.
        if !event.is_ok_and(|event| event.kind.is_access()) {
            let _ = sender.send(());
        }
    })
    .and_then(|mut watcher| {
        watcher.watch(&dir, RecursiveMode::Recursive)?;
        Ok(watcher)
    });
    let watcher = watcher.inspect_err(|error| {
        tracing::error!(dir = %dir.display(), %error,
            "cannot watch the manifests directory; changes are not detected until a restart");
    });
    let mut objects = Reflector::new(control.store(), [OBJECTS.range()]);
    let mut manifests = Manifests::new(dir, control);
    // Consume the initial notification; the first pass covers the existing objects.
    objects.changed().await;
    loop {
        let is_complete = manifests.apply().await;
        loop {
            tokio::select! {
                Some(()) = changes.recv(), if watcher.is_ok() => break,
                () = tokio::time::sleep(RETRY_DELAY), if !is_complete => break,
                change = objects.next() => match change {
                    Change::One(batch) if changed_keys(&batch).is_disjoint(&manifests.defined) => {}
                    Change::One(_) | Change::Everything => break,
                },
            }
        }
        tokio::time::sleep(DEBOUNCE).await;
        while changes.try_recv().is_ok() {}
    }
}

/// Returns the keys of the objects changed in a batch.
fn changed_keys(batch: &WatchBatch) -> BTreeSet<ObjectKey> {
    let changes = batch.events.iter().map(smr_keyspace::Change::from);
    changes.filter_map(|change| change.key(&OBJECTS)).collect()
}

/// The state of a manifests directory.
struct Manifests {
    dir: PathBuf,
    control: Control,
    actor: Actor,
    /// The objects that the files define. A change to one triggers a pass.
    defined: BTreeSet<ObjectKey>,
    log: LogDeduplicator,
}

impl Manifests {
    fn new(dir: PathBuf, control: Control) -> Self {
        let actor = Actor::node("manifests");
        Self { dir, control, actor, defined: BTreeSet::new(), log: LogDeduplicator::default() }
    }

    /// Applies the differences. Returns `false` if a retry is needed.
    async fn apply(&mut self) -> bool {
        let outcome = self.apply_all().await;
        if let Err(failure) = &outcome {
            self.log.error(&self.dir, failure, "failed to apply the manifests directory");
        }
        self.log.next_pass();
        outcome.unwrap_or_default()
    }

    async fn apply_all(&mut self) -> Result<bool, Failure> {
        let files = read(&self.dir, &mut self.log)?;
        let inventory = Inventory::read(&self.control).await?;
        self.defined.clear();
        let mut is_complete = true;
        let mut before = BTreeMap::new();
        for (path, text) in files {
            if let Err(failure) = self.apply_file(&path, &text, &inventory, &mut before).await {
                is_complete &= !failure.is_transient;
                self.log.error(&path, &failure, "failed to apply manifest");
            }
        }
        Ok(is_complete)
    }

    /// Atomically applies the differences of one file. `earlier` holds the definitions of earlier
    /// files.
    async fn apply_file(
        &mut self,
        path: &Path,
        text: &str,
        inventory: &Inventory,
        earlier: &mut BTreeMap<ObjectKey, SourcedDefinition>,
    ) -> Result<(), Failure> {
        let file = path.display().to_string();
        let (definitions, warnings) = read_definitions(text, &file)?;
        for warning in warnings {
            self.log.warning(path, &warning.message);
        }
        let with_file = |definition: Definition| SourcedDefinition {
            definition: definition.into(),
            file: file.clone(),
            is_secret: false,
            is_from_compose: false,
            project: String::new(),
        };
        let wanted: Vec<SourcedDefinition> = definitions.into_iter().map(with_file).collect();
        self.defined.extend(wanted.iter().map(|it| it.definition.key()));
        // Identical duplicates are harmless; conflicting ones would overwrite each other forever.
        let differs = |it: &&SourcedDefinition| {
            let other = earlier.get(&it.definition.key());
            other.is_some_and(|other| other.definition != it.definition)
        };
        let others = wanted.iter().filter(differs).map(|it| &earlier[&it.definition.key()]);
        let combined: Vec<SourcedDefinition> = others.chain(&wanted).cloned().collect();
        let errors = duplicate_errors(&combined);
        if !errors.is_empty() {
            return Err(Failure::invalid(&errors));
        }
        earlier.extend(wanted.iter().map(|it| (it.definition.key(), it.clone())));
        let in_sync = InSyncDefinitions::default();
        let context = PlanContext {
            control: &self.control,
            owner: None,
            actor: &self.actor,
            in_sync: &in_sync,
        };
        let objects = context.plan(&wanted, inventory).await?;
        check_owners(&objects)?;
        let out_of_sync = objects.into_iter().filter(|it| it.state != GitopsObjectState::Synced);
        let out_of_sync: BTreeSet<ObjectKey> = out_of_sync.map(|it| it.key).collect();
        let changed = wanted.iter().filter(|it| out_of_sync.contains(&it.definition.key()));
        // Applying a release that was rolled back would repeat it without end. It is tried again
        // when something else in its file changes.
        let mut has_changes = false;
        for it in changed.clone() {
            has_changes |=
                self.control.rolled_back_generation(&it.definition, None).await?.is_none();
        }
        if !has_changes {
            return Ok(());
        }
        let changed = changed.map(|it| (*it.definition).clone()).collect();
        // Apply as if through this node, so that replicas without placement rules run here.
        let done = self
            .control
            .apply_parsed(changed, Vec::new(), ApplyOptions::default(), false, &self.actor)
            .await?;
        tracing::info!(file, objects = out_of_sync.len(), "manifest applied");
        for warning in done.warnings {
            self.log.warning(path, &warning.message);
        }
        Ok(())
    }
}

/// Log deduplication. Files are reread on every object change, so messages from the previous pass
/// are not repeated.
#[derive(Default)]
struct LogDeduplicator {
    previous: BTreeSet<String>,
    current: BTreeSet<String>,
}

impl LogDeduplicator {
    fn warning(&mut self, file: &Path, text: &str) {
        if self.is_new(file, text) {
            tracing::warn!(file = %file.display(), "{text}");
        }
    }

    fn error(&mut self, file: &Path, failure: &Failure, what: &str) {
        let error = &failure.reason.message;
        if self.is_new(file, error) {
            let details = failure.mistakes.join("; ");
            tracing::error!(file = %file.display(), error, details, "{what}");
        }
    }

    fn is_new(&mut self, file: &Path, text: &str) -> bool {
        let text = format!("{} {text}", file.display());
        let is_new = !self.previous.contains(&text) && !self.current.contains(&text);
        self.current.insert(text);
        is_new
    }

    fn next_pass(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

/// Reads the definition files under `dir` in path order, skipping pack metadata. Unreadable and
/// apparently misnamed files are logged and skipped.
fn read(dir: &Path, log: &mut LogDeduplicator) -> Result<BTreeMap<PathBuf, String>, Failure> {
    let unreadable = |error: io::Error| {
        Failure::internal(&format!("cannot read directory `{}`: {error}", dir.display()))
    };
    let mut files = BTreeMap::new();
    let mut open = entries(dir).map_err(unreadable)?;
    while let Some(path) = open.pop() {
        if path.is_dir() {
            match entries(&path) {
                Ok(more) => open.extend(more),
                Err(error) => {
                    log.warning(&path, &format!("skipped: cannot read directory: {error}"))
                }
            }
            continue;
        }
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
    Ok(files)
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
        let files = read(dir.path(), &mut output).unwrap();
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
