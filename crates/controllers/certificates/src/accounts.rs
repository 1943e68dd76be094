//! The cluster's ACME accounts: one per directory, created with the first order.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smr_acme::{Account, Server};
use smr_control::{Control, Error};
use smr_keyspace::{RowKey, Table, Text};
use smr_state::{Revision, Txn};
use tokio::sync::Mutex;

use crate::{encrypted::Encrypted, failure::Failure, settings::Settings, term::Term};

pub(crate) const ACME_ACCOUNTS: Table<Text, StoredAccount> = smr_keyspace::ACME_ACCOUNTS.view();

/// The record of an account.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoredAccount {
    directory: String,
    /// The contact address that is registered with the CA.
    email: String,
    credentials: Encrypted,
    /// Whether the key must be replaced before the account is used again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) needs_new_key: bool,
}

/// The open accounts by key, each with the settings revision at which it was opened. The lock also
/// prevents concurrent jobs from creating duplicate accounts.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<BTreeMap<String, (Revision, Account)>>);

impl Accounts {
    /// Opens or creates the account at `directory`, and updates its key and contact address.
    pub(crate) async fn get(
        &self,
        term: &Term,
        settings: &Settings,
        directory: &str,
    ) -> Result<Account, Failure> {
        let (control, key) = (&term.options.control, key(term, settings, directory));
        let mut open = self.0.lock().await;
        let (stored, revision) = control.row_with_revision(&key)?.unzip();
        if let Some((_, account)) =
            open.get(key.as_str()).filter(|(it, _)| *it == settings.revision)
            && stored.as_ref().is_some_and(|it| !it.needs_new_key)
        {
            return Ok(account.clone());
        }
        let (server, email) = (settings.server(directory)?, &settings.stored.public.email);
        let existing = match stored {
            Some(stored) => reopen(control, &key, &server, stored, email).await?,
            None => None,
        };
        let (account, changed) = match existing {
            Some(existing) => existing,
            None => {
                let external = settings.external_account(control)?;
                let (account, credentials) =
                    Account::create(&server, email, external.as_ref()).await?;
                tracing::info!(directory, "created an ACME account and accepted the CA's terms");
                (account, Some(Encrypted::new(control, &key, &credentials)?))
            }
        };
        if let Some(credentials) = changed {
            let stored = StoredAccount {
                directory: directory.to_owned(),
                email: email.clone(),
                credentials,
                needs_new_key: false,
            };
            term.write(&key, revision.unwrap_or(0), vec![key.put(&stored)]).await?;
        }
        open.insert(key.into(), (settings.revision, account.clone()));
        Ok(account)
    }

    /// Deletes an account that the CA no longer recognizes, so that the next attempt creates a new
    /// one.
    pub(crate) async fn forget(
        &self,
        term: &Term,
        settings: &Settings,
        directory: &str,
    ) -> Result<(), Error> {
        let key = key(term, settings, directory);
        let mut open = self.0.lock().await;
        open.remove(key.as_str());
        let txn = Txn::new().then(key.delete());
        term.options.control.store().txn_local(term.number, txn).await?;
        Ok(())
    }
}

/// Opens a stored account, and also returns its credentials if the record must be written again.
/// Returns `None` if the account needs a new key and the CA refuses one: it may not support that, or
/// the stored key may have been replaced already, by a leader that crashed or by a thief.
async fn reopen(
    control: &Control,
    key: &str,
    server: &Server,
    stored: StoredAccount,
    email: &str,
) -> Result<Option<(Account, Option<Encrypted>)>, Failure> {
    let credentials = stored.credentials.decrypt(control, key)?;
    let mut account = Account::open(server, credentials.expose()).await?;
    let has_new_email = stored.email != email;
    let updated = async {
        if has_new_email {
            account.set_email(email).await?;
        }
        if stored.needs_new_key { account.replace_key().await.map(Some) } else { Ok(None) }
    };
    let updated: Result<_, smr_acme::Error> = updated.await;
    match updated {
        Ok(Some(new)) => Ok(Some((account, Some(Encrypted::new(control, key, &new)?)))),
        Ok(None) => Ok(Some((account, has_new_email.then_some(stored.credentials)))),
        Err(error) if stored.needs_new_key && !error.is_transient() => {
            let is_closed = account.deactivate().await.is_ok();
            tracing::warn!(%error, is_closed, "cannot replace the ACME account's key, creating a new account");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the storage key of an account. An external account binding cannot be changed, so each
/// binding has its own account.
fn key(term: &Term, settings: &Settings, directory: &str) -> RowKey<StoredAccount> {
    let identity = format!("{directory} {}", settings.stored.public.eab_key_id);
    let digest = term.options.control.data_key().fingerprint("acme-account", identity.as_bytes());
    ACME_ACCOUNTS.key(&digest[..16])
}
