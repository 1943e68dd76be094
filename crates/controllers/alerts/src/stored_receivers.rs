//! The receivers that the cluster stores, encrypted.

use smr_control::{Control, Error};
use smr_keyspace::RECEIVER_SPECS;
use smr_pki::ExposeSecret as _;
use smr_wire::ReceiverSpec;

/// The most receivers that the cluster stores.
const MAX_RECEIVERS: usize = 20;

/// Returns the receivers that are stored in the cluster, from the local copy. One that cannot be
/// read is `None`.
pub fn receiver_specs(control: &Control) -> Result<Vec<(String, Option<ReceiverSpec>)>, Error> {
    let found = control.scan(RECEIVER_SPECS.query())?;

    let specs = RECEIVER_SPECS.readable(&found.kvs).map(|(name, encrypted, _)| {
        let plain = control.data_key().decrypt(&RECEIVER_SPECS.key(&name), &encrypted).ok();
        (name, plain.and_then(|plain| serde_json::from_slice(plain.expose_secret()).ok()))
    });
    Ok(specs.collect())
}

/// Stores a receiver that has been validated. Returns whether it replaces one.
pub(crate) async fn put_receiver(
    control: &Control,
    name: &str,
    spec: &ReceiverSpec,
) -> Result<bool, Error> {
    let key = RECEIVER_SPECS.key(name);
    let plain = serde_json::to_vec(spec).expect("a receiver consists of strings");

    control
        .update(&key, async |tx| {
            let existed = tx.get_raw(&key)?.is_some();
            if !existed && control.keys(&RECEIVER_SPECS)?.len() >= MAX_RECEIVERS {
                let allowed =
                    format!("at most {MAX_RECEIVERS} receivers; `smrctl alerts rm` removes one");
                return Err(Error::Parameter { name: "name", value: name.to_owned(), allowed });
            }

            let encrypted = control.data_key().encrypt(&key, &plain);
            let encrypted =
                encrypted.map_err(|source| Error::Encryption { key: key.to_string(), source })?;
            tx.put(&key, &encrypted);
            Ok(existed)
        })
        .await
}
