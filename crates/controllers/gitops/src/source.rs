//! Resolution of the repository and credentials that a `gitops` object refers to.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use smr_control::Control;
use smr_git::{Credentials, Limits, RepoUrl, Source};
use smr_model::{
    Kind, ObjectKey, ReasonCode, Spec,
    spec::{CredentialRef, GitopsSpec},
};

use crate::failure::Failure;

/// Builds the connection settings of an object. `known_host_key` is the host key recorded on first use.
pub(crate) async fn source(
    control: &Control,
    spec: &GitopsSpec,
    limits: Limits,
    known_host_key: &str,
) -> Result<Source, Failure> {
    let address = RepoUrl::parse(&spec.repo_url)
        .map_err(|error| Failure::git(ReasonCode::Address, error.to_string()))?;
    let mut credentials = Credentials::None;
    if let Some(reference) = &spec.http_auth_ref
        && let Spec::Httpauth(auth) = look_up(control, Kind::Httpauth, reference).await?
    {
        let (user, password) = (auth.username, auth.password.into());
        credentials = Credentials::Password { user, password };
    } else if let Some(reference) = &spec.cert_key_ref
        && let Spec::Certkey(key) = look_up(control, Kind::Certkey, reference).await?
    {
        let passphrase = key.private_key_password;
        credentials = Credentials::Key {
            private_key: decode_key(&key.private_key).into(),
            passphrase: (!passphrase.is_empty()).then(|| passphrase.into()),
        };
    }
    let host_key = [spec.host_key.as_str(), known_host_key].into_iter().find(|key| !key.is_empty());
    Ok(Source { address, credentials, host_key: host_key.map(str::to_owned), limits })
}

/// Returns the age key for the repository's files, or an empty string if there is none.
pub(crate) async fn age_key(control: &Control, spec: &GitopsSpec) -> Result<String, Failure> {
    let Some(reference) = &spec.age_key_ref else { return Ok(String::new()) };
    match look_up(control, Kind::Certkey, reference).await? {
        Spec::Certkey(key) => Ok(decode_key(&key.private_key)),
        _ => Ok(String::new()),
    }
}

pub(crate) async fn look_up(
    control: &Control,
    kind: Kind,
    reference: &CredentialRef,
) -> Result<Spec, Failure> {
    let mut key = ObjectKey::new(kind, &reference.group, &reference.name);
    if !reference.prefix.is_empty() {
        key.prefix.clone_from(&reference.prefix);
    }
    match control.object(&key).await? {
        Some(object) => Ok(object.definition.spec),
        None => Err(Failure::git(
            ReasonCode::NoCredentials,
            format!("gitops reference {kind} not found: `{key}` does not exist"),
        )),
    }
}

/// Decodes a key. Keys are base64-encoded by convention, but users also paste them unencoded.
fn decode_key(text: &str) -> String {
    let joined: String = text.split_whitespace().collect();
    let decoded = STANDARD.decode(joined).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded
        .filter(|it| it.contains("-----BEGIN") || it.contains("AGE-SECRET-KEY"))
        .unwrap_or_else(|| text.to_owned())
}

/// Returns whether an object refers to a pack rather than a Git repository.
pub(crate) fn is_pack(spec: &GitopsSpec) -> bool {
    spec.repo_url.starts_with("oci://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_with_and_without_base64() {
        let key = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n-----END OPENSSH PRIVATE KEY-----\n";
        assert_eq!(decode_key(key), key);
        let mut encoded = STANDARD.encode(key);
        encoded.insert(20, '\n');
        assert_eq!(decode_key(&encoded), key);
        assert_eq!(decode_key("AGE-SECRET-KEY-1ABC"), "AGE-SECRET-KEY-1ABC");
    }
}
