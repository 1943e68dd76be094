//! The cluster's internal CA for routes. It is created when it must issue its first certificate.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::keyspace::WEB_AUTHORITY;
use smr_pki::{ExposeSecret as _, PrivateKey, WebAuthority};

use crate::{
    controller::Term,
    job::Failure,
    record::{self, Encrypted},
};

/// The lifetime of the CA. Users install it on their devices, so it should rarely change.
const AUTHORITY_LIFETIME: Duration = Duration::from_hours(3650 * 24);
/// The lifetime of issued certificates: short because they cannot be revoked, but long enough to
/// outlast a loss of quorum.
const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// The value under [`WEB_AUTHORITY`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredAuthority {
    pub(crate) certificate: String,
    pub(crate) not_after: Timestamp,
    key: Encrypted,
}

/// Issues a PEM certificate. First creates a new CA if there is none, or if the current CA would
/// expire before the certificate.
pub(crate) async fn issue(term: &Term, host: &str, key: &PrivateKey) -> Result<String, Failure> {
    let _admission = term.admission.lock().await;
    let (control, now) = (&term.options.control, Timestamp::now());
    let (stored, revision) = record::read::<StoredAuthority>(control, WEB_AUTHORITY)?;
    let authority = match stored.filter(|it| it.not_after > now + CERTIFICATE_LIFETIME) {
        Some(stored) => {
            let key = stored.key.decrypt(control, WEB_AUTHORITY)?;
            WebAuthority::from_pem(&stored.certificate, key.expose())?
        }
        None => {
            let authority = WebAuthority::create(AUTHORITY_LIFETIME, now)?;
            let stored = StoredAuthority {
                certificate: authority.certificate_pem(),
                not_after: authority.validity().not_after,
                key: Encrypted::new(
                    control,
                    WEB_AUTHORITY,
                    authority.key().to_pem().expose_secret(),
                )?,
            };
            let txn = record::if_unchanged(WEB_AUTHORITY, revision);
            let txn = txn.then(record::put(WEB_AUTHORITY, &stored));
            record::commit(control, term.number, WEB_AUTHORITY, txn).await?;
            tracing::info!("created the web CA; `smrctl cert root` exports it");
            authority
        }
    };
    Ok(authority.issue(host, key, CERTIFICATE_LIFETIME, now)?)
}
