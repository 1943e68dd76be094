//! Renders the secrets that a container mounts as files.

use smr_model::{
    ContainerFile, Kind, ObjectKey, Reason, ReasonCode, SecretFile, Spec,
    spec::{ContainersSpec, ResourceMount, SecretChange, SecretMount},
};

use crate::variables::Scope;

const DEFAULT_MODE: u32 = 0o444;

/// Returns the secret files of a container. `at` is the field path of `spec` in the definition.
pub(super) fn files(
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
) -> Result<Vec<SecretFile>, Reason> {
    let render = |(i, mount): (usize, &SecretMount)| {
        let object = ObjectKey::new(Kind::Secret, &mount.group, &mount.name);
        let label = object.short();
        let Some(Spec::Secret(secret)) = scope.object(object).map(|it| &it.spec) else {
            let message = format!("{at}.secrets[{i}]: object `{label}` does not exist");
            return Err(Reason::new(ReasonCode::MissingObject, message));
        };
        let binary = secret.binary_data.get(&mount.key);
        let Some(content) = binary.or(secret.data.get(&mount.key)) else {
            let message = format!("{at}.secrets[{i}].key: `{label}` has no key `{}`", mount.key);
            return Err(Reason::new(ReasonCode::MissingKey, message));
        };
        let permissions = mount.permissions.clone().unwrap_or_default();
        let file = ContainerFile {
            path: mount.path(),
            content: content.clone(),
            uid: permissions.owner.unwrap_or(0),
            gid: permissions.group.unwrap_or(0),
            mode: permissions.permissions.unwrap_or(DEFAULT_MODE),
            base64: binary.is_some(),
            large: None,
        };
        let is_rewritten = mount.on_change == SecretChange::Rewrite;
        Ok(SecretFile { file, is_rewritten, signal: mount.signal.clone(), may_be_copied: false })
    };
    spec.secrets.iter().enumerate().map(render).collect()
}

/// Returns the paths of the `resources` that stand for the secrets of a Compose file.
///
/// The converter writes such a secret as a `resource` that is named after its only key, and whose
/// content is a lookup and nothing else. They are recognized by that form, because a mark in the
/// definition would make an unchanged file replace its containers after an upgrade.
pub(super) fn compose_secret_paths(spec: &ContainersSpec, scope: &Scope<'_>) -> Vec<String> {
    let is_secret = |mount: &&ResourceMount| {
        let object = ObjectKey::new(Kind::Resource, &mount.group, &mount.name);
        let Some(Spec::Resource(data)) = scope.object(object).map(|it| &it.spec) else {
            return false;
        };
        let letters = |name: &str| name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
        let secret = data.data.get(&mount.key).or(data.binary_data.get(&mount.key));
        let secret =
            secret.and_then(|it| it.strip_prefix("(( lookup \"secret/")?.strip_suffix("\" ))"));
        // A private file among `volumes` has the same form, with its owner, group and mode, and the
        // container may write to it.
        let may_be_volume = !mount.mount_point.starts_with("/run/secrets/")
            && mount
                .permissions
                .as_ref()
                .is_some_and(|it| it.owner.and(it.group).and(it.permissions).is_some());
        secret.is_some_and(|it| !it.contains('"'))
            && data.data.len() + data.binary_data.len() == 1
            && letters(&mount.name).starts_with(&letters(&mount.key))
            && !mount.raw
            && mount.host_path.is_empty()
            && !may_be_volume
    };
    spec.resources.iter().filter(is_secret).map(|it| it.mount_point.clone()).collect()
}
