//! The cluster's internal CA for routes. It is created with the first route that uses TLS.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::Control;
use smr_keyspace::RowKey;
use smr_pki::{ExposeSecret as _, PrivateKey, WebAuthority};
use smr_state::Revision;

use crate::{encrypted::Encrypted, failure::Failure, term::Term};

/// The lifetime of the CA. Users install it on their devices, so it should rarely change.
const AUTHORITY_LIFETIME: Duration = Duration::from_hours(3650 * 24);
/// The lifetime of issued certificates: short because they cannot be revoked, but long enough to
/// outlast a loss of quorum.
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(30 * 24);

pub(crate) static WEB_AUTHORITY: RowKey<StoredAuthority> = smr_keyspace::WEB_AUTHORITY.view();

/// The value under [`WEB_AUTHORITY`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredAuthority {
    pub(crate) certificate: String,
    pub(crate) not_after: Timestamp,
    key: Encrypted,
}

impl StoredAuthority {
    /// Returns whether the CA outlasts a certificate that is issued at `now`.
    pub(crate) fn is_usable(&self, now: Timestamp) -> bool {
        self.not_after > now + CERTIFICATE_LIFETIME
    }

    pub(crate) fn load(&self, control: &Control) -> Result<WebAuthority, Failure> {
        let key = self.key.decrypt(control, &WEB_AUTHORITY)?;
        Ok(WebAuthority::from_pem(&self.certificate, key.expose())?)
    }
}

/// Issues a PEM certificate.
pub(crate) async fn issue(term: &Term, host: &str, key: &PrivateKey) -> Result<String, Failure> {
    let (authority, _) = ensure(term).await?;
    Ok(authority.issue(host, key, CERTIFICATE_LIFETIME, Timestamp::now())?)
}

/// Returns the CA and the revision of its record. First creates one if there is no usable CA.
pub(crate) async fn ensure(term: &Term) -> Result<(WebAuthority, Revision), Failure> {
    let _admission = term.admission.lock().await;
    let (control, now) = (&term.options.control, Timestamp::now());
    let (stored, revision) = control.row_with_revision(&WEB_AUTHORITY)?.unzip();
    let revision = revision.unwrap_or(0);
    if let Some(stored) = stored.filter(|it| it.is_usable(now)) {
        return Ok((stored.load(control)?, revision));
    }
    let authority = WebAuthority::create(AUTHORITY_LIFETIME, now)?;
    let stored = StoredAuthority {
        certificate: authority.certificate_pem(),
        not_after: authority.validity().not_after,
        key: Encrypted::new(control, &WEB_AUTHORITY, authority.key().to_pem().expose_secret())?,
    };
    let revision = term.write(&WEB_AUTHORITY, revision, vec![WEB_AUTHORITY.put(&stored)]).await?;
    tracing::info!("created the web CA; `smrctl cert root` exports it");
    Ok((authority, revision))
}
