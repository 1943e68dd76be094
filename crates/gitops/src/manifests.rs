//! `[bootstrap] manifests`: a directory of definitions that a node applies at start and keeps applied.
//!
//! A changed file is applied again, and an object of the directory that somebody changes or removes is put back. Each
//! file counts alone. Nothing that is made of them belongs to them, so removing a file removes nothing: what to do with
//! its objects is for the operator to say (`smrctl remove`).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use notify::{RecursiveMode, Watcher as _};
use smr_control::{Actor, ApplyOptions, Change, Control, Reflector, keyspace, read_definitions};
use smr_model::{Definition, FileName, ObjectKey, decode_text};
use smr_state::KeyRange;
use smr_store::WatchBatch;
use smr_wire::GitopsObjectState;
use tokio::sync::mpsc;

use crate::{
    definitions::{Wanted, twice},
    failure::Failure,
    inventory::Inventory,
    plan::{Place, check_owners},
    settled::Same,
};

/// Editors write files in several steps; they are read when this much time has passed quietly.
const SETTLE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(2);

/// Keeps a directory applied, as long as it is polled. Trouble with one file is logged and concerns that file only.
pub async fn keep_manifests(dir: PathBuf, control: Control) {
    let (sender, mut changes) = mpsc::unbounded_channel();
    let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // Our own reading is an event too, and would wake us for ever.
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
            "the manifests directory cannot be watched; changes are not seen until a restart");
    });
    let mut objects = Reflector::new(control.store(), [KeyRange::prefix(keyspace::OBJECTS)]);
    let mut manifests = Manifests::new(dir, control);
    // What is there is looked at first of all.
    objects.changed().await;
    loop {
        let is_complete = manifests.apply().await;
        loop {
            tokio::select! {
                Some(()) = changes.recv(), if watcher.is_ok() => break,
                () = tokio::time::sleep(RETRY), if !is_complete => break,
                change = objects.next() => match change {
                    Change::One(batch) if changed(&batch).is_disjoint(&manifests.defined) => {}
                    Change::One(_) | Change::Everything => break,
                },
            }
        }
        tokio::time::sleep(SETTLE).await;
        while changes.try_recv().is_ok() {}
    }
}

/// Objects that somebody changed.
fn changed(batch: &WatchBatch) -> BTreeSet<ObjectKey> {
    batch.events.iter().filter_map(|event| keyspace::parse_object(&event.kv.key)).collect()
}

/// A directory, and what is known of it.
struct Manifests {
    dir: PathBuf,
    control: Control,
    actor: Actor,
    /// Objects that its files define: a change of them is a reason to look.
    defined: BTreeSet<ObjectKey>,
    said: Said,
}

impl Manifests {
    fn new(dir: PathBuf, control: Control) -> Self {
        let actor = Actor::node("manifests");
        Self { dir, control, actor, defined: BTreeSet::new(), said: Said::default() }
    }

    /// Applies what differs. Whether that was possible, or will never be.
    async fn apply(&mut self) -> bool {
        let outcome = self.apply_all().await;
        if let Err(failure) = &outcome {
            self.said.error(&self.dir, failure, "the manifests directory cannot be applied");
        }
        self.said.turn();
        outcome.unwrap_or_default()
    }

    async fn apply_all(&mut self) -> Result<bool, Failure> {
        let files = read(&self.dir, &mut self.said)?;
        let inventory = Inventory::read(&self.control).await?;
        self.defined.clear();
        let mut is_complete = true;
        let mut before = BTreeMap::new();
        for (path, text) in files {
            if let Err(failure) = self.apply_file(&path, &text, &inventory, &mut before).await {
                is_complete &= !failure.is_passing;
                self.said.error(&path, &failure, "manifest cannot be applied");
            }
        }
        Ok(is_complete)
    }

    /// Applies what differs in a file: all of that or nothing. `before` is what earlier files define.
    async fn apply_file(
        &mut self,
        path: &Path,
        text: &str,
        inventory: &Inventory,
        before: &mut BTreeMap<ObjectKey, Wanted>,
    ) -> Result<(), Failure> {
        let file = path.display().to_string();
        let (definitions, warnings) = read_definitions(text, &file)?;
        for warning in warnings {
            self.said.warning(path, &warning.message);
        }
        let with_file = |definition: Definition| Wanted {
            definition: definition.into(),
            file: file.clone(),
            is_secret: false,
            is_from_compose: false,
        };
        let wanted: Vec<Wanted> = definitions.into_iter().map(with_file).collect();
        self.defined.extend(wanted.iter().map(|it| it.definition.key()));
        // The same twice does no harm; two that differ would undo each other for ever.
        let differs = |it: &&Wanted| {
            let other = before.get(&it.definition.key());
            other.is_some_and(|other| other.definition != it.definition)
        };
        let others = wanted.iter().filter(differs).map(|it| &before[&it.definition.key()]);
        let both: Vec<Wanted> = others.chain(&wanted).cloned().collect();
        let mistakes = twice(&both);
        if !mistakes.is_empty() {
            return Err(Failure::invalid(&mistakes));
        }
        before.extend(wanted.iter().map(|it| (it.definition.key(), it.clone())));
        let same = Same::default();
        let place = Place { control: &self.control, owner: None, actor: &self.actor, same: &same };
        let objects = place.plan(&wanted, inventory).await?;
        check_owners(&objects)?;
        let differ = objects.into_iter().filter(|it| it.state != GitopsObjectState::Synced);
        let differ: BTreeSet<ObjectKey> = differ.map(|it| it.key).collect();
        if differ.is_empty() {
            return Ok(());
        }
        let changed = wanted.iter().filter(|it| differ.contains(&it.definition.key()));
        let changed = changed.map(|it| (*it.definition).clone()).collect();
        // As if somebody had applied it at this node, where what has no other place goes.
        let done = self
            .control
            .apply_read(changed, Vec::new(), ApplyOptions::default(), false, &self.actor)
            .await?;
        tracing::info!(file, objects = differ.len(), "manifest applied");
        for warning in done.warnings {
            self.said.warning(path, &warning.message);
        }
        Ok(())
    }
}

/// What was logged in the last round: files are read again at every change of an object, and what stays as it is is told
/// once.
#[derive(Default)]
struct Said {
    before: BTreeSet<String>,
    now: BTreeSet<String>,
}

impl Said {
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
        let is_new = !self.before.contains(&text) && !self.now.contains(&text);
        self.now.insert(text);
        is_new
    }

    fn turn(&mut self) {
        self.before = std::mem::take(&mut self.now);
    }
}

/// Definition files below `dir`, in order of their paths. Pack metadata is not a definition. What cannot
/// be read, or may be meant and is not taken, is told and keeps nothing else from being applied.
fn read(dir: &Path, said: &mut Said) -> Result<BTreeMap<PathBuf, String>, Failure> {
    let unreadable = |error: io::Error| {
        Failure::internal(&format!("cannot read directory `{}`: {error}", dir.display()))
    };
    let mut files = BTreeMap::new();
    let mut open = entries(dir).map_err(unreadable)?;
    while let Some(path) = open.pop() {
        if path.is_dir() {
            match entries(&path) {
                Ok(more) => open.extend(more),
                Err(error) => said.warning(&path, &format!("left out: cannot be read: {error}")),
            }
            continue;
        }
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        match FileName::of(name) {
            FileName::Definitions if matches!(name, "Pack.yaml" | "variables.yaml") => {}
            FileName::Definitions => match text(&path) {
                Ok(text) => drop(files.insert(path, text)),
                Err(error) => said.warning(&path, &format!("manifest left out: {error}")),
            },
            FileName::Disguised => {
                let doubt =
                    "left out: its name does not end in `.yaml`, `.yml` or `.json`; rename it";
                said.warning(&path, doubt);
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
    fn a_file_that_cannot_be_read_keeps_no_other_from_being_applied() {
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
        let mut said = Said::default();
        let files = read(dir.path(), &mut said).unwrap();
        let names =
            files.iter().map(|(path, text)| (path.strip_prefix(dir.path()).unwrap(), &**text));
        assert_eq!(
            names.collect::<Vec<_>>(),
            [(Path::new("b.YML"), "a: 1"), (Path::new("more/c.json"), "{}")]
        );
        let told: Vec<_> = said.now.iter().map(|said| said.rsplit('/').next().unwrap()).collect();
        assert_eq!(
            told,
            [
                "a.yaml manifest left out: line 1, column 11 is not UTF-8; save the file as UTF-8",
                "d.yaml.txt left out: its name does not end in `.yaml`, `.yml` or `.json`; rename it",
            ]
        );
        assert!(read(&dir.path().join("none"), &mut said).is_err());
    }
}
