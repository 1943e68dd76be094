//! Directories whose files come from `resource` objects.

use std::collections::BTreeSet;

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

/// Renders the seeds, which are the initial contents of volumes. `files` are the rendered
/// `resources`, of which this takes those that belong to a seed.
pub(super) fn seeds(
    key: &ReplicaKey,
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
    files: &mut Vec<ContainerFile>,
) -> Result<Vec<FileDirectory>, Reason> {
    let mut seeds = Vec::new();
    for (i, volume) in spec.volumes.iter().enumerate() {
        if !volume.seed.is_empty() {
            let field = format!("{at}.volumes[{i}].seed");
            seeds.push(directory(key, &field, volume, &volume.seed, scope)?);
        } else if !volume.default_owner.is_empty() {
            let (target, default_owner) = (volume.mount_point.clone(), volume.default_owner_ids());
            seeds.push(FileDirectory { target, default_owner, ..FileDirectory::default() });
        }
    }

    for mount in spec.resources.iter().filter(|mount| mount.in_seed) {
        let inner_path = |seed: &FileDirectory| {
            let rest = mount.mount_point.strip_prefix(seed.target.trim_end_matches('/'))?;
            let rest = rest.strip_prefix('/')?;
            rest.split('/').all(is_name).then(|| rest.to_owned())
        };
        let around = seeds.iter_mut().filter_map(|seed| Some((inner_path(seed)?, seed)));
        let Some((path, seed)) = around.min_by_key(|(path, _)| path.len()) else { continue };
        let Some(position) = files.iter().position(|it| it.path == mount.mount_point) else {
            continue;
        };

        // The owner of a file on another machine means nothing to the service.
        let (uid, gid) = seed.owner.unwrap_or_default();
        seed.files.push(ContainerFile { path, uid, gid, ..files.remove(position) });
    }
    Ok(seeds)
}

fn is_name(part: &str) -> bool {
    !matches!(part, "" | "." | "..") && !part.contains('\0')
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
    let executable: BTreeSet<&String> = volume.executable.iter().collect();
    let texts = data.data.iter().map(|(path, text)| (path, text, false));
    let binaries = data.binary_data.iter().map(|(path, text)| (path, text, true));
    let no_text = String::new();
    let large = data.large_data.keys().map(|path| (path, &no_text, false));
    let file = |(path, text, base64): (&String, &String, bool)| {
        if !path.split('/').all(is_name) {
            let message = format!("{field}: `{path}` in `{label}` is not a valid file path");
            return Err(Reason::new(ReasonCode::InvalidDefinition, message));
        }
        if base64 && text.contains("((") {
            let message = format!(
                "{field}: `{path}` in `{label}` is a template; templates are rendered only in `resources`"
            );
            return Err(Reason::new(ReasonCode::InvalidDefinition, message));
        }
        let is_plain = !executable.is_empty() && !executable.contains(path);
        let mode = info.permissions.unwrap_or(DEFAULT_FILE_MODE);
        Ok(ContainerFile {
            // A mounted file has no path within its mount.
            path: if volume.seed_key.is_empty() { path.clone() } else { String::new() },
            content: text.clone(),
            uid: info.owner.unwrap_or(0),
            gid: info.group.unwrap_or(0),
            mode: if is_plain { mode & !0o111 } else { mode },
            base64,
            large: data.large_data.get(path).cloned(),
        })
    };
    let all = texts.chain(binaries).chain(large);
    let selected = all.filter(|it| volume.seed_key.is_empty() || *it.0 == volume.seed_key);
    let files = selected.map(file).collect::<Result<_, _>>()?;
    let owner = info.owner.map(|user| (user, info.group.unwrap_or(0)));
    Ok(FileDirectory {
        target: volume.mount_point.clone(),
        files,
        is_synced: volume.sync_seed,
        owner,
        default_owner: volume.default_owner_ids(),
    })
}
