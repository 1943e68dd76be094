//! The cluster's ACME accounts: one per directory, created with the first order.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use smr_acme::Account;
use smr_control::{Error, keyspace};
use smr_state::{Op, Revision, Txn};
use tokio::sync::Mutex;

use crate::{
    controller::Term,
    job::Failure,
    record::{self, Encrypted},
    settings::Settings,
};

/// The value under `keyspace::acme_account`.
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    directory: String,
    /// The contact address that is registered with the CA.
    email: String,
    credentials: Encrypted,
}

/// The open accounts by key, each with the settings revision at which it was opened. The lock also
/// prevents concurrent jobs from creating duplicate accounts.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<BTreeMap<String, (Revision, Account)>>);

impl Accounts {
    /// Opens or creates the account at `directory`, and updates its contact address.
    pub(crate) async fn get(
        &self,
        term: &Term,
        settings: &Settings,
        directory: &str,
    ) -> Result<Account, Failure> {
        let (control, key) = (&term.options.control, key(term, settings, directory));
        let mut open = self.0.lock().await;
        if let Some((_, account)) = open.get(&key).filter(|(it, _)| *it == settings.revision) {
            return Ok(account.clone());
        }
        let (server, email) = (settings.server(directory)?, &settings.stored.public.email);
        let (stored, revision) = record::read::<StoredAccount>(control, &key)?;
        let (account, changed) = match stored {
            Some(stored) => {
                let credentials = stored.credentials.decrypt(control, &key)?;
                let account = Account::open(&server, credentials.expose()).await?;
                let has_changed = stored.email != *email;
                if has_changed {
                    account.set_email(email).await?;
                }
                (account, has_changed.then_some(stored.credentials))
            }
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
            };
            let txn = record::if_unchanged(&key, revision).then(record::put(&key, &stored));
            record::commit(control, term.number, &key, txn).await?;
        }
        open.insert(key, (settings.revision, account.clone()));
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
        open.remove(&key);
        let txn = Txn::new().then(Op::delete(&key));
        record::commit(&term.options.control, term.number, &key, txn).await.map(drop)
    }
}

/// Returns the storage key of an account. An external account binding cannot be changed, so each
/// binding has its own account.
fn key(term: &Term, settings: &Settings, directory: &str) -> String {
    let identity = format!("{directory} {}", settings.stored.public.eab_key_id);
    let digest = term.options.control.data_key().fingerprint("acme-account", identity.as_bytes());
    keyspace::acme_account(&digest[..16])
}
