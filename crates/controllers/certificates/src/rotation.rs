//! Replaces the web CA and the keys of ACME accounts and routes, which every member has had.

use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};
use smr_control::{Actor, Control, Error};
use smr_keyspace::{Table, Text, WEB_AUTHORITY};
use smr_pki::{MemberCredential, Remedy};

use crate::{
    accounts::{ACME_ACCOUNTS, StoredAccount},
    site::{HostRecord, SITES},
};

/// Makes the leader replace these keys. Routes keep their certificates until they have new ones.
pub async fn replace_route_keys(control: &Control, actor: &Actor) -> Result<(), Error> {
    control.strict_barrier().await?;
    // The issuers come first in the list, so no new certificate depends on an old key.
    for credential in Remedy::RouteRotation.credentials() {
        match credential {
            MemberCredential::WebAuthorityKey => {
                control.store().delete(&WEB_AUTHORITY).await?;
            }
            MemberCredential::AcmeAccountKeys => {
                let mark = |account: &mut StoredAccount| account.needs_new_key = true;
                update_all(control, &ACME_ACCOUNTS, mark).await?;
            }
            MemberCredential::RouteKeys => {
                update_all(control, &SITES, request_new_key).await?;
            }
            other => unreachable!("the rotation for routes has no action for {other:?}"),
        }
    }
    let event =
        control.cluster_event("route_keys_rotated", "authorities", "routes", "rotated", actor);
    control.commit_with_event(smr_state::Txn::new(), event).await.map(drop)
}

/// Discards the keys that are not being served, and requests a certificate for a new one.
fn request_new_key(site: &mut HostRecord) {
    site.order = None;
    site.progress.abandon(Timestamp::now());
    site.progress.clear_backoff();
    if site.unused_since.is_some() {
        site.certificate = None;
    } else {
        site.is_renewal_requested = true;
    }
}

/// Rewrites every record of `table`. A job that still works with the old record fails to commit.
async fn update_all<T: Serialize + DeserializeOwned>(
    control: &Control,
    table: &Table<Text, T>,
    change: impl Fn(&mut T),
) -> Result<(), Error> {
    for name in control.keys(table)? {
        let key = table.key(&name);
        control
            .update_optimistically(&key, async |tx| {
                if let Some(mut stored) = tx.get(&key)? {
                    change(&mut stored);
                    tx.put(&key, &stored);
                }
                Ok::<_, Error>(())
            })
            .await?;
    }
    Ok(())
}
