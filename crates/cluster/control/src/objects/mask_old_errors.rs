//! One-time migration that masks logins in stored errors.
//!
//! Up to 0.6, the errors of registries and Git servers were stored as they came, and a server may repeat
//! the token that it got. Viewers read these rows, and every backup contains them.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use smr_keyspace::{
    ALERTS, EVENTS, GITOPS, HISTORY, JOB_RUNS, LOGINS_MASKED, OBJECTS, PAST_RELEASES, RELEASES,
    ROLLOUTS, RowKey, SCHEDULES, STATUSES, VERDICTS,
};
use smr_model::{Definition, Mask, ObjectKey, RegistryAuth, ReplicaKey, Spec};
use smr_reconcile::{NodeFacts, render};
use smr_state::{KeyValue, Op};

use crate::{Error, ObjectsHandle, Transaction, now};

/// The fields of a row that may quote a server.
const MESSAGE_FIELDS: [&str; 4] = ["message", "reason", "error", "problem"];

impl ObjectsHandle<'_> {
    /// Masks the cluster's logins in all stored errors, once. Call it when no older node can write more.
    pub async fn mask_old_errors(self) -> Result<(), Error> {
        let control = self.control;
        if control.has_row(&LOGINS_MASKED)? {
            return Ok(());
        }
        let objects = self.snapshot().await?.objects;
        let mask = logins(&objects.iter().map(|it| (it.key(), it.definition.clone())).collect());

        // Each table quotes those before it.
        let tables = [
            STATUSES.query(),
            JOB_RUNS.query(),
            SCHEDULES.query(),
            ROLLOUTS.query(),
            VERDICTS.query(),
            OBJECTS.query(),
            HISTORY.query(),
            RELEASES.query(),
            PAST_RELEASES.query(),
            GITOPS.query(),
            ALERTS.query(),
            EVENTS.query(),
        ];
        let mut has_changed = false;
        for query in tables.into_iter().filter(|_| mask != Mask::default()) {
            for row in control.scan(query)?.kvs.iter().filter(|it| masked(it, &mask).is_some()) {
                let rewrite = async |tx: &mut Transaction| {
                    let current = tx.get_raw(&RowKey::listed(row))?;
                    tx.extend(current.and_then(|it| masked(&it, &mask)));
                    Ok::<_, Error>(())
                };
                control.update_optimistically("a stored error", rewrite).await?;
                has_changed = true;
            }
            tokio::task::yield_now().await;
        }

        if has_changed {
            self.forget_earlier_revisions().await?;
        }
        control.write(vec![LOGINS_MASKED.put_raw("")]).await.map(drop)
    }
}

/// Returns the passwords that nodes send to registries and Git servers, alone and as in a header.
fn logins(definitions: &BTreeMap<ObjectKey, Definition>) -> Mask {
    let node = NodeFacts { name: String::new(), is_origin: false };
    let logins_of = |definition: &Definition| match &definition.spec {
        Spec::Httpauth(login) => {
            vec![RegistryAuth {
                username: login.username.clone(),
                password: login.password.clone(),
            }]
        }
        Spec::Containers(..) => {
            let key = definition.key();
            let replica = ReplicaKey::new(&key.group, &key.name, 1);
            let rendered = render(&replica, definition, definitions, &node, now()).0.ok();
            rendered.into_iter().flat_map(|it| [it.auth, it.init_auth]).flatten().collect()
        }
        _ => Vec::new(),
    };

    let mut mask = Mask::default();
    let all = definitions.values().flat_map(logins_of).filter(|it| !it.password.is_empty());
    for RegistryAuth { username, password } in all {
        mask.add_secret("login", &STANDARD.encode(format!("{username}:{password}")));
        mask.add_secret("login", &password);
    }
    mask
}

/// Returns the write that takes the logins out of a row, if it has any.
fn masked(row: &KeyValue, mask: &Mask) -> Option<Op> {
    let mut value: Value = serde_json::from_slice(&row.value).ok()?;
    let key = RowKey::listed(row);
    mask_messages(&mut value, false, mask).then(|| match EVENTS.key_of(row) {
        // A rewritten slot would reach all watchers as new events.
        Some(_) => key.delete(),
        None => key.put_raw(smr_keyspace::encode(&value)),
    })
}

/// Returns whether anything has changed.
fn mask_messages(value: &mut Value, is_message: bool, mask: &Mask) -> bool {
    match value {
        Value::String(text) if is_message => {
            let (masked, _) = mask.hide(text);
            std::mem::replace(text, masked) != *text
        }
        Value::Array(items) => {
            items.iter_mut().fold(false, |any, item| mask_messages(item, is_message, mask) | any)
        }
        // A definition is the user's text.
        Value::Object(fields) => {
            let fields = fields.iter_mut().filter(|(name, _)| *name != "definition");
            fields.fold(false, |any, (name, field)| {
                mask_messages(field, MESSAGE_FIELDS.contains(&name.as_str()), mask) | any
            })
        }
        _ => false,
    }
}
