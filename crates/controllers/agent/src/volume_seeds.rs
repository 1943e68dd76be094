//! Treats a project's files as desired state in the places where a service can change them.
//!
//! The engine fills a volume when it is first used. Later, a file that differs from its `resource` may
//! be outdated, or the service may have written it. A record in the keyspace, which moves with the
//! data, tells these apart: `changes` decides. `copies` has the single files, which are in no volume.

mod changes;
mod copies;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
};

use jiff::Timestamp;
use smr_control::Control;
use smr_engine::{ContainerEngine, VolumeFile};
use smr_keyspace::SEEDED_FILES;
use smr_model::{
    ContainerFile, EngineSpec, FileDirectory, KEPT_SUFFIX, Mount, MountKind, ReplicaKey,
    SyncReport, shell_word,
};
use tokio::sync::{Mutex, OwnedMutexGuard};

pub(crate) use self::copies::{Staging, WrittenFiles};
use self::{
    changes::{LocalRecord, Release, SeededFiles, Verdict, log_of},
    record::Record,
};
use crate::{convert::error_chain, image_source::local_name, replica_files::ReplicaFiles};

/// Maximum number of files named in a message.
const MAX_LISTED_FILES: usize = 3;

/// An error of the engine or of a record.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Syncs the files of a node's replicas. Clones share its state.
#[derive(Debug, Clone, Default)]
pub struct VolumeSeeds {
    /// The records of earlier releases, until they are imported.
    local_records: ReplicaFiles,
    /// Serializes syncs, because replicas may share a volume.
    sync_lock: Arc<Mutex<()>>,
}

/// A replica, and the ways to its records and files.
#[derive(Clone, Copy)]
pub(crate) struct Replica<'a> {
    pub(crate) control: &'a Control,
    pub(crate) engine: &'a dyn ContainerEngine,
    pub(crate) key: &'a ReplicaKey,
}

/// The volumes that the engine fills when it creates the next container.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct FirstSeeds {
    records: BTreeMap<String, SeededFiles>,
    /// A replica that shares one of them would take it for existing data before it is recorded.
    turn: Option<OwnedMutexGuard<()>>,
}

impl VolumeSeeds {
    /// Opens the directory with the records of earlier releases.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(directory: PathBuf) -> io::Result<Self> {
        Ok(Self { local_records: ReplicaFiles::open(directory)?, ..Self::default() })
    }

    /// Prepares the files of a container that is about to be created. Pass the result to
    /// [`Self::record_copied`] once it exists.
    ///
    /// # Errors
    /// Fails if it would lack what its predecessor has written.
    pub(crate) async fn prepare(
        &self,
        replica: Replica<'_>,
        spec: &mut EngineSpec,
    ) -> Result<FirstSeeds, Error> {
        let mut first = FirstSeeds::default();
        if spec.seeds.is_empty() && spec.lasting_paths.is_empty() {
            return Ok(first);
        }
        let turn = Arc::clone(&self.sync_lock).lock_owned().await;
        replica.pass_on_copies(spec).await?;

        let mut recorded = BTreeSet::<String>::new();
        for (seed, mount) in seeded_mounts(spec) {
            if !seed.is_synced && seed.default_owner.is_none() {
                continue;
            }
            let has_record = replica.control.has_row(&replica.row_of(source_of(mount)))?;
            let has_large_files = seed.files.iter().any(|file| file.large.is_some());

            if replica.is_new(mount, has_record).await {
                let record = first.records.entry(mount.source.clone()).or_default();
                // The files of a part are settled by the replica that has the whole.
                if mount.subdirectory.is_empty() {
                    *record = SeededFiles::filled(&release_of(seed), Timestamp::now());
                    if has_large_files {
                        replica.record_filling(&mount.source, seed).await?;
                    }
                }
                continue;
            }
            // A failure is reported once the container runs. It blocks the start only if it may have left
            // half of a large file.
            if seed.is_synced
                && let Err(error) =
                    self.sync_mount(replica, spec, (seed, mount), &mut SyncReport::default()).await
            {
                if has_large_files {
                    return Err(error);
                }
                replica.log(&*error);
            }
            recorded.extend(has_record.then(|| seed.target.clone()));
        }

        // The engine would refill an empty read-only volume every time. One that was seeded before
        // and is empty now was emptied by others, so leave it.
        for seed in spec.seeds.iter_mut().filter(|seed| recorded.contains(&seed.target)) {
            seed.files.clear();
        }
        first.turn = (!first.records.is_empty()).then_some(turn);
        Ok(first)
    }

    /// Records the files that the engine copied when it created a container. The seed may change
    /// before a container first runs, and these files would then look like the service's.
    pub(crate) async fn record_copied(replica: Replica<'_>, first: FirstSeeds) {
        let FirstSeeds { records, turn } = first;
        for (source, files) in &records {
            let stored = match Record::read(replica.control, replica.row_of(source)) {
                Ok(mut record) => {
                    record.store(replica.control, replica.key, files, Some(BTreeSet::new())).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = stored {
                replica.log(&*error);
            }
        }
        drop(turn);
    }

    /// Brings the files of an existing container up to date, and tells which it has left unchanged.
    pub(crate) async fn sync(
        &self,
        replica: Replica<'_>,
        spec: &EngineSpec,
    ) -> Result<SyncReport, Error> {
        let _turn = self.sync_lock.lock().await;
        let (mut report, mut outcome) = (SyncReport::default(), Ok(()));
        let mut is_imported = true;

        // One volume that fails must not keep an edit from the others.
        for (seed, mount) in seeded_mounts(spec) {
            if seed.is_synced {
                let synced = self.sync_mount(replica, spec, (seed, mount), &mut report).await;
                is_imported &= matches!(synced, Ok(true));
                outcome = outcome.and(synced.map(drop));
            }
        }
        if is_imported {
            self.forget(replica.key);
        }

        replica.sync_copies(spec, &mut report).await?;
        outcome.map(|()| report)
    }

    /// Syncs one volume or host path. Returns whether its record is stored.
    async fn sync_mount(
        &self,
        replica: Replica<'_>,
        spec: &EngineSpec,
        (seed, mount): (&FileDirectory, &Mount),
        report: &mut SyncReport,
    ) -> Result<bool, Error> {
        let (source, release) = (source_of(mount), release_of(seed));
        let mut record = Record::<SeededFiles>::read(replica.control, replica.row_of(source))?;
        let mut files = match record.content.clone() {
            Some(files) => files,
            None => match self.local_record(replica.key, source).await? {
                Some(local) => SeededFiles::imported(local, Timestamp::now()),
                None => SeededFiles::first_seen(&release),
            },
        };
        if mount.kind == MountKind::Bind {
            files.spare_databases(&release);
        }
        if let Some(moment) = record.row.rewound_to {
            files.rewind(moment);
        }

        let open = files.ship(&release);
        let mut differences = BTreeSet::new();
        if !open.is_empty() {
            let image = replica.image(spec).await?;
            let place = Place { replica, source, image: &image, release: &release };
            differences = place.update(&open, &mut files, &mut record, report).await?;
        }
        files.trim(&release);

        // The files are right, and the next sync finds that again.
        let stored = record.store(replica.control, replica.key, &files, Some(differences)).await;
        Ok(stored.inspect_err(|error| replica.log(&**error)).is_ok())
    }

    /// Returns what an earlier release has recorded for a volume. A failed read must not pass for none.
    async fn local_record(
        &self,
        replica: &ReplicaKey,
        source: &str,
    ) -> io::Result<Option<LocalRecord>> {
        let Some(path) = self.local_records.path(replica) else { return Ok(None) };
        let bytes = match tokio::fs::read(path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let all: BTreeMap<String, LocalRecord> = serde_json::from_slice(&bytes).unwrap_or_default();
        Ok(all.into_values().find(|record| record.volume == source))
    }

    /// Deletes a replica's record of an earlier release.
    pub(crate) fn forget(&self, replica: &ReplicaKey) {
        self.local_records.forget(replica);
    }

    /// Deletes those of all replicas except these.
    pub(crate) fn retain<'a>(&self, replicas: impl Iterator<Item = &'a ReplicaKey>) {
        self.local_records.retain(replicas);
    }
}

/// Pairs each seed with the volume or host path that it fills.
fn seeded_mounts(spec: &EngineSpec) -> Vec<(&FileDirectory, &Mount)> {
    let mut pairs = Vec::new();
    for seed in &spec.seeds {
        let mount = spec.mounts.iter().find(|mount| mount.target == seed.target);
        pairs.extend(mount.filter(|it| it.kind != MountKind::Tmpfs).map(|mount| (seed, mount)));
    }
    pairs
}

/// Names the directory for the files that are kept now.
fn kept_directory() -> String {
    Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string()
}

fn source_of(mount: &Mount) -> &str {
    mount.source.trim_end_matches('/')
}

fn release_of(seed: &FileDirectory) -> Release<'_> {
    seed.files.iter().map(|file| (file.path.as_str(), file)).collect()
}

fn list(paths: &[&str]) -> String {
    let more = paths.len().saturating_sub(MAX_LISTED_FILES);
    let names = paths[..paths.len() - more].join("`, `");
    if more == 0 { format!("`{names}`") } else { format!("`{names}` and {more} more") }
}

impl Replica<'_> {
    fn row_of(&self, source: &str) -> smr_keyspace::RowKey<smr_model::FileRecord> {
        SEEDED_FILES.key((self.control.node_id(), source))
    }

    fn service(&self) -> String {
        format!("{}/{}", self.key.group, self.key.name)
    }

    pub(crate) fn log(&self, error: &(dyn std::error::Error + 'static)) {
        tracing::warn!(replica = %self.key, error = %error_chain(error), "failed to update the project's files");
    }

    /// Large files take long to copy. What an interruption leaves must not pass for the service's data.
    async fn record_filling(&self, source: &str, seed: &FileDirectory) -> Result<(), Error> {
        let mut files = SeededFiles::default();
        for path in files.ship(&release_of(seed)) {
            files.begin_write(&path);
        }
        let mut record = Record::<SeededFiles>::read(self.control, self.row_of(source))?;
        record.store(self.control, self.key, &files, None).await
    }

    /// Returns whether the engine will fill a mount.
    async fn is_new(&self, mount: &Mount, has_record: bool) -> bool {
        if mount.kind != MountKind::Volume || mount.must_exist {
            return false;
        }
        match self.engine.volume_is_empty(&mount.source).await {
            Ok(is_empty) => is_empty && !(has_record && mount.read_only),
            Err(error) => matches!(error, smr_engine::Error::NotFound { .. }),
        }
    }

    /// Returns an image for helper containers. The engine does not know a built or copied one by its digest.
    async fn image(&self, spec: &EngineSpec) -> Result<String, Error> {
        Ok(local_name(self.engine, &spec.image).await?.unwrap_or_else(|| spec.image.clone()))
    }

    /// Saves files that smr has not written, before it replaces them.
    async fn keep(&self, name: &str, image: &str, files: Vec<ContainerFile>) -> Result<(), Error> {
        let time = kept_directory();
        let private = |file: ContainerFile| ContainerFile {
            path: format!("{time}/{}", file.path),
            mode: 0o600,
            ..file
        };
        let files: Vec<ContainerFile> = files.into_iter().map(private).collect();
        Ok(self.engine.put_volume_files(&format!("{name}{KEPT_SUFFIX}"), image, &files).await?)
    }

    fn resolve_command(&self, paths: &[&str]) -> Option<String> {
        let (service, path) = (self.service(), shell_word(paths.first()?));
        Some(format!(
            "choose with `smrctl volume resolve {service} {path} --use project`, or `--use service`"
        ))
    }

    fn describe_conflict(&self, paths: &[&str], place: &str) -> Option<String> {
        let command = self.resolve_command(paths)?;
        Some(format!(
            "both the project and `{}` have changed {} in {place}, which keeps the service's version; {command}",
            self.service(),
            list(paths)
        ))
    }
}

/// A volume or host path, with the files that it should have.
struct Place<'a> {
    replica: Replica<'a>,
    source: &'a str,
    /// An image that is present on the engine, for the helper container.
    image: &'a str,
    release: &'a Release<'a>,
}

impl Place<'_> {
    /// Returns the name by which users know a path. That of a mounted file is empty.
    fn name<'p>(&'p self, path: &'p str) -> &'p str {
        if path.is_empty() { self.source.rsplit('/').next().unwrap_or_default() } else { path }
    }

    /// Carries out the verdicts on the open paths. Returns the names of those that stay open.
    async fn update(
        &self,
        open: &[String],
        files: &mut SeededFiles,
        record: &mut Record<SeededFiles>,
        report: &mut SyncReport,
    ) -> Result<BTreeSet<String>, Error> {
        // Deletions come first, because a file may become a directory, or a directory a file.
        let (present, gone): (Vec<String>, Vec<String>) =
            open.iter().cloned().partition(|path| self.release.contains_key(path.as_str()));
        let mut verdicts: Vec<(Verdict, String)> = Vec::new();

        for paths in [gone, present] {
            if paths.is_empty() {
                continue;
            }
            let logs: Vec<String> = paths.iter().filter_map(|path| log_of(path)).collect();
            let read = [paths.as_slice(), logs.as_slice()].concat();
            let found = self.replica.engine.volume_files(self.source, self.image, &read).await?;

            let mut judged = Vec::new();
            for path in paths {
                let decision = record.row.decisions.get(self.name(&path)).copied();
                judged.push((files.judge(&path, self.release, &found, decision), path));
            }
            self.delete(&mut judged).await;
            self.write(&judged, &found, files, record).await?;
            verdicts.extend(judged);
        }

        let now = Timestamp::now();
        for (verdict, path) in &verdicts {
            match verdict {
                Verdict::Conflict | Verdict::Differs => {}
                Verdict::Skip | Verdict::Spare => files.leave(path, self.release, now),
                Verdict::Settle | Verdict::Write | Verdict::Replace | Verdict::Delete => {
                    files.settle(path, self.release, now);
                }
            }
        }
        Ok(self.report(&verdicts, report))
    }

    /// An image without `rm` cannot delete anything, which must not hold up the other files.
    async fn delete(&self, judged: &mut [(Verdict, String)]) {
        let deleted = judged.iter().filter(|(verdict, _)| *verdict == Verdict::Delete);
        let paths: Vec<String> = deleted.map(|(_, path)| path.clone()).collect();
        if paths.is_empty() {
            return;
        }

        if let Err(error) =
            self.replica.engine.delete_volume_files(self.source, self.image, &paths).await
        {
            self.replica.log(&error);
            for (verdict, _) in judged.iter_mut().filter(|it| it.0 == Verdict::Delete) {
                *verdict = Verdict::Skip;
            }
        }
    }

    async fn write(
        &self,
        judged: &[(Verdict, String)],
        found: &BTreeMap<String, VolumeFile>,
        files: &mut SeededFiles,
        record: &mut Record<SeededFiles>,
    ) -> Result<(), Error> {
        let Replica { control, engine, key } = self.replica;
        let (mut written, mut kept) = (Vec::<ContainerFile>::new(), Vec::new());
        for (verdict, path) in judged {
            if let (Verdict::Replace, Some(VolumeFile::Text(bytes))) = (verdict, found.get(path)) {
                let file = ContainerFile { path: self.name(path).to_owned(), ..Default::default() };
                kept.push(file.with_bytes(bytes));
            }
            if matches!(verdict, Verdict::Write | Verdict::Replace) {
                written.extend(self.release.get(path.as_str()).copied().cloned());
                files.begin_write(path);
            }
        }
        if written.is_empty() {
            return Ok(());
        }

        if !kept.is_empty() {
            let is_host_path = self.source.starts_with('/');
            let name = if is_host_path { key.generated_name() } else { self.source.to_owned() };
            self.replica.keep(&name, self.image, kept).await?;
        }
        // A file that a crash leaves truncated would look like the service's, and be a conflict.
        if let Err(error) = record.store(control, key, files, None).await {
            self.replica.log(&*error);
        }

        engine.put_volume_files(self.source, self.image, &written).await?;
        tracing::info!(
            volume = self.source,
            files = written.len(),
            "files in a volume were updated"
        );
        Ok(())
    }

    fn report(&self, verdicts: &[(Verdict, String)], report: &mut SyncReport) -> BTreeSet<String> {
        let [skipped, differing, conflicts] = [Verdict::Skip, Verdict::Differs, Verdict::Conflict]
            .map(|wanted| {
                let selected = verdicts.iter().filter(|(verdict, _)| *verdict == wanted);
                selected.map(|(_, path)| self.name(path)).collect::<Vec<&str>>()
            });
        let place = format!("`{}`", self.source);

        if !skipped.is_empty() {
            report.warnings.push(format!(
                "changes to {} were not copied to {place}: smr neither replaces a changed database or log, nor \
                 deletes a private file, and needs `rm` in the image to delete others",
                list(&skipped)
            ));
        }
        if let Some(command) = self.replica.resolve_command(&differing) {
            report.warnings.push(format!(
                "{place} had data before, and keeps its own version of {}; {command}",
                list(&differing)
            ));
        }
        report.conflicts.extend(self.replica.describe_conflict(&conflicts, &place));
        differing.into_iter().chain(conflicts).map(str::to_owned).collect()
    }
}
