//! The cluster's ACME settings: storage, validation and changes.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use smr_acme::{ExternalAccount, LETS_ENCRYPT, Server, staging_directory};
use smr_control::{Actor, Control, Error};
use smr_keyspace::RowKey;
use smr_state::Revision;
use smr_wire::{AcmeSettings, AcmeSettingsPatch, ApiError, Code};

use crate::encrypted::Encrypted;

const MAX_TEXT_BYTES: usize = 1024;
const MAX_CA_BYTES: usize = 64 << 10;

static ACME_SETTINGS: RowKey<StoredSettings> = smr_keyspace::ACME_SETTINGS.view();

/// The value under [`ACME_SETTINGS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredSettings {
    #[serde(flatten)]
    pub(crate) public: AcmeSettings,
    eab_key: Option<Encrypted>,
}

/// The settings in effect.
pub(crate) struct Settings {
    pub(crate) stored: StoredSettings,
    /// The configured or default directory; empty if there is neither.
    pub(crate) directory: String,
    pub(crate) revision: Revision,
}

impl Settings {
    pub(crate) fn read(control: &Control, default_directory: Option<&str>) -> Result<Self, Error> {
        let (stored, revision) = control.row_with_revision(&ACME_SETTINGS)?.unwrap_or_default();
        let configured = Some(stored.public.directory.as_str()).filter(|it| !it.is_empty());
        let directory = configured.or(default_directory).unwrap_or_default().to_owned();
        Ok(Self { stored, directory, revision })
    }

    pub(crate) fn staging(&self) -> Option<&'static str> {
        staging_directory(&self.directory)
    }

    pub(crate) fn server(&self, directory: &str) -> Result<Server, smr_acme::Error> {
        server(directory, &self.stored.public)
    }

    pub(crate) fn external_account(
        &self,
        control: &Control,
    ) -> Result<Option<ExternalAccount>, Error> {
        let Some(key) = &self.stored.eab_key else { return Ok(None) };
        let key = decode_eab_key(key.decrypt(control, &ACME_SETTINGS)?.expose());
        let key_id = self.stored.public.eab_key_id.clone();
        Ok(key.map(|key| ExternalAccount { key_id, key: key.into() }))
    }
}

/// Returns the cluster's ACME settings, without the external account binding (EAB) key.
pub async fn acme_settings(control: &Control) -> Result<AcmeSettings, Error> {
    control.barrier().await?;
    Ok(Settings::read(control, None)?.stored.public)
}

/// Changes the cluster's ACME settings. Hosts whose last attempt failed are retried at once.
pub async fn change_acme_settings(
    control: &Control,
    patch: &AcmeSettingsPatch,
    actor: &Actor,
) -> Result<AcmeSettings, ApiError> {
    control
        .update("the ACME settings", async |tx| {
            let current = tx.get(&ACME_SETTINGS)?.unwrap_or_default();
            let public = patched(&current.public, patch)?;
            let eab_key = match &patch.eab_key {
                Some(key) => Some(Encrypted::new(control, &ACME_SETTINGS, key.expose())?),
                None => current.eab_key.clone().filter(|_| !public.eab_key_id.is_empty()),
            };
            let stored = StoredSettings { public, eab_key };
            if stored != current {
                tx.put(&ACME_SETTINGS, &stored);
                tx.event(control.cluster_event("changed", "settings", "acme", "changed", actor));
            }
            Ok(stored.public)
        })
        .await
}

/// Applies and validates a patch.
fn patched(current: &AcmeSettings, patch: &AcmeSettingsPatch) -> Result<AcmeSettings, ApiError> {
    let invalid = |message: String| ApiError::new(Code::BadRequest, message);
    let word = |name: &str, new: &Option<String>, old: &String| {
        let value = new.as_ref().unwrap_or(old);
        if value.len() > MAX_TEXT_BYTES || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            let rule = format!("at most {MAX_TEXT_BYTES} ASCII characters without spaces");
            return Err(invalid(format!("the {name} must have {rule}")));
        }
        Ok(value.clone())
    };
    let settings = AcmeSettings {
        directory: word("directory", &patch.directory, &current.directory)?,
        email: word("email address", &patch.email, &current.email)?,
        profile: word("profile", &patch.profile, &current.profile)?,
        eab_key_id: word("EAB key ID", &patch.eab_key_id, &current.eab_key_id)?,
        ca: patch.ca.as_ref().unwrap_or(&current.ca).clone(),
    };
    let is_address = |(user, domain): (&str, &str)| !user.is_empty() && domain.contains('.');
    let email = &settings.email;
    if !email.is_empty()
        && (!email.split_once('@').is_some_and(is_address) || email.contains([',', ':']))
    {
        let error = invalid(format!("`{email}` is not an email address"));
        return Err(error.hint("use one address, such as `admin@example.com`"));
    }
    // The CA file is stored in plain text and returned by the API.
    if settings.ca.len() > MAX_CA_BYTES || settings.ca.contains("PRIVATE KEY") {
        let limit = MAX_CA_BYTES >> 10;
        return Err(invalid(format!(
            "the CA file must contain only certificates, at most {limit} KiB"
        )));
    }
    let directory = if settings.directory.is_empty() { LETS_ENCRYPT } else { &settings.directory };
    // This only parses; it sends no request.
    server(directory, &settings).map_err(|error| invalid(error.to_string()))?;
    let has_new_id = patch.eab_key_id.as_ref().is_some_and(|id| !id.is_empty());
    if has_new_id != patch.eab_key.is_some() {
        return Err(invalid("the EAB key ID and the EAB key must be set together".to_owned()));
    }
    if patch.eab_key.as_ref().is_some_and(|key| decode_eab_key(key.expose()).is_none()) {
        return Err(invalid("the EAB key is not base64url".to_owned()));
    }
    Ok(settings)
}

fn server(directory: &str, settings: &AcmeSettings) -> Result<Server, smr_acme::Error> {
    Server::new(directory, Some(settings.ca.as_str()).filter(|ca| !ca.is_empty()))
}

/// Decodes a key in base64url. Some CAs show it with padding or in standard base64.
fn decode_eab_key(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok().filter(|key| (1..=MAX_TEXT_BYTES).contains(&key.len()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn apply(patch: Value) -> Result<AcmeSettings, String> {
        let current = AcmeSettings { email: "a@example.com".to_owned(), ..AcmeSettings::default() };
        patched(&current, &serde_json::from_value(patch).unwrap()).map_err(|error| error.message)
    }

    #[test]
    fn absent_fields_are_kept_and_empty_ones_are_reset() {
        let bound = apply(json!({"eabKeyId": "k", "eabKey": "+/8=\n"})).unwrap();
        assert_eq!((bound.email.as_str(), bound.eab_key_id.as_str()), ("a@example.com", "k"));
        assert_eq!(apply(json!({"email": ""})).unwrap(), AcmeSettings::default());
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (patch, expected) in [
            (json!({"email": "admin"}), "not an email address"),
            (json!({"directory": "http://127.0.0.1/dir"}), "`https://` URL"),
            (json!({"profile": "a b"}), "without spaces"),
            (json!({"ca": "text"}), "does not contain a certificate"),
            (json!({"ca": "-----BEGIN PRIVATE KEY-----"}), "only certificates"),
            (json!({"eabKeyId": "k"}), "set together"),
            (json!({"eabKey": "YWFh"}), "set together"),
            (json!({"eabKeyId": "k", "eabKey": "!"}), "not base64url"),
        ] {
            let message = apply(patch).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
