//! The apply and patch operations.
//!
//! An apply is one [`ApplyRequest`], one plan ([`smr_planning::Planner::plan_apply`]) and one commit, whether
//! it comes from `smrctl`, a Docker client, a repository or a manifests directory.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use serde_json::Value;
use smr_keyspace::PROJECT_NAMES;
use smr_model::{Definition, ObjectKey};
use smr_planning::{
    Actor, Answers, ApplyPlan, ApplyRequest, Attempt, Home, MAX_ATTEMPTS, Precondition, TxnPart,
    to_value,
};
use smr_wire::{ApplyAction, ApplyQuery, ApplyResponse, ApplyResult};

use crate::{
    Error, ObjectsHandle,
    images::resolve::ResolvePolicy,
    objects::{documents::Documents, inventory::in_place_warnings, request},
};

impl<'a> ObjectsHandle<'a> {
    /// Applies YAML or JSON documents, as a user does without options. `source` names the body in
    /// messages.
    pub async fn apply(
        self,
        body: &str,
        source: &str,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let query = ApplyQuery { dry_run, ..ApplyQuery::default() };
        self.apply_request(request::decode_apply(body, source, &query)?, actor).await
    }

    /// Carries out an apply. All definitions are validated before any is written, and unchanged
    /// objects are not written. Up to about 500 definitions are one transaction.
    pub async fn apply_request(
        self,
        mut request: ApplyRequest,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let mut warnings = match request.parse_warnings.take() {
            Some(warnings) => warnings,
            None => Documents::check(&request.definitions)?,
        };

        let neighbours = Box::pin(self.control.nodes().neighbours_for(&request)).await?;

        // Registries can take seconds, so they are asked once, and not for each attempt.
        let is_applied_here = request.home != Home::Kept;
        let policy =
            if is_applied_here { ResolvePolicy::OnApply } else { ResolvePolicy::IfChanged };
        let (digests, image_warnings) = self
            .control
            .images()
            .resolve_digests(
                &request.definitions,
                request.owner.as_ref(),
                policy,
                &request.compose.builds,
                request.ignores_pull_failures,
            )
            .await?;

        let mut choosing_ports = self.control.planner().services_choosing_ports(&request)?;
        choosing_ports.retain(|_| !request.dry_run);
        let mounts = request.compose.directories.iter_mut();
        let mut local_files: Vec<_> = mounts.filter_map(|it| it.local.take()).collect();
        local_files.retain(|_| !request.dry_run);

        let mut response = self.propose(request, Answers { digests, neighbours }, actor).await?;
        warnings.extend(Box::pin(self.control.data().record_local_files(local_files)).await);
        for service in &choosing_ports {
            // The problem then stays in `status`, and the next apply tries again.
            if let Err(error) = self.control.projects().record_chosen_ports(service).await {
                tracing::warn!(%service, %error, "failed to record that its ports have a mode");
            }
        }

        if is_applied_here {
            warnings.extend(in_place_warnings(&response.results));
        }
        warnings.append(&mut response.warnings);
        warnings.extend(image_warnings);
        Ok(ApplyResponse { warnings, ..response })
    }

    /// Brings the local copy up to date. Without a quorum, a real apply fails as a change, and a dry run as a read.
    pub(crate) async fn barrier_for(self, request: &ApplyRequest) -> Result<(), Error> {
        if request.dry_run {
            self.control.barrier().await
        } else {
            self.control.strict_barrier().await
        }
    }

    /// Plans and commits a valid request, and starts over if something that it read has changed.
    ///
    /// The future is boxed, because an `async fn` is compiled again in each crate that awaits it.
    pub(crate) fn propose(
        self,
        mut request: ApplyRequest,
        answers: Answers,
        actor: &'a Actor,
    ) -> BoxFuture<'a, Result<ApplyResponse, Error>> {
        for definition in &mut request.definitions {
            definition.meta.owner.clone_from(&request.owner);
        }
        Box::pin(async move { self.plan_and_commit(&request, &answers, actor).await })
    }

    async fn plan_and_commit(
        self,
        request: &ApplyRequest,
        answers: &Answers,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        // A large apply takes several transactions, and each attempt resumes where the last stopped.
        let mut stored = BTreeMap::new();
        let mut revision = None;
        let mut contended = None;
        let (mut services, mut losses) = (Vec::new(), Vec::new());

        for _ in 0..MAX_ATTEMPTS {
            self.barrier_for(request).await?;

            let attempt = Attempt { request, answers, missing_image: None, actor, stored: &stored };
            let missing_image = match self.control.planner().successor_images(attempt)? {
                Some(new) => {
                    self.control.images().missing_replacement(new.images, &new.orphans).await?
                }
                None => None,
            };

            let attempt = Attempt { missing_image: missing_image.as_deref(), ..attempt };
            let ApplyPlan { parts, results, requested, remove_last, mut response } =
                self.control.planner().plan_apply(attempt)?;
            crate::events::audit::note_parts(&parts);

            let parts = if request.dry_run { Vec::new() } else { parts };
            let groups = parts.first().map(|part| part.claimed_groups.clone()).unwrap_or_default();
            let indexes: Vec<Vec<usize>> = parts.iter().map(|part| part.indexes.clone()).collect();
            let committed = self.control.commit(parts, None).await?;
            revision = committed.revision.or(revision);

            contended = committed.conflict;
            if contended.is_some() {
                // What was unchanged has to be compared again: the other write may have changed it.
                let written: BTreeSet<_> = indexes[..committed.parts].iter().flatten().collect();
                let results = results.into_iter().filter(|(index, _)| written.contains(index));
                stored.extend(results.map(|(_, result)| (result.key.clone(), result)));

                // The next attempt cannot tell what the stored objects were before.
                services.extend(
                    response.services.into_iter().filter(|it| stored.contains_key(&it.key)),
                );
                losses
                    .extend(response.losses.into_iter().filter(|it| stored.contains_key(&it.key)));
                continue;
            }
            response.services.append(&mut services);
            response.losses.append(&mut losses);

            stored.extend(results.into_iter().map(|(_, result)| (result.key.clone(), result)));
            response.revision = revision.unwrap_or_else(|| self.control.revision());
            response.results = requested.iter().filter_map(|key| stored.remove(key)).collect();
            response.followers = stored.into_values().filter(is_change).collect();

            let removed = self.remove_last(request, remove_last, &groups, response.revision, actor);
            response.removed.extend(removed.await?);
            return Ok(response);
        }
        Err(Error::Contended { key: contended.unwrap_or_default() })
    }

    /// Removes the networks, secrets and other orphans that were left after the commit at `revision`,
    /// unless another apply of these groups has come since.
    async fn remove_last(
        self,
        request: &ApplyRequest,
        orphans: Vec<ObjectKey>,
        groups: &[String],
        revision: u64,
        actor: &Actor,
    ) -> Result<Vec<ObjectKey>, Error> {
        if orphans.is_empty() || request.dry_run {
            return Ok(orphans);
        }

        let owner = request.owner.as_ref();
        self.control
            .update("orphans", async |tx| {
                let mut unchanged = Vec::new();
                for group in groups {
                    let path = PROJECT_NAMES.key(group);
                    let seen = self.control.revision_of(&path)?;
                    if seen > revision {
                        return Ok(Vec::new());
                    }
                    unchanged.push(path.unchanged(seen));
                }

                let unused = self.control.planner().without_needed(&orphans, owner)?;
                let mut parts =
                    self.control.planner().plan_removal(&unused, owner, actor)?.guarded_parts();
                for part in &mut parts {
                    part.compares.extend(unchanged.iter().cloned());
                }
                let removed = parts.iter().filter_map(TxnPart::object).collect();
                tx.commit_parts(parts).await?;
                Ok(removed)
            })
            .await
    }

    /// Returns how many of the first warnings of an apply concern the definitions alone, not the cluster.
    pub fn count_remarks(definitions: &[Definition]) -> usize {
        Documents::check(definitions).map_or(0, |it| it.len())
    }

    /// Applies a JSON merge patch (RFC 7396) to an object's definition. The result is validated
    /// like an apply. Kind, group, name, prefix and home node cannot change.
    pub async fn patch(
        self,
        key: &ObjectKey,
        patch: &Value,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        if !patch.is_object() {
            let hint = "send an object such as `{\"spec\": {\"replicas\": 2}}`";
            return Err(Error::invalid(key, "", "a patch must be a JSON object", hint));
        }
        if let Some(mode) =
            smr_model::ambiguous_mode(patch).filter(|_| key.kind == smr_model::Kind::Containers)
        {
            let message = format!("the number {mode} is the file mode 0{mode:o}");
            return Err(Error::invalid(key, "", message, format!("write \"0{mode}\" in quotes")));
        }

        self.control
            .update(&key.to_string(), async |tx| {
                match self.try_patch(key, patch, dry_run, actor).await {
                    Err(Error::Contended { .. }) => Err(tx.retry()),
                    result => result,
                }
            })
            .await
    }

    /// One attempt of [`patch`](Self::patch). It writes the whole definition back, so it fails if the
    /// object has changed since it was read.
    async fn try_patch(
        self,
        key: &ObjectKey,
        patch: &Value,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let stored =
            self.control.object(key).await?.ok_or_else(|| Error::NoObject { key: key.clone() })?;
        let mut value = to_value(&stored.definition);
        json_patch::merge(&mut value, patch);
        // Check the kind first: if a secret were parsed as another kind, validation errors would
        // leak its values.
        let kind = value.get("kind").and_then(Value::as_str);
        if kind.and_then(|kind| kind.parse().ok()) != Some(key.kind) {
            let hint = "omit `kind` from the patch";
            return Err(Error::invalid(key, "kind", "a patch cannot change the kind", hint));
        }
        let Documents { mut definitions, mut warnings } = Documents::from_value(&value, "patch")?;
        let definition = definitions.remove(0);
        if definition.key() != *key {
            let message = format!("a patch cannot rename the object to `{}`", definition.key());
            let hint = "apply the new object and remove the old one";
            return Err(Error::invalid(key, "meta", message, hint));
        }
        let mut definitions = vec![definition];
        warnings.extend(
            self.control.planner().fit_added_replicas(&mut definitions, &stored.definition)?,
        );

        let request = ApplyRequest {
            parse_warnings: Some(warnings),
            preconditions: vec![Precondition::Revision(key.clone(), stored.revision)],
            dry_run,
            ..ApplyRequest::new(definitions)
        };
        self.apply_request(request, actor).await
    }
}

fn is_change(result: &ApplyResult) -> bool {
    result.action != ApplyAction::Unchanged
}
