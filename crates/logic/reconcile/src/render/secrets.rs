//! Renders the secrets that a container mounts as files.

use smr_model::{
    ContainerFile, Kind, ObjectKey, Reason, SecretFile, Spec,
    spec::{ContainersSpec, SecretChange, SecretMount},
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
            return Err(Reason::new("MissingObject", message));
        };
        let binary = secret.binary_data.get(&mount.key);
        let Some(content) = binary.or(secret.data.get(&mount.key)) else {
            let message = format!("{at}.secrets[{i}].key: `{label}` has no key `{}`", mount.key);
            return Err(Reason::new("MissingKey", message));
        };
        let permissions = mount.permissions.clone().unwrap_or_default();
        let file = ContainerFile {
            path: mount.path(),
            content: content.clone(),
            uid: permissions.owner.unwrap_or(0),
            gid: permissions.group.unwrap_or(0),
            mode: permissions.permissions.unwrap_or(DEFAULT_MODE),
            base64: binary.is_some(),
        };
        let is_rewritten = mount.on_change == SecretChange::Rewrite;
        Ok(SecretFile { file, is_rewritten, signal: mount.signal.clone() })
    };
    spec.secrets.iter().enumerate().map(render).collect()
}
