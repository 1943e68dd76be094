//! GitOps repositories: their status, pending requests and owned objects.

use std::{collections::BTreeMap, sync::Arc};

use smr_model::{
    Definition, Event, Feature, Kind, ObjectKey, Owner, ReplicaKey, Spec, hide_login,
    spec::GitopsSpec,
};
use smr_state::{CmpOp, Compare, Op, RangeQuery, Revision, Txn};
use smr_wire::{
    GitopsAction, GitopsList, GitopsRequest, GitopsRequested, GitopsStatus, GitopsView, Warning,
};

use crate::{
    Actor, Control, DecryptedObject, Disclosure, Error, control::now, documents::Documents,
    gitops_record, keyspace,
};

/// A pending request with its revision.
pub type PendingRequest = (GitopsAction, GitopsRequest, Revision);

/// Name of the request that keeps an application after its `gitops` object is deleted.
const RELEASE_REQUEST: &str = "release";

/// Ready and total replica counts, by group and name.
type ReplicaCounts = BTreeMap<(String, String), (u32, u32)>;

impl Control {
    /// Lists all `gitops` objects with their status, or just the one named by `only`.
    pub async fn gitops(&self, only: Option<(&str, &str)>) -> Result<GitopsList, Error> {
        self.barrier().await?;
        let prefix =
            keyspace::objects_prefix(Some(smr_model::DEFAULT_PREFIX), Some(Kind::Gitops), None);
        let found = self.scan(RangeQuery::prefix(prefix))?;
        // Skip the replica scan if possible: dashboards poll this, and most clusters have no
        // repository.
        let running =
            if found.kvs.is_empty() { ReplicaCounts::new() } else { self.replica_counts()? };
        let mut items = Vec::new();
        for kv in &found.kvs {
            let Some(key) = keyspace::parse_object(&kv.key) else { continue };
            if only.is_some_and(|only| only != (key.group.as_str(), key.name.as_str())) {
                continue;
            }
            let object = self.decode(kv)?;
            if let Spec::Gitops(spec) = &object.definition.spec {
                items.push(self.gitops_view(key, spec, &running)?);
            }
        }
        Ok(GitopsList { revision: found.revision, stale: self.is_stale(), items })
    }

    /// Returns one `gitops` object with its status.
    pub async fn gitops_of(&self, group: &str, name: &str) -> Result<GitopsView, Error> {
        let mut found = self.gitops(Some((group, name))).await?.items;
        let missing = || Error::NoObject { key: ObjectKey::new(Kind::Gitops, group, name) };
        found.pop().ok_or_else(missing)
    }

    /// Counts the ready and total replicas of each object.
    fn replica_counts(&self) -> Result<ReplicaCounts, Error> {
        let mut running = ReplicaCounts::new();
        for view in self.replica_views(None, None)?.1 {
            let ReplicaKey { group, name, .. } = view.status.key;
            let (ready, replicas) = running.entry((group, name)).or_default();
            *ready += u32::from(view.status.ready);
            *replicas += 1;
        }
        Ok(running)
    }

    fn gitops_view(
        &self,
        key: ObjectKey,
        spec: &GitopsSpec,
        running: &ReplicaCounts,
    ) -> Result<GitopsView, Error> {
        let disclosure = self.disclosure(false);
        let status = self.stored_gitops(&key.group, &key.name, disclosure)?.unwrap_or_default();
        let (mut ready, mut replicas) = (0, 0);
        for object in status.objects.iter().filter(|it| it.key.kind == Kind::Containers) {
            let name = (object.key.group.clone(), object.key.name.clone());
            let found = running.get(&name).copied().unwrap_or_default();
            (ready, replicas) = (ready + found.0, replicas + found.1);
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
    pub fn gitops_status(&self, group: &str, name: &str) -> Result<Option<GitopsStatus>, Error> {
        self.stored_gitops(group, name, Disclosure::Everything)
    }

    fn stored_gitops(
        &self,
        group: &str,
        name: &str,
        disclosure: Disclosure,
    ) -> Result<Option<GitopsStatus>, Error> {
        let kv = self.inner.store.get(&keyspace::gitops(group, name))?;
        kv.map(|kv| gitops_record::decode(&kv, &self.inner.data_key, disclosure)).transpose()
    }

    /// Requests an action on a repository. Duplicate requests are coalesced.
    pub async fn request_gitops(
        &self,
        group: &str,
        name: &str,
        action: GitopsAction,
        actor: &Actor,
    ) -> Result<GitopsRequested, Error> {
        self.strict_barrier().await?;
        let key = ObjectKey::new(Kind::Gitops, group, name);
        let request = GitopsRequest { by: actor.name.clone(), time: now() };
        let value = serde_json::to_vec(&request).expect("a request always serializes to JSON");
        let path = keyspace::gitops_request(group, name, action.as_str());
        let txn =
            Txn::new().when(Compare::exists(keyspace::object(&key))).then(Op::put(path, value));
        let outcome = self.inner.store.txn(txn).await?;
        if !outcome.succeeded {
            return Err(Error::NoObject { key });
        }
        Ok(GitopsRequested { revision: outcome.revision })
    }

    /// Deletes a `gitops` object but keeps the objects it created, which become unowned.
    pub async fn release_gitops(
        &self,
        group: &str,
        name: &str,
        actor: &Actor,
    ) -> Result<GitopsRequested, Error> {
        self.strict_barrier().await?;
        let key = ObjectKey::new(Kind::Gitops, group, name);
        if let Some(node) = self.older_node(Feature::ReleasedApplications)? {
            return Err(Error::OlderLeader { key: Box::new(key), node });
        }
        let path = keyspace::object(&key);
        let stored = self.inner.store.get(&path)?;
        let seen = stored.ok_or_else(|| Error::NoObject { key: key.clone() })?.mod_revision;
        let mut step = self.plan_delete(&key, path, seen, actor)?;
        // The leader may be syncing right now; it sees this marker when it finishes.
        let request = GitopsRequest { by: actor.name.clone(), time: now() };
        let value = serde_json::to_vec(&request).expect("a request always serializes to JSON");
        step.ops.push(Op::put(keyspace::gitops_request(group, name, RELEASE_REQUEST), value));
        let committed = self.commit(vec![step], None).await?;
        match committed.conflict {
            Some(key) => Err(Error::Contended { key }),
            None => Ok(GitopsRequested {
                revision: committed.revision.unwrap_or_else(|| self.revision()),
            }),
        }
    }

    /// Returns whether a deleted `gitops` object's application is to be kept, from the local copy.
    pub fn is_released(&self, group: &str, name: &str) -> Result<bool, Error> {
        Ok(self.inner.store.get(&keyspace::gitops_request(group, name, RELEASE_REQUEST))?.is_some())
    }

    /// Deletes the release marker, once the `gitops` object is gone for good or has been recreated.
    pub async fn clear_release(&self, term: u64, group: &str, name: &str) -> Result<(), Error> {
        let path = keyspace::gitops_request(group, name, RELEASE_REQUEST);
        self.inner.store.txn_local(term, Txn::new().then(Op::delete(path))).await?;
        Ok(())
    }

    /// Returns a repository's pending requests from the local copy.
    pub fn gitops_requests(&self, group: &str, name: &str) -> Result<Vec<PendingRequest>, Error> {
        let mut found = Vec::new();
        for action in GitopsAction::ALL {
            let path = keyspace::gitops_request(group, name, action.as_str());
            let Some(kv) = self.inner.store.get(&path)? else { continue };
            let request = serde_json::from_slice(&kv.value)
                .map_err(|source| Error::Damaged { key: path, source })?;
            found.push((action, request, kv.mod_revision));
        }
        Ok(found)
    }

    /// Writes a repository's status and events as the leader of `term`. `None` deletes the status.
    pub async fn report_gitops(
        &self,
        term: u64,
        key: &ObjectKey,
        status: Option<&GitopsStatus>,
        events: Vec<Event>,
    ) -> Result<(), Error> {
        let path = keyspace::gitops(&key.group, &key.name);
        let mut txn = Txn::new().then(match status {
            Some(status) => {
                let value = gitops_record::encode(&path, status, &self.inner.data_key)?;
                Op::put(path, value)
            }
            None => Op::delete(path),
        });
        if !events.is_empty() {
            txn = txn.then(self.event_op(&events).await?);
        }
        self.inner.store.txn_local(term, txn).await?;
        Ok(())
    }

    /// Deletes completed requests, unless they were made again in the meantime.
    pub async fn finish_gitops(
        &self,
        term: u64,
        key: &ObjectKey,
        done: &[PendingRequest],
    ) -> Result<(), Error> {
        for (action, _, seen) in done {
            let path = keyspace::gitops_request(&key.group, &key.name, action.as_str());
            let txn = Txn::new()
                .when(Compare::mod_revision(path.clone(), CmpOp::Equal, *seen))
                .then(Op::delete(path));
            self.inner.store.txn_local(term, txn).await?;
        }
        Ok(())
    }

    /// Returns all objects owned by `owner`, from the local copy.
    pub async fn owned_by(&self, owner: &Owner) -> Result<Vec<Arc<DecryptedObject>>, Error> {
        let mut objects = self.objects().await?.objects;
        objects.retain(|object| object.definition.meta.owner.as_ref() == Some(owner));
        Ok(objects)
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
