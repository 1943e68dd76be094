//! Reconciliation of one repository: fetch, read, compare, and apply the differences.

use std::{collections::BTreeSet, sync::Arc, time::Instant};

use jiff::Timestamp;
use smr_control::{
    Actor, ApplyRequest, ComposeInput, Control, OrphanPolicy, PendingRequest, ProjectData,
};
use smr_model::{Event, Kind, ObjectKey, Owner, ReasonCode, Spec, spec::GitopsSpec};
use smr_wire::{
    ApplyAction, GitCommit, GitopsAction, GitopsObjectState, GitopsState, GitopsStatus, GitopsSync,
    Warning,
};

use crate::{
    Gitops,
    compare::is_in_sync,
    comparison_cache::{ComparisonInputs, InSyncDefinitions, ObjectsFingerprint},
    definitions::{LoadedDefinitions, SourcedDefinition},
    failure::Failure,
    fetch::redacted_url,
    held::Held,
    inventory::{Inventory, ObjectMetadata},
    plan::{MAX_LOSSES, PlanContext, check_owners},
    schedule::{is_due, next_poll, next_retry},
    source::is_pack,
    stored, translation_drift,
    variables::Variables,
};

/// Number of syncs kept in the history.
const MAX_HISTORY: usize = 20;

/// The result of a reconciliation, used to schedule the next one.
#[derive(Debug, Default)]
pub(crate) struct Reconciled {
    /// Objects whose changes affect the repository.
    pub(crate) watched: BTreeSet<ObjectKey>,
    /// The time of the next reconciliation if nothing changes.
    pub(crate) next: Option<Timestamp>,
    /// Whether the `gitops` object was deleted and its cleanup is complete.
    pub(crate) is_gone: bool,
}

/// The state of one reconciliation.
struct Round<'g> {
    gitops: &'g Gitops,
    term: u64,
    key: ObjectKey,
    me: Owner,
    spec: GitopsSpec,
    generation: u64,
    requests: Vec<PendingRequest>,
    previous_status: GitopsStatus,
    status: GitopsStatus,
    /// The state of the keyspace at this round's latest comparison.
    compared: Option<ObjectsFingerprint>,
    /// The differences of that comparison that are not drift.
    held: Held,
    /// The variables of the commit that was read last.
    variables: Variables,
    /// The images with the large files of that commit.
    large_images: Vec<smr_pack::LargeImage>,
}

impl Gitops {
    /// Reconciles a repository once. An error means a transient cluster problem.
    pub(crate) async fn reconcile(
        &self,
        term: u64,
        group: &str,
        name: &str,
    ) -> Result<Reconciled, Failure> {
        let control = self.control();
        let key = ObjectKey::new(Kind::Gitops, group, name);
        let before = control.projects().gitops_status(group, name)?;
        let me = Owner { kind: Kind::Gitops, group: group.to_owned(), name: name.to_owned() };
        let Some(object) = control.object(&key).await? else {
            let is_released = control.projects().is_released(group, name)?;
            if before.is_some() || is_released {
                self.remove(term, &key, &me, is_released).await?;
            }
            self.comparisons.forget(&key);
            return Ok(Reconciled { is_gone: true, ..Reconciled::default() });
        };
        let Spec::Gitops(spec) = object.definition.spec else { return Ok(Reconciled::default()) };
        if control.projects().is_released(group, name)? {
            // The release marker belongs to a previous object with this name.
            control.projects().clear_release(term, group, name).await?;
        }
        let started = Instant::now();
        let before = before.unwrap_or_default();
        let mut round = Round {
            gitops: self,
            term,
            me,
            spec,
            generation: object.generation,
            requests: control.projects().gitops_requests(group, name)?,
            status: before.clone(),
            previous_status: before,
            key,
            compared: None,
            held: Held::default(),
            variables: Variables::default(),
            large_images: Vec::new(),
        };
        let outcome = round.reconcile().await;
        let outcome = outcome.map_err(|failure| round.variables.redact_failure(failure));
        let reconciled = round.finish(outcome).await;
        metrics::histogram!("smr_gitops_reconcile_seconds").record(started.elapsed());
        reconciled
    }

    /// Cleans up after a deleted `gitops` object. Deletes the objects it owns, unless they were
    /// released.
    async fn remove(
        &self,
        term: u64,
        key: &ObjectKey,
        me: &Owner,
        is_released: bool,
    ) -> Result<(), Failure> {
        let control = self.control();
        if is_released {
            tracing::info!(gitops = %key, "{key} was removed; its synced objects were kept");
            let text = "its synced objects were kept".to_owned();
            let events = vec![event(control, key, "deleted", text)];
            control.projects().report_gitops(term, key, None, events).await?;
            // Clear the marker last, so that a new leader repeats an interrupted cleanup.
            control.projects().clear_release(term, &key.group, &key.name).await?;
            return Ok(self.prune_clones().await?);
        }
        let owned = stored::owned_by(control, me).await?;
        let is_removed = |object: &&Arc<smr_control::DecryptedObject>| {
            object.key().kind != Kind::Volume && !ObjectMetadata::from_object(object).is_protected
        };
        let keys: Vec<ObjectKey> = owned.iter().filter(is_removed).map(|it| it.key()).collect();
        let count = keys.len();
        if count > 0 {
            control.objects().delete_all(keys, Some(me), &actor(me)).await?;
        }
        tracing::info!(gitops = %key, objects = count, "{key} was removed along with its synced objects");
        let text = format!("{count} objects were removed with it");
        control
            .projects()
            .report_gitops(term, key, None, vec![event(control, key, "deleted", text)])
            .await?;
        self.prune_clones().await?;
        Ok(())
    }
}

impl Round<'_> {
    fn control(&self) -> &Control {
        self.gitops.control()
    }

    async fn reconcile(&mut self) -> Result<(), Failure> {
        let now = Timestamp::now();
        let is_requested = !self.requests.is_empty();
        let fetch_failure = if is_requested || is_due(now, &self.status, self.generation) {
            self.fetch().await.err()
        } else {
            self.previous_failure()
        };
        if let Some(failure) = fetch_failure {
            // Keep correcting drift from the last synced commit while the server is unavailable.
            if let Some(synced) = self.synced_commit() {
                self.heal(&synced).await?;
            }
            return Err(failure);
        }
        let Some(commit) = self.status.commit.clone() else { return Ok(()) };
        let is_sync = self.requests.iter().any(|(action, ..)| *action == GitopsAction::Sync);
        let now = self.comparison_inputs(&commit, ObjectsFingerprint::read(self.control())?);
        // Never skip packs: the nodes' signature policy may have changed.
        let may_rest = !is_sync && !is_pack(&self.spec) && !self.awaits_variables()?;
        if may_rest && self.gitops.comparisons.is_unchanged(&self.key, &now) {
            return Ok(());
        }
        self.gitops.comparisons.set(&self.key, None);
        let requester = self.requests.iter().find(|(action, ..)| *action == GitopsAction::Sync);
        let requester = requester.map(|(_, request, _)| request.by.clone());
        let read = self.read(&commit).await;
        self.status.notes = read.as_ref().map(LoadedDefinitions::remarks).unwrap_or_default();
        let LoadedDefinitions { wanted, data, .. } = match read {
            Ok(read) => read,
            Err(failure) => {
                if let Some(synced) = self.synced_commit().filter(|synced| *synced != commit) {
                    self.heal(&synced).await?;
                }
                return Err(failure);
            }
        };
        let is_new = self.synced_commit().is_none_or(|synced| synced != commit)
            || self.has_new_variables()?;
        self.compare(&wanted, requester.is_some(), is_new).await?;
        let is_wanted = requester.is_some() || (self.spec.automatic_sync && self.may_start()?);
        let is_retry = !self.held.rolled_back.is_empty() && !self.is_applied_as_defined();
        if is_wanted && (is_new || is_retry || requester.is_some()) {
            // The failed release may consist of a secret alone, which is in sync itself.
            if !std::mem::take(&mut self.held.rolled_back).is_empty() {
                self.gitops.comparisons.set_in_sync(&self.key, InSyncDefinitions::default());
            }
            self.sync(&commit, &wanted, &data, requester.unwrap_or_default()).await?;
        } else if is_wanted && self.has_drift() {
            self.sync(&commit, &wanted, &data, String::new()).await?;
        }
        // Record the state as of the comparison. If an object changed between the comparison and
        // the apply, the watch triggers another round, which must not be skipped.
        let compared = self.compared.filter(|_| is_in_sync(&self.status.objects));
        let compared = compared.map(|objects| self.comparison_inputs(&commit, objects));
        self.gitops.comparisons.set(&self.key, compared);
        Ok(())
    }

    /// Returns whether the stored variables of the project have changed, which counts as a new commit.
    fn has_new_variables(&self) -> Result<bool, Failure> {
        self.has_unreleased(self.variables.used.iter().map(|it| it.group.as_str()))
    }

    /// Tells the same from the objects of the last comparison, before a commit is read.
    fn awaits_variables(&self) -> Result<bool, Failure> {
        self.has_unreleased(self.status.objects.iter().map(|it| it.key.group.as_str()))
    }

    fn has_unreleased<'a>(&self, groups: impl Iterator<Item = &'a str>) -> Result<bool, Failure> {
        for group in groups.collect::<BTreeSet<_>>() {
            if self.control().projects().has_unreleased_variables(group)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether an automatic sync has anything to correct.
    fn has_drift(&self) -> bool {
        let mut free = self.status.objects.iter().filter(|it| !self.held.has(&it.key));
        free.any(|it| !is_in_sync(std::slice::from_ref(it)))
    }

    fn comparison_inputs(
        &self,
        commit: &GitCommit,
        objects: ObjectsFingerprint,
    ) -> ComparisonInputs {
        ComparisonInputs { commit: commit.id.clone(), generation: self.generation, objects }
    }

    /// Restores the objects of the last synced commit, if automatic sync is enabled.
    async fn heal(&mut self, synced: &GitCommit) -> Result<(), Failure> {
        if !self.spec.automatic_sync {
            return Ok(());
        }
        // A new leader may not have the commit while the server is unavailable.
        let Ok(LoadedDefinitions { wanted, data, .. }) = self.read(synced).await else {
            return Ok(());
        };
        let is_new = self.has_new_variables()?;
        self.compare(&wanted, false, is_new).await?;
        if (is_new || self.has_drift()) && self.may_start()? {
            self.sync(synced, &wanted, &data, String::new()).await?;
        }
        Ok(())
    }

    /// Returns the failure of the previous fetch, for rounds that do not fetch.
    fn previous_failure(&self) -> Option<Failure> {
        let reason = self.status.reason.clone().filter(|_| self.status.failures > 0)?;
        Some(Failure::git(reason.code, reason.message))
    }

    fn synced_commit(&self) -> Option<GitCommit> {
        self.status.synced.as_ref().map(|synced| synced.commit.clone())
    }

    /// Returns whether the last sync used the current generation of the `gitops` object, whose
    /// variables and directory determine the definitions.
    fn is_applied_as_defined(&self) -> bool {
        let synced = self.status.synced.as_ref().map_or(0, |synced| synced.generation);
        // Older versions did not record the generation.
        let known = if synced == 0 { self.previous_status.generation } else { synced };
        known == self.generation
    }

    async fn fetch(&mut self) -> Result<(), Failure> {
        let now = Timestamp::now();
        self.status.generation = self.generation;
        self.status.polled = Some(now);
        let started = Instant::now();
        let fetched = self.gitops.fetch(&self.key, &self.spec, &self.status).await;
        metrics::histogram!("smr_gitops_fetch_seconds").record(started.elapsed());
        let fetched = fetched?;
        self.status.repository = redacted_url(&self.spec);
        self.status.host_key = fetched.host_key;
        self.status.branch = fetched.branch;
        self.status.commit = Some(fetched.commit);
        self.status.failures = 0;
        self.status.next_poll = Some(next_poll(now, self.interval()));
        Ok(())
    }

    fn interval(&self) -> Option<std::time::Duration> {
        self.spec.pooling_interval.map(|interval| interval.0)
    }

    /// Reads the definitions of a fetched commit.
    async fn read(&mut self, commit: &GitCommit) -> Result<LoadedDefinitions, Failure> {
        let cache = &self.gitops.comparisons;
        let known = cache.costly_failure(&self.key, &commit.id, self.generation);
        if let Some(failure) = known.filter(|_| self.requests.is_empty()) {
            return Err(failure);
        }
        let host_key = &self.status.host_key;
        let read = self.gitops.definitions(&self.key, &self.spec, host_key, commit).await;
        if let Err(failure) = &read
            && failure.is_costly
        {
            cache.set_costly(&self.key, &commit.id, self.generation, failure.clone());
        }
        let mut read = read?;
        self.variables = std::mem::take(&mut read.variables);
        self.large_images = std::mem::take(&mut read.large_images);

        let fitted = read.fit_to_data(self.control(), &self.me).await;
        let mut read = fitted.map_err(|failure| self.variables.redact_failure(failure))?;
        for remark in read.warnings.iter_mut().map(|it| &mut it.message).chain(&mut read.notes) {
            *remark = self.variables.redact(remark);
        }
        Ok(read)
    }

    /// Compares the definitions with the stored objects. Fails if one has another owner.
    async fn compare(
        &mut self,
        wanted: &[SourcedDefinition],
        is_requested: bool,
        is_new: bool,
    ) -> Result<(), Failure> {
        let actor = actor(&self.me);
        self.compared = Some(ObjectsFingerprint::read(self.control())?);
        let in_sync = self.gitops.comparisons.in_sync_definitions(&self.key);
        let context = PlanContext {
            control: self.control(),
            owner: Some(&self.me),
            actor: &actor,
            in_sync: &in_sync,
        };
        let all: Vec<_> = wanted.iter().map(|it| &*it.definition).collect();
        context.control.projects().check_projects(&project_names(wanted), &all).await?;
        let mut inventory = Inventory::read(context.control).await?;
        let mut objects = context.plan(wanted, &inventory).await?;
        self.held = Held::mark(context.control, &self.me, wanted, &mut objects, &inventory).await?;
        // Record this before `translation_drift::suppress_translation_drift` hides differences: a requested sync must apply them.
        let in_sync = InSyncDefinitions::from_comparison(&self.me, wanted, &objects, &inventory);
        self.gitops.comparisons.set_in_sync(&self.key, in_sync);
        if !is_requested && !is_new && self.is_applied_as_defined() {
            // Neither a rollback nor a removal that had to wait is a difference in translation.
            let waited = self
                .previous_status
                .objects
                .iter()
                .filter(|it| it.state == GitopsObjectState::Extra);
            for key in waited
                .map(|it| &it.key)
                .chain(objects.iter().map(|it| &it.key).filter(|it| self.held.has(it)))
            {
                inventory.0.entry(key.clone()).and_modify(|it| it.changed_by.clear());
            }
            translation_drift::suppress_translation_drift(
                &mut objects,
                &self.previous_status.objects,
                &inventory,
                &actor.name,
            );
        }
        let owned = check_owners(&objects);
        if !is_requested {
            // Manually applied objects are taken over only by a requested sync.
            for object in objects.iter_mut().filter(|it| it.state == GitopsObjectState::Drifted) {
                if inventory.is_unowned(&object.key) {
                    object.state = GitopsObjectState::NotOwner;
                    object.message = format!("{BY_HAND}: {}", object.message);
                }
            }
        }
        self.status.objects = objects;
        owned
    }

    /// Checks that an automatic sync would not overwrite manually applied objects.
    fn may_start(&self) -> Result<bool, Failure> {
        let by_hand = self.status.objects.iter().find(|it| it.state == GitopsObjectState::NotOwner);
        match by_hand {
            None => Ok(true),
            Some(object) => {
                let message = format!(
                    "`{}` was applied manually and differs; run `smrctl gitops sync {}` to take ownership of it",
                    object.key, self.key
                );
                Err(Failure::definitions(ReasonCode::AppliedByHand, message, Vec::new()))
            }
        }
    }

    async fn sync(
        &mut self,
        commit: &GitCommit,
        wanted: &[SourcedDefinition],
        data: &ProjectData,
        requester: String,
    ) -> Result<(), Failure> {
        let control = self.control().clone();
        let extra = self.status.objects.iter().filter(|it| it.state == GitopsObjectState::Extra);
        let extra: Vec<_> = extra.map(|it| it.key.clone()).collect();
        let new_images = control
            .images()
            .images_of_new(wanted.iter().filter(|it| it.is_from_compose).map(|it| &*it.definition));
        crate::project_data::check_replacements(&control, new_images, &extra).await?;

        let (me, key) = (self.me.clone(), self.key.clone());
        if !is_in_sync(&self.status.objects) {
            self.report_syncing(commit).await?;
        }
        self.gitops.push_large_files(&self.large_images).await?;

        // Apply the definitions that differ or that the repository does not own yet.
        let in_sync = self.gitops.comparisons.in_sync_definitions(&key);
        let (unchanged, out_of_sync): (Vec<_>, Vec<_>) =
            wanted.iter().partition(|it| in_sync.has(it) || self.held.has(&it.definition.key()));
        let definitions: Vec<_> = out_of_sync.iter().map(|it| (*it.definition).clone()).collect();

        // The notes have these first warnings already, with their positions and without decrypted values.
        let remarks_on_files = smr_control::ObjectsHandle::count_remarks(&definitions);
        let request = ApplyRequest {
            unchanged: unchanged.iter().map(|it| Arc::clone(&it.definition)).collect(),
            compose: ComposeInput {
                projects: project_names(wanted),
                is_whole_project: wanted.iter().any(|it| it.is_from_compose),
                fitted: Some(data.clone()),
                variables: self.variables.used.clone(),
                ..ComposeInput::default()
            },
            orphans: OrphanPolicy::RemoveThese(extra.clone()),
            owner: Some(me.clone()),
            commit: commit.id.clone(),
            is_requested: !requester.is_empty(),
            ..ApplyRequest::new(definitions)
        };
        let applied = control.objects().apply_request(request, &actor(&me)).await?;

        let mut warnings =
            control.projects().left_data_warnings(&extra, applied.results.iter(), &[])?;
        warnings.extend(applied.warnings.iter().skip(remarks_on_files).cloned());
        let losses: Vec<_> = applied.losses.iter().take(MAX_LOSSES).cloned().collect();
        warnings.extend(losses.iter().map(|loss| Warning { message: loss.message.clone() }));
        if !warnings.is_empty() {
            self.report_warnings(warnings).await?;
        }

        let pending = applied.releases.iter().map(|release| release.orphans.len());
        let removed = applied.removed.len() + pending.sum::<usize>();
        let count = |action: ApplyAction| {
            let changed = applied.results.iter().filter(|result| result.action == action);
            u32::try_from(changed.count()).unwrap_or(u32::MAX)
        };
        let sync = GitopsSync {
            commit: commit.clone(),
            time: Timestamp::now(),
            by: requester,
            created: count(ApplyAction::Created),
            changed: count(ApplyAction::Updated),
            removed: u32::try_from(removed).unwrap_or(u32::MAX),
            losses,
            generation: self.generation,
        };

        tracing::info!(gitops = %key, commit = commit.short(), created = sync.created,
            changed = sync.changed, removed, "{key} is synced");
        if let Some(previous) = self.status.synced.replace(sync) {
            self.status.history.insert(0, previous);
            self.status.history.truncate(MAX_HISTORY);
        }
        self.compare(wanted, true, false).await
    }

    async fn report_syncing(&self, commit: &GitCommit) -> Result<(), Failure> {
        let (control, key) = (self.control(), &self.key);
        let status = GitopsStatus {
            state: GitopsState::Syncing,
            since: Timestamp::now(),
            reason: None,
            ..self.status.clone()
        };
        let text = format!("syncing {} ({})", commit.short(), commit.subject);
        let events = vec![event(control, key, "syncing", text)];
        control.projects().report_gitops(self.term, key, Some(&status), events).await?;
        Ok(())
    }

    /// Adds the warnings of an apply to the notes, and records them as events.
    async fn report_warnings(&mut self, mut warnings: Vec<Warning>) -> Result<(), Failure> {
        for warning in &mut warnings {
            warning.message = self.variables.redact(&warning.message);
        }
        let noted =
            LoadedDefinitions { warnings: warnings.clone(), ..LoadedDefinitions::default() };
        self.status.notes.extend(noted.remarks());

        let (control, key) = (self.control(), &self.key);
        // The notes of the status would be gone with the next comparison.
        let events = warnings.into_iter().map(|it| event(control, key, "warning", it.message));
        let status = control.projects().gitops_status(&key.group, &key.name)?.unwrap_or_default();
        control.projects().report_gitops(self.term, key, Some(&status), events.collect()).await?;
        Ok(())
    }

    /// Persists the outcome in the status.
    async fn finish(mut self, outcome: Result<(), Failure>) -> Result<Reconciled, Failure> {
        let now = Timestamp::now();
        let mut retry = None;
        let (state, reason, errors) = match outcome {
            Ok(()) => {
                let is_synced = self.status.synced.is_some() && is_in_sync(&self.status.objects);
                (
                    if is_synced { GitopsState::InSync } else { GitopsState::Drifted },
                    None,
                    Vec::new(),
                )
            }
            Err(failure) if failure.is_transient => return Err(failure),
            Err(failure) => {
                let is_fetch = failure.state == GitopsState::GitInvalid;
                if is_fetch && self.status.polled != self.previous_status.polled {
                    self.status.failures = self.previous_status.failures + 1;
                    let next = next_retry(now, self.interval(), self.status.failures, &failure);
                    self.status.next_poll = Some(next);
                }
                retry = failure
                    .retry_after
                    .filter(|_| !is_fetch)
                    .and_then(|it| now.checked_add(it).ok());
                (failure.state, Some(failure.reason), failure.mistakes)
            }
        };

        if state != self.previous_status.state || reason != self.previous_status.reason {
            self.status.since = now;
        }
        self.status.state = state;
        self.status.reason = reason;
        self.status.mistakes = errors;

        let control = self.control().clone();
        if self.status != self.previous_status {
            let mut events = Vec::new();
            if self.status.since != self.previous_status.since {
                let reason = self.status.reason.as_ref().map(|it| it.message.clone());
                let commit = self.status.commit.as_ref().map(|it| format!("at {}", it.short()));
                let text = reason.or(commit).unwrap_or_default();
                if state.needs_attention() {
                    tracing::warn!(gitops = %self.key, state = state.as_str(), "{}: {text}", self.key);
                }
                events.push(event(&control, &self.key, state.as_str(), text));
            }
            control
                .projects()
                .report_gitops(self.term, &self.key, Some(&self.status), events)
                .await?;
        }
        stored::finish_requests(&control, self.term, &self.key, &self.requests).await?;

        let references =
            [&self.spec.http_auth_ref, &self.spec.cert_key_ref, &self.spec.age_key_ref];
        let credentials =
            references.into_iter().zip([Kind::Httpauth, Kind::Certkey, Kind::Certkey]);
        let credentials = credentials.filter_map(|(reference, kind)| {
            reference.as_ref().map(|it| ObjectKey::new(kind, &it.group, &it.name))
        });
        let objects = self.status.objects.iter().map(|it| it.key.clone());
        let watched = objects.chain(credentials).collect();
        let next = self.status.next_poll.into_iter().chain(retry).min();
        Ok(Reconciled { watched, next, is_gone: false })
    }
}

/// The message for a manually applied object that differs from its definition.
const BY_HAND: &str = "was applied manually and differs";

/// Returns the name of the Compose project, if the definitions are one.
fn project_names(wanted: &[SourcedDefinition]) -> Vec<String> {
    let name = wanted.first().map(|first| first.project.clone());
    name.into_iter().filter(|name| !name.is_empty()).collect()
}

/// Returns the actor that the repository's changes are attributed to.
fn actor(me: &Owner) -> Actor {
    Actor::node(format!("{}/{}/{}", me.kind, me.group, me.name))
}

fn event(control: &Control, key: &ObjectKey, kind: &str, message: String) -> Event {
    Event {
        revision: 0,
        kind: kind.to_owned(),
        object: key.clone(),
        time: Timestamp::now(),
        node: control.node_name().to_owned(),
        message,
    }
}
