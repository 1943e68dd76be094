//! The replica controller's read access to the local store.

use std::collections::BTreeMap;

use smr_control::{Control, DecryptedObject, Error};
use smr_keyspace::{HISTORY, list_together};
use smr_model::{Definition, EngineSpec, ObjectKey, Reason, ReasonCode};
use smr_replicas::{ObjectView, PREFIXES};
use smr_store::KeyValue;

/// The objects in the local store, with confidential values decrypted.
pub(crate) struct Records(pub(crate) Control);

/// Reads all keys that the controller needs and returns them with their revision.
pub(crate) fn read_all(control: &Control) -> Result<(u64, Vec<KeyValue>), Error> {
    let (revision, mut rows) = list_together(&PREFIXES, |query| control.store().range(query))?;
    control.objects().withheld().borrow().remove_from(&mut rows);
    Ok((revision, rows))
}

impl smr_replicas::Records for Records {
    type Object = DecryptedObject;

    fn view(object: &DecryptedObject) -> ObjectView<'_> {
        ObjectView {
            definition: &object.definition,
            uid: &object.uid,
            generation: object.generation,
            revision: object.generation_revision(),
            updated: object.updated,
            applied_at: object.home,
            restart: object.inputs.restart,
            is_rollback: object.rollback().is_some(),
            images: &object.inputs.images,
            is_outline: object.is_outline,
        }
    }

    fn decode(&self, kv: &KeyValue) -> Option<DecryptedObject> {
        let unreadable = |error: &Error| tracing::error!(%error, "cannot read object, skipping it");
        self.0.decode(kv).inspect_err(unreadable).ok().map(DecryptedObject::into_runnable)
    }

    fn at_generation(&self, key: &ObjectKey, generation: u64) -> Option<DecryptedObject> {
        let read = || {
            let kv = self.0.raw_row(&HISTORY.key((key, generation)))?;
            kv.map(|kv| self.0.objects().decode_history(&kv)).transpose()
        };
        let unreadable = |error: &Error| {
            tracing::error!(object = %key, generation, %error, "cannot read a previous definition of `{key}`");
        };
        read().inspect_err(unreadable).ok()?.map(DecryptedObject::into_runnable)
    }

    fn lookups_at(
        &self,
        object: &DecryptedObject,
    ) -> Result<BTreeMap<ObjectKey, Option<Definition>>, Reason> {
        self.0.objects().lookups_at(object).map_err(|error| {
            let (key, generation) = (object.key(), object.generation);
            let message = format!(
                "cannot read the objects that `{key}` references at generation {generation}"
            );
            tracing::error!(object = %key, generation, %error, "{message}");
            Reason::new(ReasonCode::UnreadableObject, message)
        })
    }

    fn fingerprint(&self, spec: &EngineSpec) -> String {
        self.0.fingerprint(spec)
    }
}
