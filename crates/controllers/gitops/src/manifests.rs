//! `[bootstrap] manifests`: a directory of definitions and Compose projects that a node applies at startup and keeps
//! applied.
//!
//! Changed files are reapplied, and objects that a user changes or removes are restored. Each file
//! is applied independently. The files do not own their objects, so deleting a file removes
//! nothing; that is left to the operator (`smrctl remove`).

mod files;
mod project;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use smr_control::{Actor, ApplyRequest, Change, Control, Reflector, read_definitions};
use smr_keyspace::{OBJECTS, VARIABLES};
use smr_model::{Definition, ObjectKey};
use smr_store::WatchBatch;
use smr_wire::GitopsObjectState;
use tokio::time::Instant;

use crate::{
    comparison_cache::InSyncDefinitions,
    definitions::{SourcedDefinition, duplicate_errors},
    failure::Failure,
    inventory::Inventory,
    plan::{PlanContext, check_owners},
    variables::Variables,
};

/// The directory is polled, because a watcher misses a link that gets a new target.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps a directory applied until the future is dropped. An error in one file is logged and does
/// not affect the others.
pub async fn keep_manifests(dir: PathBuf, control: Control) {
    let mut objects = Reflector::new(control.store(), [OBJECTS.range(), VARIABLES.range()]);
    let mut manifests = Manifests::new(dir, control);
    // Consume the initial notification; the first pass covers the existing objects.
    objects.changed().await;
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let read = files::settled_fingerprint(&manifests.dir).await;
        let is_complete = manifests.apply().await;
        loop {
            tokio::select! {
                _ = poll.tick() => {
                    let is_due = manifests.retry_at.is_some_and(|at| at <= Instant::now());
                    if !is_complete || is_due || files::fingerprint(&manifests.dir) != read {
                        break;
                    }
                }
                change = objects.next() => match change {
                    Change::One(batch) if !is_affected(&batch, &manifests.defined) => {}
                    Change::One(_) | Change::Everything => break,
                },
            }
        }
    }
}

/// Returns whether a batch changes one of the defined objects, or the variables of any project.
fn is_affected(batch: &WatchBatch, defined: &BTreeSet<ObjectKey>) -> bool {
    batch.events.iter().map(smr_keyspace::Change::from).any(|change| {
        change.key(&VARIABLES).is_some()
            || change.key(&OBJECTS).is_some_and(|key| defined.contains(&key))
    })
}

/// The state of a manifests directory.
struct Manifests {
    dir: PathBuf,
    control: Control,
    actor: Actor,
    /// The objects that the files define. A change to one triggers a pass.
    defined: BTreeSet<ObjectKey>,
    /// When to ask a registry again that gave no digest.
    retry_at: Option<Instant>,
    log: LogDeduplicator,
}

impl Manifests {
    fn new(dir: PathBuf, control: Control) -> Self {
        let actor = Actor::node("manifests");
        Self {
            dir,
            control,
            actor,
            defined: BTreeSet::new(),
            retry_at: None,
            log: LogDeduplicator::default(),
        }
    }

    /// Applies the differences. Returns `false` if a retry is needed.
    async fn apply(&mut self) -> bool {
        self.retry_at = None;
        let outcome = self.apply_all().await;
        if let Err(failure) = &outcome {
            self.log.error(&self.dir, failure, "failed to apply the manifests directory");
        }
        self.log.next_pass();
        outcome.unwrap_or_default()
    }

    async fn apply_all(&mut self) -> Result<bool, Failure> {
        let (files, projects) = files::read(&self.dir, &mut self.log)?;
        let inventory = Inventory::read(&self.control).await?;
        self.defined.clear();
        let mut is_complete = true;
        let mut before = BTreeMap::new();
        for (path, text) in files {
            if let Err(failure) = self.apply_file(&path, &text, &inventory, &mut before).await {
                is_complete &= !failure.is_transient;
                self.retry_at = failure.retry_after.map(|it| Instant::now() + it).or(self.retry_at);
                self.log.error(&path, &failure, "failed to apply manifest");
            }
        }
        for dir in projects {
            if let Err(failure) = self.apply_project(&dir, &inventory, &mut before).await {
                is_complete &= !failure.is_transient;
                self.retry_at = failure.retry_after.map(|it| Instant::now() + it).or(self.retry_at);
                self.log.error(&dir, &failure, "failed to apply the Compose project");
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
        let changed = self.changes(&file, definitions, inventory, earlier).await?;
        if !changed.is_empty() {
            self.store(path, ApplyRequest::parsed(changed, Vec::new())).await?;
        }
        Ok(())
    }

    /// Returns the definitions of a file that have to be applied.
    async fn changes(
        &mut self,
        file: &str,
        definitions: Vec<Definition>,
        inventory: &Inventory,
        earlier: &mut BTreeMap<ObjectKey, SourcedDefinition>,
    ) -> Result<Vec<Definition>, Failure> {
        let with_file = |definition: Definition| SourcedDefinition {
            definition: definition.into(),
            file: file.to_owned(),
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
            has_changes |= self
                .control
                .releases()
                .rolled_back_generation(&it.definition, None)
                .await?
                .is_none();
        }
        Ok(changed.filter(|_| has_changes).map(|it| (*it.definition).clone()).collect())
    }

    /// Applies as if through this node, so that replicas without placement rules run here.
    async fn store(&mut self, path: &Path, request: ApplyRequest) -> Result<(), Failure> {
        let done = self.control.objects().apply_request(request, &self.actor).await?;
        tracing::info!(file = %path.display(), objects = done.results.len(), "manifest applied");
        for warning in done.warnings {
            self.log.warning(path, &warning.message);
        }
        for loss in done.losses {
            self.log.warning(path, &loss.message);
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
    /// The variables of the project that is being applied, whose values are not logged.
    variables: Variables,
}

impl LogDeduplicator {
    fn warning(&mut self, file: &Path, text: &str) {
        if self.is_new(file, text) {
            let text = self.variables.redact(text);
            tracing::warn!(file = %file.display(), "{text}");
        }
    }

    fn error(&mut self, file: &Path, failure: &Failure, what: &str) {
        let failure = self.variables.redact_failure(failure.clone());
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
        self.variables = Variables::default();
    }
}
