//! Keeps a commit from separating a Compose project from its data. Nobody watches a sync, so what
//! would only be a warning in a terminal is refused here.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use smr_control::Control;
use smr_git::Tree;
use smr_model::{
    Definition, DirectoryMount, Kind, ObjectKey, Owner, ReasonCode, Spec, spec::VolumeType,
};
use smr_pack::SourceText;
use smr_wire::Warning;

use crate::{
    definitions::{LoadedDefinitions, SourcedDefinition},
    failure::Failure,
};

/// A mounted directory that lacks the files of a submodule, or of a symlink to a directory.
#[derive(Debug)]
pub(crate) struct SubmoduleMount {
    mount: DirectoryMount,
    submodule: String,
    /// Whether the directory has other files too.
    is_partial: bool,
}

/// Returns the mounts of a service that overlap with a submodule.
pub(crate) fn submodule_mounts(tree: &Tree, service: &SourceText) -> Vec<SubmoduleMount> {
    let project = Path::new(&service.file).parent().unwrap_or(Path::new(""));
    let overlap = |mount: &DirectoryMount| {
        let mounted = smr_pack::resolve_path(project, &mount.path);
        let mut all = tree.unread.iter().map(|it| Path::new(&tree.directory).join(it));
        let found = all.find(|it| mounted.starts_with(it) || it.starts_with(&mounted))?;
        let (submodule, is_partial) = (found.display().to_string(), !mounted.starts_with(&found));
        Some(SubmoduleMount { mount: mount.clone(), submodule, is_partial })
    };
    service.directories.iter().filter_map(overlap).collect()
}

impl LoadedDefinitions {
    /// Fits a Compose project to the data that it has in the cluster.
    pub(crate) async fn fit_to_data(
        mut self,
        control: &Control,
        me: &Owner,
    ) -> Result<Self, Failure> {
        let Some(first) = self.wanted.first().filter(|it| it.is_from_compose).cloned() else {
            return Ok(self);
        };
        if self.is_name_derived {
            check_name(control, me, &first).await?;
        }
        for it in &self.submodules {
            self.warnings.push(it.check(control).await?);
        }
        // Resources can be large, and only seeds may change.
        let seeds = self.wanted.iter().flat_map(|it| mounts(&it.definition));
        let seeds: BTreeSet<String> = seeds.map(|it| it.seed.clone()).collect();
        let is_affected = |it: &mut SourcedDefinition| {
            matches!(it.definition.kind(), Kind::Containers | Kind::Volume)
                || seeds.contains(&it.definition.meta.name)
        };
        let affected = self.wanted.extract_if(.., is_affected);
        let mut definitions = affected.map(|it| Arc::unwrap_or_clone(it.definition)).collect();
        self.data = control
            .projects()
            .fit_to_data(&mut definitions, &self.directories, &|_| true, false)
            .await?;
        self.warnings.append(&mut self.data.warnings);
        // All definitions of a project count as coming from its first file.
        let sourced = |it| SourcedDefinition { definition: Arc::new(it), ..first.clone() };
        self.wanted.extend(definitions.into_iter().map(sourced));
        Ok(self)
    }
}

impl SubmoduleMount {
    /// Refuses a mount that would be empty, unless the service runs without those files already.
    async fn check(&self, control: &Control) -> Result<Warning, Failure> {
        let Self { mount, submodule, is_partial } = self;
        let message = format!(
            "{}: `{}` lacks the files of `{submodule}`, because Git submodules and symlinks to directories are not \
             followed; commit the files there, or put them in the image",
            mount.position, mount.written
        );
        let key = ObjectKey::new(Kind::Containers, &mount.group, &mount.service);
        let stored = control.object(&key).await?;
        let is_empty_already = stored.iter().flat_map(|it| mounts(&it.definition)).any(|it| {
            it.mount_point == mount.mount_point
                && it.kind != VolumeType::Files
                && it.seed.is_empty()
        });
        if *is_partial || is_empty_already {
            return Ok(Warning { message });
        }
        Err(Failure::definitions(ReasonCode::Submodule, message.clone(), vec![message]))
    }
}

/// A project without `name:` is named after its directory. Under another name it gets new volumes,
/// and the sync would prune the services that have the data.
async fn check_name(control: &Control, me: &Owner, new: &SourcedDefinition) -> Result<(), Failure> {
    let owned = crate::stored::owned_by(control, me).await?;
    let services = owned.iter().map(|it| &it.definition).filter(|it| it.kind() == Kind::Containers);
    let services: Vec<_> = services.collect();
    if services.iter().any(|it| it.meta.group == new.definition.meta.group) {
        return Ok(());
    }
    let locations = control.data().replica_volumes()?;
    let has_data = |service: &&Definition| {
        mounts(service).iter().any(|it| it.kind == VolumeType::Volume)
            || locations.keys().any(|it| it.object() == service.key())
    };
    let Some(service) = services.into_iter().find(has_data) else { return Ok(()) };
    let group = &service.meta.group;
    let old = control.projects().project_in(group).await?.unwrap_or_else(|| group.clone());
    let SourcedDefinition { file, project, .. } = new;
    let message = format!(
        "{file}: the project `{old}` would be renamed to `{project}` after its directory, and start with empty volumes; \
         add `name: {old}` to keep its data, or `name: {project}` to start without it"
    );
    Err(Failure::definitions(ReasonCode::ProjectRenamed, message.clone(), vec![message]))
}

/// Refuses to remove services for new ones that cannot start.
pub(crate) async fn check_replacements(
    control: &Control,
    new_images: BTreeSet<String>,
    removed: &[ObjectKey],
) -> Result<(), Failure> {
    let problem = control.images().missing_replacement(new_images, removed).await?;
    problem.map_or(Ok(()), |it| Err(Failure::definitions(ReasonCode::ImageMissing, it, Vec::new())))
}

fn mounts(definition: &Definition) -> &[smr_model::spec::Volume] {
    match &definition.spec {
        Spec::Containers(spec, _) => &spec.volumes,
        _ => &[],
    }
}
