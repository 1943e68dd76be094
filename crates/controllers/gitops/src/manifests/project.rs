//! A Compose project in a manifests directory.
//!
//! It is converted as for GitOps, so `./data` becomes a volume: the directory may be read-only, in
//! the node's container, or another one after each change.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use smr_control::{ApplyRequest, ComposeInput, Control, OrphanPolicy, read_definitions};
use smr_model::{Kind, ObjectKey, ReasonCode};
use smr_pack::{ComposeOptions, LoadedSources};

use super::Manifests;
use crate::{
    definitions::SourcedDefinition,
    failure::{Failure, describe},
    inventory::Inventory,
    variables::Variables,
};

impl Manifests {
    /// Applies a project like `smrctl apply --remove-orphans`, if it differs from the cluster.
    pub(super) async fn apply_project(
        &mut self,
        dir: &Path,
        inventory: &Inventory,
        earlier: &mut BTreeMap<ObjectKey, SourcedDefinition>,
    ) -> Result<(), Failure> {
        let (loaded, variables) = load(dir, self.control.clone()).await?;
        let LoadedSources { sources, warnings, inactive, .. } = loaded;
        let used = variables.used.clone();
        self.log.variables = variables;
        for warning in warnings {
            self.log.warning(dir, &warning);
        }
        let Some(first) = sources.first() else { return Ok(()) };
        let mut definitions = Vec::new();
        for source in &sources {
            definitions.extend(read_definitions(&source.text, &source.file)?.0);
        }
        let directories: Vec<_> = sources.iter().flat_map(|it| it.directories.clone()).collect();
        let mut fitted = definitions.clone();
        self.control.projects().fit_to_data(&mut fitted, &directories, &|_| true, false).await?;
        let changed = self.changes(&first.file, fitted, inventory, earlier).await?;

        let mut is_recorded = true;
        for used in &used {
            is_recorded &= self.control.projects().has_applied_variables(used)?;
        }

        let compose = ComposeInput {
            is_whole_project: true,
            projects: vec![first.project.clone()],
            directories,
            variables: used,
            ..ComposeInput::default()
        };
        let mut request = ApplyRequest { compose, ..ApplyRequest::parsed(definitions, Vec::new()) };

        // An earlier file may define what this project has dropped. The dry run only finds the orphans,
        // so it must not be refused for a route that one of them has.
        let dry_run =
            ApplyRequest { dry_run: true, orphans: OrphanPolicy::Remove, ..request.clone() };
        let left = self.control.objects().apply_request(dry_run, &self.actor).await?.left;
        let pending = self.control.projects().pending_orphans()?;
        let is_orphan = |key: &ObjectKey| {
            key.kind == Kind::Containers
                && !inactive.contains(&key.name)
                && !earlier.contains_key(key)
                && !pending.contains(key)
        };
        let orphans: Vec<_> = left.into_iter().filter(is_orphan).collect();

        let new_images = self.control.images().images_of_new(&request.definitions);
        crate::project_data::check_replacements(&self.control, new_images, &orphans).await?;
        if changed.is_empty() && orphans.is_empty() && is_recorded {
            return Ok(());
        }

        // A release that was rolled back must not be applied again just to remove an orphan.
        if changed.is_empty() {
            request.unchanged = request.definitions.drain(..).map(Arc::new).collect();
        }
        request.orphans = OrphanPolicy::RemoveThese(orphans);
        self.store(dir, request).await
    }
}

async fn load(dir: &Path, control: Control) -> Result<(LoadedSources, Variables), Failure> {
    let refuse = |message: String| Failure::definitions(ReasonCode::Pack, message, Vec::new());
    let dir = dir.to_owned();
    let options = ComposeOptions { reads_definitions: true, ..ComposeOptions::default() };
    let read = tokio::task::spawn_blocking(move || {
        let mut variables = Variables::default();
        let loaded = variables.read(Some(&control), options, |options| {
            smr_pack::read_encrypted_dir(&dir, &[], jiff::Timestamp::now(), options, &Ok)
                .map_err(|it| refuse(describe(&it)))
        });
        (loaded, variables)
    });
    let (loaded, variables) = read.await.map_err(|it| Failure::internal(&it.to_string()))?;
    let loaded = loaded.map_err(|failure| variables.redact_failure(failure))?;
    if let Some(image) = loaded.sources.iter().find_map(|it| it.large_images.first()) {
        return Err(refuse(format!(
            "a manifests directory cannot send large files, such as {}; mount them by an absolute path, or \
             use `smrctl apply`",
            image.describe()
        )));
    }
    if loaded.is_name_derived {
        let message = "add `name:` to the Compose file, or the project would start with empty volumes when its \
                       directory is renamed";
        return Err(refuse(message.to_owned()));
    }
    Ok((loaded, variables))
}
