//! Directories whose files come from `resource` objects.

use smr_model::{
    ContainerFile, FileDirectory, Kind, ObjectKey, Reason, ReasonCode, ReplicaKey, Spec,
    spec::{ContainersSpec, Volume, VolumeType},
};

use super::DEFAULT_FILE_MODE;
use crate::variables::Scope;

/// Renders the directories of `files` volumes, which contain only the resource's files.
pub(super) fn file_directories(
    key: &ReplicaKey,
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
) -> Result<Vec<FileDirectory>, Reason> {
    let all = spec.volumes.iter().enumerate();
    all.filter(|(_, volume)| volume.kind == VolumeType::Files)
        .map(|(i, volume)| {
            directory(key, &format!("{at}.volumes[{i}].name"), volume, &volume.name, scope)
        })
        .collect()
}

/// Renders the seeds, which are the initial contents of volumes.
pub(super) fn seeds(
    key: &ReplicaKey,
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
) -> Result<Vec<FileDirectory>, Reason> {
    let all = spec.volumes.iter().enumerate();
    all.filter(|(_, volume)| !volume.seed.is_empty())
        .map(|(i, volume)| {
            directory(key, &format!("{at}.volumes[{i}].seed"), volume, &volume.seed, scope)
        })
        .collect()
}

fn directory(
    key: &ReplicaKey,
    field: &str,
    volume: &Volume,
    resource: &str,
    scope: &Scope<'_>,
) -> Result<FileDirectory, Reason> {
    let object = ObjectKey::new(Kind::Resource, &key.group, resource);
    let label = object.short();
    let Some(Spec::Resource(data)) = scope.object(object).map(|definition| &definition.spec) else {
        let message = format!("{field}: object `{label}` does not exist");
        return Err(Reason::new(ReasonCode::MissingObject, message));
    };
    let info = volume.file_info.clone().unwrap_or_default();
    let texts = data.data.iter().map(|(path, text)| (path, text, false));
    let binaries = data.binary_data.iter().map(|(path, text)| (path, text, true));
    let file = |(path, text, base64): (&String, &String, bool)| {
        let is_invalid = |part: &str| matches!(part, "" | "." | "..") || part.contains('\0');
        if path.split('/').any(is_invalid) {
            let message = format!("{field}: `{path}` in `{label}` is not a valid file path");
            return Err(Reason::new(ReasonCode::InvalidDefinition, message));
        }
        if base64 && text.contains("((") {
            let message = format!(
                "{field}: `{path}` in `{label}` is a template; templates are rendered only in `resources`"
            );
            return Err(Reason::new(ReasonCode::InvalidDefinition, message));
        }
        Ok(ContainerFile {
            path: path.clone(),
            content: text.clone(),
            uid: info.owner.unwrap_or(0),
            gid: info.group.unwrap_or(0),
            mode: info.permissions.unwrap_or(DEFAULT_FILE_MODE),
            base64,
        })
    };
    let files = texts.chain(binaries).map(file).collect::<Result<_, _>>()?;
    let owner = info.owner.map(|user| (user, info.group.unwrap_or(0)));
    Ok(FileDirectory {
        target: volume.mount_point.clone(),
        files,
        is_synced: volume.sync_seed,
        owner,
    })
}
