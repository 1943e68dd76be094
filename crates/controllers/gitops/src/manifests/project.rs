//! A Compose project in a manifests directory.
//!
//! It is converted as for GitOps, so `./data` becomes a volume: the directory may be read-only, in
//! the node's container, or another one after each change.

use std::{collections::BTreeMap, path::Path};

use smr_control::{ApplyOptions, read_definitions};
use smr_model::{Kind, ObjectKey, ReasonCode};
use smr_pack::{ComposeOptions, LoadedSources};

use super::Manifests;
use crate::{
    definitions::SourcedDefinition,
    failure::{Failure, describe},
    inventory::Inventory,
};

impl Manifests {
    /// Applies a project like `smrctl apply --remove-orphans`, if it differs from the cluster.
    pub(super) async fn apply_project(
        &mut self,
        dir: &Path,
        inventory: &Inventory,
        earlier: &mut BTreeMap<ObjectKey, SourcedDefinition>,
    ) -> Result<(), Failure> {
        let LoadedSources { sources, warnings, inactive, .. } = load(dir).await?;
        for warning in warnings {
            self.log.warning(dir, &warning);
        }
        let Some(first) = sources.first() else { return Ok(()) };
        let mut definitions = Vec::new();
        for source in &sources {
            definitions.extend(read_definitions(&source.text, &source.file)?.0);
        }
        let directories: &Vec<_> = &sources.iter().flat_map(|it| it.directories.clone()).collect();
        let mut fitted = definitions.clone();
        self.control.fit_to_data(&mut fitted, directories, &|_| true, false).await?;
        let changed = self.changes(&first.file, fitted, inventory, earlier).await?;

        let options = ApplyOptions {
            is_project: true,
            projects: &first.project,
            directories,
            ..ApplyOptions::default()
        };
        let dry_run =
            self.control.apply_parsed(definitions.clone(), Vec::new(), options, true, &self.actor);
        let is_orphan = |key: &ObjectKey| {
            key.kind == Kind::Containers
                && !inactive.contains(&key.name)
                && !earlier.contains_key(key)
        };
        let orphans: Vec<_> = dry_run.await?.left.into_iter().filter(is_orphan).collect();
        crate::project_data::check_replacements(
            &self.control,
            self.control.images_of_new(&definitions),
            &orphans,
        )
        .await?;
        // They go first, because a renamed service would be a second writer of its volume.
        for key in orphans {
            self.control.delete(&key, None, &self.actor).await?;
            tracing::info!(%key, "removed because it is no longer in the project");
        }
        if !changed.is_empty() {
            self.store(dir, definitions, options).await?;
        }
        Ok(())
    }
}

async fn load(dir: &Path) -> Result<LoadedSources, Failure> {
    let refuse = |message: String| Failure::definitions(ReasonCode::Pack, message, Vec::new());
    let dir = dir.to_owned();
    let options = ComposeOptions { reads_definitions: true, ..ComposeOptions::default() };
    let read = tokio::task::spawn_blocking(move || {
        smr_pack::read_encrypted_dir(&dir, &[], jiff::Timestamp::now(), &options, &Ok)
    });
    let loaded = read
        .await
        .map_err(|it| Failure::internal(&it.to_string()))?
        .map_err(|it| refuse(describe(&it)))?;
    if loaded.is_name_derived {
        let message = "add `name:` to the Compose file, or the project would start with empty volumes when its \
                       directory is renamed";
        return Err(refuse(message.to_owned()));
    }
    Ok(loaded)
}
