//! The apply and patch operations.
//!
//! An apply is one [`ApplyRequest`], one plan (`apply/plan.rs`) and one commit, whether it comes from
//! `smrctl`, a Docker client, a repository or a manifests directory.

mod plan;
mod request;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use serde_json::Value;
use smr_keyspace::PROJECT_NAMES;
use smr_model::{Definition, ObjectKey};
use smr_pki::Role;
use smr_wire::{ApplyAction, ApplyQuery, ApplyResponse, ApplyResult};

use self::plan::ApplyPlan;
pub(crate) use self::plan::Attempt;
pub(crate) use self::request::split_list;
pub use self::request::{ApplyRequest, ComposeInput, Home, OrphanPolicy, Precondition};
use crate::{
    Actor, Control, Error, digests::Resolved, documents::Documents, images::ResolvePolicy,
    inventory::in_place_warnings, propose::MAX_ATTEMPTS, record::to_value, steps::Step,
};

impl Control {
    /// Applies YAML or JSON documents, as a user does without options. `source` names the body in
    /// messages.
    pub async fn apply(
        &self,
        body: &str,
        source: &str,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let query = ApplyQuery { dry_run, ..ApplyQuery::default() };
        self.apply_request(ApplyRequest::decode(body, source, &query)?, actor).await
    }

    /// Carries out an apply. All definitions are validated before any is written, and unchanged
    /// objects are not written. Up to about 500 definitions are one transaction.
    pub async fn apply_request(
        &self,
        mut request: ApplyRequest,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let mut warnings = match request.parse_warnings.take() {
            Some(warnings) => warnings,
            None => Documents::check(&request.definitions)?,
        };

        let of_neighbours = Box::pin(self.check_neighbours(&request)).await?;

        // Registries can take seconds, so they are asked once, and not for each attempt.
        let is_applied_here = request.home != Home::Kept;
        let policy =
            if is_applied_here { ResolvePolicy::OnApply } else { ResolvePolicy::IfChanged };
        let (mut digests, image_warnings) = self
            .resolve_digests(
                &request.definitions,
                request.owner.as_ref(),
                policy,
                &request.compose.builds,
                request.ignores_pull_failures,
            )
            .await?;
        if is_applied_here {
            self.resolve_builds(&request.definitions, &request.compose, &mut digests)?;
        }
        self.keep_old_images(&request, &mut digests)?;

        let mut choosing_ports = self.services_choosing_ports(&request)?;
        choosing_ports.retain(|_| !request.dry_run);
        let mut response = self.propose(request, digests, actor).await?;
        for service in &choosing_ports {
            // The problem then stays in `status`, and the next apply tries again.
            if let Err(error) = self.record_chosen_ports(service).await {
                tracing::warn!(%service, %error, "failed to record that its ports have a mode");
            }
        }

        if is_applied_here {
            warnings.extend(in_place_warnings(&response.results));
        }
        warnings.append(&mut response.warnings);
        warnings.extend(image_warnings);
        warnings.extend(of_neighbours);
        warnings.extend(self.left_data_warnings(&response.left, &response)?);
        Ok(ApplyResponse { warnings, ..response })
    }

    /// Brings the local copy up to date. Without a quorum, a real apply fails as a change, and a dry run as a read.
    pub(crate) async fn barrier_for(&self, request: &ApplyRequest) -> Result<(), Error> {
        if request.dry_run { self.barrier().await } else { self.strict_barrier().await }
    }

    /// Plans and commits a valid request, and starts over if something that it read has changed.
    ///
    /// The future is boxed, because an `async fn` is compiled again in each crate that awaits it.
    pub(crate) fn propose<'a>(
        &'a self,
        mut request: ApplyRequest,
        digests: BTreeMap<ObjectKey, Resolved>,
        actor: &'a Actor,
    ) -> BoxFuture<'a, Result<ApplyResponse, Error>> {
        for definition in &mut request.definitions {
            definition.meta.owner.clone_from(&request.owner);
        }
        Box::pin(async move { self.plan_and_commit(&request, &digests, actor).await })
    }

    async fn plan_and_commit(
        &self,
        request: &ApplyRequest,
        digests: &BTreeMap<ObjectKey, Resolved>,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        // A large apply takes several transactions, and each attempt resumes where the last stopped.
        let mut stored = BTreeMap::new();
        let mut revision = None;
        let mut contended = None;

        for _ in 0..MAX_ATTEMPTS {
            self.barrier_for(request).await?;

            let missing_image = self.missing_successor_image(request, digests, actor).await?;
            let missing_image = missing_image.as_deref();

            let attempt = Attempt { request, digests, missing_image, actor, stored: &stored };
            let ApplyPlan { steps, results, requested, remove_last, mut response } =
                self.at_time(self.now()).plan_apply(attempt)?;

            let steps = if request.dry_run { Vec::new() } else { steps };
            let groups = steps.first().map(|step| step.claimed_groups.clone()).unwrap_or_default();
            let indexes: Vec<Vec<usize>> = steps.iter().map(|step| step.indexes.clone()).collect();
            let committed = self.commit(steps, None).await?;
            revision = committed.revision.or(revision);

            contended = committed.conflict;
            if contended.is_some() {
                // What was unchanged has to be compared again: the other write may have changed it.
                let written: BTreeSet<_> = indexes[..committed.steps].iter().flatten().collect();
                let results = results.into_iter().filter(|(index, _)| written.contains(index));
                stored.extend(results.map(|(_, result)| (result.key.clone(), result)));
                continue;
            }

            stored.extend(results.into_iter().map(|(_, result)| (result.key.clone(), result)));
            response.revision = revision.unwrap_or_else(|| self.revision());
            response.results = requested.iter().filter_map(|key| stored.remove(key)).collect();
            response.followers = stored.into_values().filter(is_change).collect();

            let removed = self.remove_last(request, remove_last, &groups, response.revision, actor);
            response.removed.extend(removed.await?);
            return Ok(response);
        }
        Err(Error::Contended { key: contended.unwrap_or_default() })
    }

    /// Returns why a user's orphans stay. Sources that nobody watches refuse such a change beforehand.
    async fn missing_successor_image(
        &self,
        request: &ApplyRequest,
        digests: &BTreeMap<ObjectKey, Resolved>,
        actor: &Actor,
    ) -> Result<Option<String>, Error> {
        if !request.compose.is_whole_project
            || actor.role == Role::Node
            || request.home == Home::Kept
        {
            return Ok(None);
        }

        let defined = request.definitions.iter().map(Definition::key).collect();
        let dropped = self.dropped_objects(&self.stored_projects(request)?, &defined)?;
        let (left, _) = self.separate_steps(dropped, &defined);
        if left.is_empty() {
            return Ok(None);
        }

        let is_pulled = |definition: &&Definition| {
            digests.get(&definition.key()).is_none_or(|resolved| resolved.built.is_empty())
        };
        let images = self.images_of_new(request.definitions.iter().filter(is_pulled));
        self.missing_replacement(images, &left).await
    }

    /// Removes the networks, secrets and other orphans that were left after the commit at `revision`,
    /// unless another apply of these groups has come since.
    async fn remove_last(
        &self,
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
        self.update("orphans", async |tx| {
            let mut unchanged = Vec::new();
            for group in groups {
                let path = PROJECT_NAMES.key(group);
                let seen = self.revision_of(&path)?;
                if seen > revision {
                    return Ok(Vec::new());
                }
                unchanged.push(path.unchanged(seen));
            }

            let unused = self.without_needed(&orphans, owner)?;
            let mut steps = self.plan_removal(&unused, owner, actor)?.guarded_steps();
            for step in &mut steps {
                step.compares.extend(unchanged.iter().cloned());
            }
            let removed = steps.iter().filter_map(Step::object).collect();
            tx.commit_steps(steps).await?;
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
        &self,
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
        self.strict_barrier().await?;
        let stored = self.object(key).await?.ok_or_else(|| Error::NoObject { key: key.clone() })?;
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
        warnings.extend(self.fit_added_replicas(&mut definitions, &stored.definition)?);

        let request = ApplyRequest {
            parse_warnings: Some(warnings),
            dry_run,
            ..ApplyRequest::new(definitions)
        };
        self.apply_request(request, actor).await
    }
}

fn is_change(result: &ApplyResult) -> bool {
    result.action != ApplyAction::Unchanged
}
