//! GitOps repositories: their status, pending requests and owned objects.

pub(crate) mod record;

use std::collections::BTreeMap;

use smr_keyspace::{GITOPS, GITOPS_REQUESTS, OBJECTS, RowKey};
use smr_model::{
    Definition, Event, Kind, ObjectKey, ReasonCode, ReplicaKey, Serving, Spec, hide_login,
    spec::GitopsSpec,
};
use smr_planning::{Actor, Disclosure};
use smr_state::{Revision, Txn};
use smr_wire::{
    GitopsAction, GitopsList, GitopsRequest, GitopsRequested, GitopsStatus, GitopsView, Warning,
};

use crate::{Error, ProjectsHandle, now, objects::documents::Documents};

/// A pending request with its revision.
pub type PendingRequest = (GitopsAction, GitopsRequest, Revision);

/// Returns the key of the request that keeps an application after its `gitops` object is deleted.
fn release_request(group: &str, name: &str) -> RowKey<GitopsRequest> {
    GITOPS_REQUESTS.key(((group, name), "release"))
}

/// How many replicas work, and how many are meant to run, by group and name.
type ReplicaCounts = BTreeMap<(String, String), (u32, u32)>;

impl ProjectsHandle<'_> {
    /// Lists all `gitops` objects with their status, or just the one named by `only`.
    pub async fn gitops(self, only: Option<(&str, &str)>) -> Result<GitopsList, Error> {
        self.control.barrier().await?;
        let found = self.control.scan(OBJECTS.of_kind(Kind::Gitops).query())?;
        // Skip the replica scan if possible: dashboards poll this, and most clusters have no
        // repository.
        let running =
            if found.kvs.is_empty() { ReplicaCounts::new() } else { self.replica_counts()? };
        let stopped = self.control.releases().stopped_releases()?;
        let mut items = Vec::new();
        for kv in &found.kvs {
            let Some(key) = OBJECTS.key_of(kv) else { continue };
            if only.is_some_and(|only| only != (key.group.as_str(), key.name.as_str())) {
                continue;
            }
            let object = self.control.decode(kv)?;
            if let Spec::Gitops(spec) = &object.definition.spec {
                items.push(self.gitops_view(key, spec, &running, &stopped)?);
            }
        }
        Ok(GitopsList { revision: found.revision, stale: self.control.is_stale(), items })
    }

    /// Returns one `gitops` object with its status.
    pub async fn gitops_of(self, group: &str, name: &str) -> Result<GitopsView, Error> {
        let mut found = self.gitops(Some((group, name))).await?.items;
        let missing = || Error::NoObject { key: ObjectKey::new(Kind::Gitops, group, name) };
        found.pop().ok_or_else(missing)
    }

    fn replica_counts(self) -> Result<ReplicaCounts, Error> {
        let now = now();
        let mut counts = ReplicaCounts::new();

        for view in self.control.replicas().replica_views(None, None)?.1 {
            let works = match view.status.serving_state(now) {
                Serving::Finished | Serving::Stopped => continue,
                Serving::Yes => true,
                Serving::Starting
                | Serving::Retrying { .. }
                | Serving::Impaired { .. }
                | Serving::Failed { .. }
                | Serving::Unknown => false,
            };

            let ReplicaKey { group, name, .. } = view.status.key;
            let (ready, replicas) = counts.entry((group, name)).or_default();
            *ready += u32::from(works);
            *replicas += 1;
        }
        Ok(counts)
    }

    fn gitops_view(
        self,
        key: ObjectKey,
        spec: &GitopsSpec,
        running: &ReplicaCounts,
        stopped: &BTreeMap<ObjectKey, smr_model::ReleaseStatus>,
    ) -> Result<GitopsView, Error> {
        let disclosure = self.control.disclosure(false);
        let mut status = self.stored_gitops(&key.group, &key.name, disclosure)?.unwrap_or_default();
        let (mut ready, mut replicas) = (0, 0);
        for object in status.objects.iter().filter(|it| it.key.kind == Kind::Containers) {
            let name = (object.key.group.clone(), object.key.name.clone());
            let found = running.get(&name).copied().unwrap_or_default();
            (ready, replicas) = (ready + found.0, replicas + found.1);
            // The objects equal the commit even if its release has failed.
            if let Some(failure) =
                stopped.get(&object.key).filter(|it| it.state == smr_model::ReleaseState::Failed)
            {
                let message =
                    format!("the release of {} has failed: {}", object.key, failure.message);
                status
                    .reason
                    .get_or_insert(smr_model::Reason::new(ReasonCode::ReleaseFailed, message));
            }
        }
        let requests = self.gitops_requests(&key.group, &key.name)?;
        Ok(GitopsView {
            requested: requests.into_iter().map(|(action, ..)| action).collect(),
            repository: hide_login(&spec.repo_url).unwrap_or_else(|| spec.repo_url.clone()),
            revision: spec.revision.clone(),
            directory: spec.directory_path.clone(),
            automatic_sync: spec.automatic_sync,
            key,
            ready,
            replicas,
            status,
        })
    }

    /// Returns a repository's status with unmasked changes, from the local copy.
    pub fn gitops_status(self, group: &str, name: &str) -> Result<Option<GitopsStatus>, Error> {
        self.stored_gitops(group, name, Disclosure::Everything)
    }

    fn stored_gitops(
        self,
        group: &str,
        name: &str,
        disclosure: Disclosure,
    ) -> Result<Option<GitopsStatus>, Error> {
        let kv = self.control.raw_row(&GITOPS.key((group, name)))?;
        kv.map(|kv| record::decode(&kv, self.control.cipher(), disclosure)).transpose()
    }

    /// Requests an action on a repository. Duplicate requests are coalesced.
    pub async fn request_gitops(
        self,
        group: &str,
        name: &str,
        action: GitopsAction,
        actor: &Actor,
    ) -> Result<GitopsRequested, Error> {
        self.control.strict_barrier().await?;
        let key = ObjectKey::new(Kind::Gitops, group, name);
        let request = GitopsRequest { by: actor.name.clone(), time: now() };
        let put = GITOPS_REQUESTS.key(((group, name), action.as_str())).put(&request);
        let txn = Txn::new().when(OBJECTS.key(&key).exists()).then(put);
        let outcome = self.control.inner.store.txn(txn).await?;
        if !outcome.succeeded {
            return Err(Error::NoObject { key });
        }
        Ok(GitopsRequested { revision: outcome.revision })
    }

    /// Deletes a `gitops` object but keeps the objects it created, which become unowned.
    pub async fn release_gitops(
        self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<GitopsRequested, Error> {
        self.control.strict_barrier().await?;
        let key = ObjectKey::new(Kind::Gitops, group, name);
        let stored = self.control.raw_row(&OBJECTS.key(&key))?;
        let seen = stored.ok_or_else(|| Error::NoObject { key: key.clone() })?.mod_revision;
        let mut part = self.control.planner().plan_delete(&key, seen, actor)?;
        // The leader may be syncing right now; it sees this marker when it finishes.
        let request = GitopsRequest { by: actor.name.clone(), time: now() };
        part.ops.push(release_request(group, name).put(&request));
        let committed = self.control.commit(vec![part], None).await?;
        match committed.conflict {
            Some(key) => Err(Error::Contended { key }),
            None => Ok(GitopsRequested {
                revision: committed.revision.unwrap_or_else(|| self.control.revision()),
            }),
        }
    }

    /// Returns whether a deleted `gitops` object's application is to be kept, from the local copy.
    pub fn is_released(self, group: &str, name: &str) -> Result<bool, Error> {
        self.control.has_row(&release_request(group, name))
    }

    /// Deletes the release marker, once the `gitops` object is gone for good or has been recreated.
    pub async fn clear_release(self, term: u64, group: &str, name: &str) -> Result<(), Error> {
        self.control
            .inner
            .store
            .txn_local(term, Txn::new().then(release_request(group, name).delete()))
            .await?;
        Ok(())
    }

    /// Returns a repository's pending requests from the local copy.
    pub fn gitops_requests(self, group: &str, name: &str) -> Result<Vec<PendingRequest>, Error> {
        let mut found = Vec::new();
        for action in GitopsAction::ALL {
            let request = self
                .control
                .row_with_revision(&GITOPS_REQUESTS.key(((group, name), action.as_str())))?;
            found.extend(request.map(|(request, seen)| (action, request, seen)));
        }
        Ok(found)
    }

    /// Writes a repository's status and events as the leader of `term`. `None` deletes the status.
    pub async fn report_gitops(
        self,
        term: u64,
        key: &ObjectKey,
        status: Option<&GitopsStatus>,
        events: Vec<Event>,
    ) -> Result<(), Error> {
        let path = GITOPS.key((&key.group, &key.name));
        let mut txn = Txn::new().then(match status {
            Some(status) => path.put_raw(record::encode(&path, status, self.control.cipher())?),
            None => path.delete(),
        });
        if !events.is_empty() {
            txn = txn.then(self.control.event_op(&events).await?);
        }
        self.control.inner.store.txn_local(term, txn).await?;
        Ok(())
    }
}

/// Parses YAML or JSON documents as an apply would, but accepts an empty input.
///
/// # Errors
/// [`Error::Invalid`] with all errors.
pub fn read_definitions(
    text: &str,
    source: &str,
) -> Result<(Vec<Definition>, Vec<Warning>), Error> {
    match Documents::read(text, source) {
        Ok(found) => Ok((found.definitions, found.warnings)),
        Err(Error::NoDocuments) => Ok((Vec::new(), Vec::new())),
        Err(error) => Err(error),
    }
}
