//! Passes what a container has written to a single mounted file on to the replica's next container.
//!
//! Such a file is a copy in the container, and goes with it. A volume would pin every service that
//! mounts its configuration without `:ro`, so a changed copy is saved in the keyspace instead: when its
//! container is replaced, and periodically, for a node that is lost.

mod outgrown;
mod snapshots;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::Control;
use smr_engine::{Container, ContainerEngine, Role, VolumeFile};
use smr_keyspace::{ASSIGNMENTS, OBJECTS, REPLICA_FILES};
use smr_model::{ContainerFile, EngineSpec, EngineState, FileSide, ReplicaKey, SyncReport};

use self::outgrown::Outgrown;
pub(crate) use self::snapshots::{Staging, WrittenFiles};
use super::{
    Error, Replica, VolumeSeeds,
    changes::{Shipped, digest, digest_of},
    record::Record,
};

/// The most that is saved for one replica.
const MAX_SAVED_BYTES: usize = 1 << 20;
/// A container overlaps only with its predecessor, or with itself on another node.
const MAX_SPECS: usize = 4;
const SAVE_INTERVAL: Duration = Duration::from_secs(30);

/// The copies of a replica, by their paths in the container.
type Copies = BTreeMap<String, FileCopy>;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct FileCopy {
    shipped: Shipped,
    /// The digest of the project's version that the service has started from, or that a user has declined.
    settled: String,
    /// What the service has made of it.
    written: Option<ContainerFile>,
    /// The last container that had `written`. In another one, a shipped version says nothing about it.
    holder: String,
    /// The digest of `written` when a new container last got it.
    passed_on: String,
    /// Where its content is instead, once that is too large for `written`.
    outgrown: Option<Outgrown>,
    /// Whether the newest container was created without it. It is then kept only for a rollback.
    is_unmounted: bool,
    /// The spec hashes of the last containers with this copy. Others may have a file of their image there.
    specs: Vec<String>,
    /// When a restore replaced it. An older container on a node that returns must not undo that.
    restored_at: Option<Timestamp>,
}

impl FileCopy {
    fn has_data(&self) -> bool {
        self.written.is_some() || self.outgrown.is_some()
    }

    /// Returns the node that the replica cannot leave without losing it.
    fn pinned_to(&self) -> Option<u64> {
        let outgrown = self.outgrown.as_ref().filter(|it| !it.is_left_behind);
        outgrown.filter(|_| !self.is_unmounted).map(|it| it.node)
    }
}

/// What the keyspace cannot hold after a save.
#[derive(Default)]
struct Unsaved {
    /// The paths that are too large.
    too_large: Vec<String>,
    /// What another container has written at the same time.
    displaced: Vec<ContainerFile>,
}

fn lasting_files(spec: &EngineSpec) -> impl Iterator<Item = &ContainerFile> {
    let is_copy = move |path: &String| {
        spec.lasting_paths.contains(path) && !spec.originals.contains_key(path)
    };
    spec.files.iter().filter(move |file| is_copy(&file.path))
}

fn read(control: &Control, replica: &ReplicaKey) -> Result<Record<Copies>, Error> {
    Record::read(control, REPLICA_FILES.key(replica))
}

/// Notes the versions of a release, and returns the paths that are in conflict.
fn ship(copies: &mut Copies, spec: &EngineSpec) -> BTreeSet<String> {
    copies.retain(|path, copy| copy.has_data() || spec.lasting_paths.contains(path));

    let mut conflicts = BTreeSet::new();
    for file in lasting_files(spec) {
        let (copy, version) = (copies.entry(file.path.clone()).or_default(), digest_of(file));
        copy.is_unmounted = false;
        copy.shipped.add(version.clone());
        copy.written.take_if(|written| digest_of(written) == version);
        if copy.written.is_none() {
            copy.settled = version;
        } else if copy.settled != version {
            conflicts.insert(file.path.clone());
        }
    }
    conflicts
}

/// Notes what was `found` in the container `id`.
fn note_writes(copies: &mut Copies, id: &str, found: &BTreeMap<String, VolumeFile>) -> Unsaved {
    let (mut size, mut unsaved) = (0, Unsaved::default());
    for (path, copy) in copies {
        let bytes = match found.get(path) {
            Some(VolumeFile::Text(bytes))
                if copy.shipped.has(bytes) || size + bytes.len() <= MAX_SAVED_BYTES =>
            {
                bytes
            }
            Some(_) => {
                unsaved.too_large.push(path.clone());
                continue;
            }
            None => continue,
        };
        copy.outgrown.take_if(|it| !it.is_left_behind);
        let is_holder = copy.holder == id;
        if copy.shipped.has(bytes) {
            copy.written.take_if(|_| is_holder);
            continue;
        }

        size += bytes.len();
        let before = copy.written.replace(ContainerFile::default().with_bytes(bytes));
        let was_unseen =
            |it: &ContainerFile| *it.bytes() != **bytes && digest_of(it) != copy.passed_on;
        if let Some(before) = before.filter(|it| !is_holder && was_unseen(it)) {
            unsaved.displaced.push(ContainerFile { path: relative(path).to_owned(), ..before });
        }
        id.clone_into(&mut copy.holder);
    }
    unsaved
}

impl Replica<'_> {
    async fn store(
        &self,
        record: &mut Record<Copies>,
        copies: &Copies,
        differences: Option<BTreeSet<String>>,
    ) -> Result<(), Error> {
        // The row is stored whenever these change, because they follow from the content.
        record.row.has_writes = copies.values().any(FileCopy::has_data);
        record.row.outgrown_on = copies.values().find_map(FileCopy::pinned_to);
        record.store(self.control, self.key, copies, differences).await
    }

    /// Reads the copies that a container was created with, except those that a restore has replaced.
    async fn read_copies(
        &self,
        container: &Container,
        copies: &Copies,
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        let Some(owner) = &container.ownership else { return Ok(BTreeMap::new()) };
        let assignment = self.control.row(&ASSIGNMENTS.key(self.key))?;
        let is_here = assignment.is_some_and(|it| it.node == Some(self.control.node_id()));

        let mut paths = Vec::new();
        for (path, copy) in copies {
            let is_replaced = !is_here && container.created_at < copy.restored_at;
            if copy.specs.contains(&owner.spec_hash) && !is_replaced {
                paths.push(path.clone());
            }
        }
        Ok(self.engine.container_files(&container.id, &paths).await?)
    }

    /// Returns the record with what the container `id` has written. Fails if that cannot be stored.
    async fn save_copies(&self, id: &str) -> Result<Option<Record<Copies>>, Error> {
        let mut record = match read(self.control, self.key) {
            Ok(record) => record,
            Err(error) => {
                self.log(&*error);
                return Ok(None);
            }
        };
        let Some(mut copies) = record.content.clone() else { return Ok(Some(record)) };
        let Some(container) = self.engine.inspect(id).await? else { return Ok(Some(record)) };
        let found = self.read_copies(&container, &copies).await;
        let found = found.inspect_err(|error| self.log(&**error)).unwrap_or_default();
        let Unsaved { too_large, displaced } = note_writes(&mut copies, id, &found);

        if !displaced.is_empty() {
            self.keep(&self.key.generated_name(), &container.image_id, displaced).await?;
        }
        // A large file is copied only once it is noticed, and for a successor.
        let is_ending = matches!(container.state, EngineState::Exited | EngineState::Dead)
            || container.name.ends_with(smr_reconcile::PREVIOUS_SUFFIX);
        let is_due = |path: &String| is_ending || copies[path].outgrown.is_none();
        let due: Vec<String> = too_large.into_iter().filter(is_due).collect();
        self.keep_outgrown(&container, &due, &mut copies).await?;

        if record.content.as_ref() != Some(&copies) {
            self.store(&mut record, &copies, None).await?;
        }
        Ok(Some(record))
    }

    /// Gives `spec` what the replica's earlier containers have written.
    pub(super) async fn pass_on_copies(&self, spec: &mut EngineSpec) -> Result<(), Error> {
        if lasting_files(spec).next().is_none() {
            return Ok(());
        }
        // The previous container may still run, and is then removed only later.
        let previous = format!("{}{}", spec.name, smr_reconcile::PREVIOUS_SUFFIX);
        let saved = match self.engine.inspect(&previous).await? {
            Some(container) => self.save_copies(&container.id).await?,
            None => None,
        };
        let mut record = saved.map_or_else(|| read(self.control, self.key), Ok)?;

        let mut copies = record.content.clone().unwrap_or_default();
        ship(&mut copies, spec);
        self.leave_outgrown_behind(&mut copies);
        for file in spec.files.iter_mut().filter(|it| spec.lasting_paths.contains(&it.path)) {
            if let Some(FileCopy { written: Some(written), passed_on, .. }) =
                copies.get_mut(&file.path)
            {
                *file = file.with_bytes(&written.bytes());
                *passed_on = digest_of(written);
            }
        }

        if let Err(error) = self.store(&mut record, &copies, None).await {
            self.log(&*error);
        }
        Ok(())
    }

    /// Records that a container was created with the copies of `spec`.
    async fn note_container(&self, spec: &EngineSpec, container: &Container) -> Result<(), Error> {
        let Some(owner) = &container.ownership else { return Ok(()) };
        let mut record = read(self.control, self.key)?;
        let mut copies = record.content.clone().unwrap_or_default();
        ship(&mut copies, spec);

        for file in lasting_files(spec) {
            let FileCopy { specs, written, .. } = copies.entry(file.path.clone()).or_default();
            // A large file is read-only, unless the container has got what an earlier one wrote.
            let is_writable = file.large.is_none() || written.is_some();
            if is_writable && !specs.contains(&owner.spec_hash) {
                specs.insert(0, owner.spec_hash.clone());
                specs.truncate(MAX_SPECS);
            }
        }

        if let Err(error) = self.store(&mut record, &copies, None).await {
            self.log(&*error);
        }
        Ok(())
    }

    /// Carries out the decisions about copies, and reports the conflicts that remain.
    pub(super) async fn sync_copies(
        &self,
        spec: &EngineSpec,
        report: &mut SyncReport,
    ) -> Result<(), Error> {
        if lasting_files(spec).next().is_none() {
            return Ok(());
        }
        let saved = match self.engine.inspect(&spec.name).await? {
            Some(container) => {
                self.note_container(spec, &container).await?;
                self.save_copies(&container.id).await?
            }
            None => None,
        };
        let mut record = saved.map_or_else(|| read(self.control, self.key), Ok)?;
        let mut copies = record.content.clone().unwrap_or_default();
        let conflicts = ship(&mut copies, spec);

        let disputed: Vec<&ContainerFile> =
            lasting_files(spec).filter(|file| conflicts.contains(&file.path)).collect();
        for file in disputed {
            let side = record.row.decisions.get(relative(&file.path));
            let Some((side, copy)) = side.zip(copies.get_mut(&file.path)) else { continue };
            copy.settled = digest_of(file);

            if let Some(written) = copy.written.take_if(|_| *side == FileSide::Project) {
                let kept = ContainerFile { path: relative(&file.path).to_owned(), ..written };
                // The running container still has it, and must not bring it back.
                copy.shipped.add(digest(&kept.bytes()));
                self.keep(&self.key.generated_name(), &self.image(spec).await?, vec![kept]).await?;
                report.warnings.push(format!(
                    "`{}` gets the project's version with `smrctl restart {}`",
                    file.path,
                    self.service()
                ));
            }
        }

        let conflicts = ship(&mut copies, spec);
        let conflicts: Vec<&str> = conflicts.iter().map(|path| relative(path)).collect();
        report.conflicts.extend(self.describe_conflict(&conflicts, "its container"));
        let mut differences: BTreeSet<String> = conflicts.into_iter().map(str::to_owned).collect();

        for (path, copy) in &mut copies {
            let is_accepted = record.row.decisions.contains_key(relative(path));
            copy.outgrown.take_if(|it| it.is_left_behind && is_accepted);
            match &copy.outgrown {
                Some(outgrown) if outgrown.is_left_behind => {
                    report.conflicts.push(self.describe_left_behind(path, outgrown));
                    differences.insert(relative(path).to_owned());
                }
                Some(_) if !copy.is_unmounted => report.warnings.push(format!(
                    "`{path}` has grown above 1 MiB, so the replica stays on this node, and a failover lacks the file; mount its directory"
                )),
                _ => {}
            }
        }
        if let Err(error) = self.store(&mut record, &copies, Some(differences)).await {
            self.log(&*error);
        }
        Ok(())
    }
}

/// Returns the path by which users name a copy.
fn relative(path: &str) -> &str {
    path.trim_start_matches('/')
}

impl VolumeSeeds {
    /// Saves what a container has written to its copies. It must stay while that fails.
    pub(crate) async fn save_copies(&self, replica: Replica<'_>, id: &str) -> Result<(), Error> {
        if !replica.control.has_row(&REPLICA_FILES.key(replica.key))? {
            return Ok(());
        }
        let _turn = self.sync_lock.lock().await;
        let Some(record) = replica.save_copies(id).await? else { return Ok(()) };

        let has_data = record.content.iter().flatten().any(|(_, copy)| copy.has_data());
        let is_removed = !replica.control.has_row(&OBJECTS.key(replica.key.object()))?;
        if is_removed
            && !has_data
            && let Err(error) = record.delete(replica.control).await
        {
            replica.log(&*error);
        }
        Ok(())
    }

    /// Saves the copies of the running containers, forever.
    pub(crate) async fn keep_saving(self, control: Control, engine: Arc<dyn ContainerEngine>) {
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            if control.keys(&REPLICA_FILES).unwrap_or_default().is_empty() {
                continue;
            }

            let containers = engine.list().await.unwrap_or_default();
            for container in &containers {
                let Some(owner) = container.ownership.as_ref() else { continue };
                let replica =
                    Replica { control: &control, engine: engine.as_ref(), key: &owner.replica };
                if owner.role == Role::Main
                    && container.state == EngineState::Running
                    && !container.name.ends_with(smr_reconcile::PREVIOUS_SUFFIX)
                    && let Err(error) = self.save_copies(replica, &container.id).await
                {
                    replica.log(&*error);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_successor_never_had_is_handed_over_when_it_writes() {
        let mut copies = Copies::from([("/a".to_owned(), FileCopy::default())]);
        let save = |copies: &mut Copies, id, text: &str| {
            let found = BTreeMap::from([("/a".to_owned(), VolumeFile::Text(text.into()))]);
            let displaced = note_writes(copies, id, &found).displaced;
            displaced.iter().map(|it| it.bytes().into_owned()).collect::<Vec<_>>().concat()
        };

        assert_eq!(save(&mut copies, "old", "one"), b"");
        copies.get_mut("/a").unwrap().passed_on = digest(b"one");
        assert_eq!(save(&mut copies.clone(), "new", "one, two"), b"");

        assert_eq!(save(&mut copies, "old", "one, late"), b"");
        assert_eq!(save(&mut copies, "new", "one, two"), b"one, late");
        assert_eq!(save(&mut copies, "new", "one, two, three"), b"");
    }
}
