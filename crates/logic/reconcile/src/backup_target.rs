//! Renders the `backuptarget` of an object.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{Definition, Mask, ObjectKey, ReasonCode, Spec, spec::BackupTargetSpec};

use crate::variables::Scope;

/// The most objects that a target may look up.
const MAX_OBJECTS: usize = 32;

/// A target with its lookups resolved.
pub struct BackupTarget {
    /// Its values.
    pub spec: BackupTargetSpec,
    /// Hides its credentials in restic's messages.
    pub mask: Mask,
}

/// Returns the target or why it cannot be used, and the keys of all objects that it is made from.
pub fn backup_target(
    key: &ObjectKey,
    load: &dyn Fn(&ObjectKey) -> Option<Definition>,
) -> (Result<BackupTarget, String>, BTreeSet<ObjectKey>) {
    let mut objects = BTreeMap::new();
    loop {
        let scope = Scope::new(&objects, Timestamp::UNIX_EPOCH, BTreeMap::new());
        let (target, used) = (render(key, &scope), scope.into_used());
        let missing = used.iter().filter(|it| !objects.contains_key(*it));
        let found: Vec<_> = missing.filter_map(|it| Some((it.clone(), load(it)?))).collect();
        if found.is_empty() || objects.len() > MAX_OBJECTS {
            return (target, used);
        }
        objects.extend(found);
    }
}

fn render(key: &ObjectKey, scope: &Scope<'_>) -> Result<BackupTarget, String> {
    let name = key.short();
    let Some(Spec::Backuptarget(spec)) = scope.object(key.clone()).map(|it| &it.spec) else {
        return Err(format!("`{name}` does not exist"));
    };
    let mut spec = spec.clone();
    let fields = [
        ("url", &mut spec.url),
        ("password", &mut spec.password),
        ("caCertificate", &mut spec.ca_certificate),
        ("sshKey", &mut spec.ssh_key),
        ("knownHosts", &mut spec.known_hosts),
        ("image", &mut spec.image),
    ];
    for (field, text) in fields.into_iter().chain(spec.envs.iter_mut().map(|it| ("envs", it))) {
        // The message of a syntax error quotes the text, which may be a password.
        *text = scope.text(field, text).map_err(|reason| match reason.code {
            ReasonCode::MissingObject => format!("`{name}`: {}", reason.message),
            _ => {
                format!("`{name}`: the template in `{field}` is invalid, or its key does not exist")
            }
        })?;
    }
    if let Some((field, message, hint)) = spec.mistakes().next() {
        return Err(format!("`{name}`: `{field}` {message}; {hint}"));
    }
    let mut mask = scope.mask.take();
    mask.add_secret("password", &spec.password);
    for variable in &spec.envs {
        mask.add_variable("envs", variable);
    }
    let login = spec.url.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    if let Some((_, password)) = login.and_then(|(login, _)| login.split_once(':')) {
        mask.add_secret("url", password);
    }
    Ok(BackupTarget { spec, mask })
}
