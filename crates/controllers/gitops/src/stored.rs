//! What a sync reads and deletes in the keyspace, apart from its apply and its status.

use std::sync::Arc;

use smr_control::{Control, DecryptedObject, Error, PendingRequest};
use smr_keyspace::GITOPS_REQUESTS;
use smr_model::{ObjectKey, Owner};
use smr_state::Txn;

/// Deletes completed requests, unless they were made again in the meantime.
pub(crate) async fn finish_requests(
    control: &Control,
    term: u64,
    key: &ObjectKey,
    done: &[PendingRequest],
) -> Result<(), Error> {
    for (action, _, seen) in done {
        let path = GITOPS_REQUESTS.key(((&key.group, &key.name), action.as_str()));
        let txn = Txn::new().when(path.unchanged(*seen)).then(path.delete());
        control.store().txn_local(term, txn).await?;
    }
    Ok(())
}

/// Returns all objects owned by `owner`, from the local copy.
pub(crate) async fn owned_by(
    control: &Control,
    owner: &Owner,
) -> Result<Vec<Arc<DecryptedObject>>, Error> {
    let mut objects = control.objects().snapshot().await?.objects;
    objects.retain(|object| object.definition.meta.owner.as_ref() == Some(owner));
    Ok(objects)
}
