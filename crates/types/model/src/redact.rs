//! Identifies the confidential values of a definition and masks them for display.

use serde_json::Value;

use crate::{
    annotations::DOCKER_REQUEST,
    definition::{Definition, Spec},
    kind::Kind,
    url_login::has_slash_in_password,
};

/// Placeholder shown instead of a confidential value.
pub const MASK: &str = "******";

/// What `convert` prints instead of a secret. An apply refuses it. [`MASK`] would keep the stored value,
/// although the secret's file may have changed.
pub const OMITTED_SECRET: &str = "****** (convert --reveal prints it)";

/// Registry credentials: confidential values in an otherwise non-confidential kind.
const REGISTRY_AUTH_PATHS: [&str; 2] = ["/spec/registryAuth", "/initContainer/registryAuth"];

/// The repository URL, which may contain credentials.
const REPO_URL_PATH: &str = "/spec/repoURL";

/// Returns JSON pointers to the confidential values of a kind.
pub fn confidential(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Containers => &REGISTRY_AUTH_PATHS,
        kind if kind.is_confidential() => &["/spec"],
        _ => &[],
    }
}

/// Returns JSON pointers to the mappings that often contain passwords although their kind is not
/// confidential: mounted files, template variables, and the options of a network file system. Like the
/// variables of containers, they are encrypted at rest and masked for viewers.
pub fn content_fields(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Configuration | Kind::Resource => &["/spec/data", "/spec/binaryData"],
        Kind::Volume => &["/spec/driver_opts"],
        _ => &[],
    }
}

/// Masks the credentials in a URL; returns `None` if it has none. For HTTP the user name is masked
/// too, because many servers accept a token there.
pub fn hide_login(address: &str) -> Option<String> {
    let (scheme, rest) = address.split_once("://")?;
    let login_end = rest.rfind('@').filter(|_| has_slash_in_password(address)).unwrap_or(0);
    let path_start = rest[login_end..].find('/').map_or(rest.len(), |slash| login_end + slash);
    let (authority, path) = rest.split_at(path_start);
    let (login, host) = authority.rsplit_once('@')?;
    let masked = match login.split_once(':') {
        _ if scheme.to_ascii_lowercase().starts_with("http") => MASK.to_owned(),
        Some((user, _)) => format!("{user}:{MASK}"),
        None => return None,
    };
    Some(format!("{scheme}://{masked}@{host}{path}"))
}

/// Replaces every confidential value in a definition with [`MASK`]. Keys are kept, and so are
/// templates, which only refer to a secret.
pub fn redact(definition: &mut Value, kind: Kind) {
    if kind == Kind::Gitops
        && let Some(Value::String(address)) = definition.pointer_mut(REPO_URL_PATH)
        && let Some(hidden) = hide_login(address)
    {
        *address = hidden;
    }
    for pointer in confidential(kind) {
        match definition.pointer_mut(pointer) {
            Some(Value::String(text)) if text.contains("((") => {}
            Some(value) => mask(value),
            None => {}
        }
    }
}

pub(crate) fn mask(value: &mut Value) {
    match value {
        Value::Object(map) => map.values_mut().for_each(mask),
        Value::Array(items) => items.iter_mut().for_each(mask),
        leaf => *leaf = Value::from(MASK),
    }
}

impl crate::spec::DataSpec {
    /// Returns whether the content is compressed before it is encrypted, which older versions cannot read.
    ///
    /// Encrypted text is a third longer, and a change stores two versions in one transaction. Large files
    /// would no longer fit into that.
    pub fn is_stored_compressed(&self) -> bool {
        const MAX_UNCOMPRESSED_BYTES: usize = 512 << 10;

        let entries = self.data.iter().chain(&self.binary_data);
        entries.map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_UNCOMPRESSED_BYTES
    }
}

impl Definition {
    /// Returns whether a definition of a non-confidential kind still contains a mask, for example
    /// after a user edited redacted output. Such a definition must not be stored.
    pub fn is_masked(&self) -> bool {
        match &self.spec {
            Spec::Containers(spec, init) => {
                let specs = std::iter::once(spec).chain(init);
                specs.into_iter().any(|it| it.registry_auth == MASK || it.has_masked_variables())
                    || self.meta.annotations.get(DOCKER_REQUEST).is_some_and(|it| it == MASK)
            }
            Spec::Configuration(spec) | Spec::Resource(spec) => {
                spec.data.values().chain(spec.binary_data.values()).any(|value| value == MASK)
            }
            Spec::Volume(spec) => spec.driver_opts.values().any(|value| value == MASK),
            Spec::Gitops(spec) => spec.repo_url.contains(&format!("{MASK}@")),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_shown_without_credentials() {
        for (address, shown) in [
            ("https://t0ken@host/app.git", Some("https://******@host/app.git")),
            ("HTTP://me:p%40ss@host:8080/a@b", Some("HTTP://******@host:8080/a@b")),
            ("ssh://git:pass@host/app", Some("ssh://git:******@host/app")),
            ("ssh://git@host/app", None),
            ("https://me:q3/Zx+k@host/app", Some("https://******@host/app")),
            ("https://host:8080/a@b", None),
            ("git@host:app", None),
            ("https://host/a@b", None),
            ("file:///srv/a@b", None),
        ] {
            assert_eq!(hide_login(address).as_deref(), shown, "{address}");
        }
    }
}
