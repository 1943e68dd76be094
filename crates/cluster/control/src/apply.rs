//! The apply and patch operations.

use serde_json::Value;
use smr_model::{Definition, DirectoryMount, Feature, ObjectKey, Owner};
use smr_wire::{ApplyResponse, Warning};

use crate::{
    Actor, Control, Error,
    documents::Documents,
    images::ResolvePolicy,
    inventory::in_place_warnings,
    origin::ApplyOptions,
    propose::{HomePolicy, Proposed},
    record::to_value,
};

impl Control {
    /// Applies YAML or JSON documents. All are validated before any is written, and unchanged
    /// objects are not written. Objects stay on the node they were applied at. Up to about 500
    /// documents are written in one transaction. `source` names the body in messages. With
    /// `dry_run` nothing is changed.
    pub async fn apply(
        &self,
        body: &str,
        source: &str,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        self.apply_with_options(body, source, ApplyOptions::default(), dry_run, actor).await
    }

    /// Like [`apply`](Self::apply), with explicit options.
    pub async fn apply_with_options(
        &self,
        body: &str,
        source: &str,
        options: ApplyOptions<'_>,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let Documents { definitions, warnings } = Documents::read(body, source)?;
        let directories = &DirectoryMount::from_comments(body);
        let options = ApplyOptions { directories, ..options };
        self.apply_parsed(definitions, warnings, options, dry_run, actor).await
    }

    /// Like [`apply_with_options`](Self::apply_with_options), for the output of
    /// [`read_definitions`](crate::read_definitions).
    pub async fn apply_parsed(
        &self,
        mut definitions: Vec<Definition>,
        mut warnings: Vec<Warning>,
        options: ApplyOptions<'_>,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let home = HomePolicy::Applied(options);
        let is_service = |key: &ObjectKey| home.is_compose_service(key);
        let mut data = self
            .fit_to_data(&mut definitions, options.directories, &is_service, options.here)
            .await?;
        warnings.append(&mut data.warnings);
        self.claim_projects(options.projects, &definitions.iter().collect::<Vec<_>>(), dry_run)
            .await?;
        let (mut digests, image_warnings) =
            self.resolve_digests(&definitions, None, ResolvePolicy::OnApply).await?;
        self.resolve_builds(&definitions, options, &mut digests)?;
        // Sources that nobody watches refuse such a change beforehand.
        let is_watched = options.is_project && actor.role != smr_pki::Role::Node;
        let is_built =
            |it: &Definition| digests.get(&it.key()).is_some_and(|it| !it.built.is_empty());
        let new_images =
            self.images_of_new(definitions.iter().filter(|it| is_watched && !is_built(it)));
        let done = self.propose(definitions, None, dry_run, home, actor, digests).await?;
        if !dry_run {
            self.record_directories(&data).await?;
        }
        warnings.extend(in_place_warnings(&done.results));
        let mut response = done.response(warnings, image_warnings);
        if options.is_project {
            let applied: Vec<&ObjectKey> = response.results.iter().map(|it| &it.key).collect();
            let left = self.record_project(&applied, dry_run).await?;
            let (left, unused_steps) = self.separate_steps(left, &applied);
            response.left = left;
            if !dry_run && !unused_steps.is_empty() {
                response.followers.retain(|it| !unused_steps.contains(&it.key));
                self.delete_all(unused_steps, None, actor).await?;
            }
            if let Some(message) = self.missing_replacement(new_images, &response.left).await? {
                response.left.clear();
                response.warnings.push(Warning { message });
            }
            response.warnings.extend(self.left_data_warnings(&response.left, &response)?);
        }
        Ok(response)
    }

    /// Applies definitions on behalf of `owner`. No other owner can change them afterwards.
    /// Existing objects keep their home node, because no user chose the node that handles this
    /// call.
    pub async fn apply_definitions(
        &self,
        definitions: Vec<Definition>,
        owner: Option<&Owner>,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        self.apply_owned(definitions, owner, HomePolicy::Kept, dry_run, actor).await
    }

    /// Applies a definition if the stored object has the given revision, or with 0 if there is none.
    /// Fails with [`Error::Contended`] otherwise.
    pub async fn apply_at_revision(
        &self,
        definition: Definition,
        revision: u64,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        self.apply_owned(vec![definition], None, HomePolicy::KeptAt(revision), false, actor).await
    }

    /// Like [`apply_at_revision`](Self::apply_at_revision), for an object that must own its ports.
    /// If they are new, it also fails unless [`smr_keyspace::ROUTE_CLAIM`] is still at `claim`.
    pub async fn apply_claiming_ports(
        &self,
        definition: Definition,
        revision: u64,
        claim: u64,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let home = HomePolicy::KeptAtClaiming(revision, claim);
        self.apply_owned(vec![definition], None, home, false, actor).await
    }

    /// Like [`apply_at_revision`](Self::apply_at_revision), for a secret or config of a stack. Its
    /// `services` keep their version until their next update, which the same deploy sends. Otherwise
    /// their previous image would first start with the new content.
    pub async fn apply_ahead_of(
        &self,
        definition: Definition,
        revision: u64,
        services: &[ObjectKey],
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        // An older node that handles the update would not pass the change on.
        let services = if self.older_node(Feature::Releases)?.is_some() { &[] } else { services };
        let home = HomePolicy::KeptAtDeferring(revision, services);
        self.apply_owned(vec![definition], None, home, false, actor).await
    }

    /// Like [`apply_definitions`](Self::apply_definitions), for definitions converted from a
    /// Compose file. New services get a virtual address, and may take the ports of the objects that are
    /// `pruned` afterwards.
    pub async fn apply_project(
        &self,
        definitions: Vec<Definition>,
        pruned: &[ObjectKey],
        owner: &Owner,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        self.apply_owned(definitions, Some(owner), HomePolicy::KeptForProject(pruned), false, actor)
            .await
    }

    /// Returns how many of the first warnings of an apply concern the definitions alone, not the cluster.
    pub fn count_remarks(definitions: &[Definition]) -> usize {
        Documents::check(definitions).map_or(0, |it| it.len())
    }

    async fn apply_owned(
        &self,
        definitions: Vec<Definition>,
        owner: Option<&Owner>,
        home: HomePolicy<'_>,
        dry_run: bool,
        actor: &Actor,
    ) -> Result<ApplyResponse, Error> {
        let warnings = Documents::check(&definitions)?;
        let (digests, image_warnings) =
            self.resolve_digests(&definitions, owner, ResolvePolicy::IfChanged).await?;
        let done = self.propose(definitions, owner, dry_run, home, actor, digests).await?;
        Ok(done.response(warnings, image_warnings))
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
        warnings.extend(self.fit_added_replicas(&mut definitions, &stored.definition).await?);
        let (digests, image_warnings) =
            self.resolve_digests(&definitions, None, ResolvePolicy::IfChanged).await?;
        let done =
            self.propose(definitions, None, dry_run, HomePolicy::Kept, actor, digests).await?;
        Ok(done.response(warnings, image_warnings))
    }
}

impl Proposed {
    fn response(self, mut warnings: Vec<Warning>, image_warnings: Vec<Warning>) -> ApplyResponse {
        let Self { revision, results, followers, warnings: owned, displaced } = self;
        warnings.extend(owned);
        warnings.extend(image_warnings);
        ApplyResponse { revision, results, followers, warnings, left: Vec::new(), displaced }
    }
}
