//! Replaces the caller's certificate after a node removal.
//!
//! The administrator who removes a node may be using a certificate that was created on that
//! machine. The cluster does not revoke it, to avoid locking them out. This module obtains a new
//! certificate and then revokes the old one.

use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::{Client, Options};
use smr_pki::{Context, SecretString};
use smr_wire::{CertificateInfo, RevokeRequest, UserCreate};

/// Gives the current context a new certificate and revokes `old`. On failure, keeps `old` and
/// prints the commands to do this manually.
pub async fn replace(settings: &Settings, client: &Client, old: &CertificateInfo) {
    let note = |text: String| settings.printer.note(text);
    match renew(settings, client, old).await {
        Ok(name) => {
            note(format!(
                "note: also revoked {}; the context `{name}` has a new certificate",
                old.serial
            ));
        }
        Err(error) => note(format!(
            "warning: your own certificate {0} was created on that machine, and anyone with a copy of it still has \
             the role {1} ({error}). Create a new one with `smr user create NAME --role {1} --save` on a node, and \
             revoke this one with `smrctl cert revoke {0}`",
            old.serial, old.role
        )),
    }
}

async fn renew(
    settings: &Settings,
    client: &Client,
    old: &CertificateInfo,
) -> Result<String, Error> {
    let previous = settings.context()?;
    let request = UserCreate { name: old.name.clone(), role: old.role.clone(), ttl_seconds: None };
    let created = client.create_user(&request).await?;
    let bundle = SecretString::from(created.bundle.expose().to_owned());
    settings.contexts.save(&Context::new(previous.name(), previous.api_url(), bundle)?)?;
    let revoked = async {
        // Reload the context, to prove that the stored one works.
        let stored = settings.contexts.get(previous.name())?.with_api(client.url())?;
        let renewed = Client::new(&stored, Options::default())?;
        let reason = RevokeRequest { reason: "its machine was removed".to_owned() };
        renewed.revoke(&old.serial, &reason).await?;
        Ok(previous.name().to_owned())
    };
    let revoked = revoked.await;
    if revoked.is_err() {
        settings.contexts.save(&previous)?;
    }
    revoked
}
