//! Ownership checks, and warnings for users who modify owned objects.

use smr_model::{ObjectKey, Owner};
use smr_wire::Warning;

use crate::Error;

/// Rejects a change by one owner to another owner's object. Users may change it, but the owner's
/// next sync reverts the change.
pub(crate) fn check_owner(
    key: &ObjectKey,
    stored: Option<&Owner>,
    requester: Option<&Owner>,
) -> Result<(), Error> {
    match (stored, requester) {
        (Some(owner), Some(requester)) if owner != requester => {
            Err(Error::Owned { key: Box::new(key.clone()), owner: Box::new(owner.clone()) })
        }
        _ => Ok(()),
    }
}

/// Returns the warning for a user who deletes an owned object.
pub fn recreation_warning(key: &ObjectKey, owner: &Owner) -> Warning {
    let owner = format!("{}/{}/{}", owner.kind, owner.group, owner.name);
    let message = format!(
        "`{key}` is managed by `{owner}` and will be recreated by the next sync; remove its definition from the \
         repository"
    );
    Warning { message }
}

/// Returns the warning for a user who changes an owned object.
pub(crate) fn revert_warning(key: &ObjectKey, owner: &Owner) -> Warning {
    let owner = format!("{}/{}/{}", owner.kind, owner.group, owner.name);
    let message = format!(
        "`{key}` is managed by `{owner}`, so the next sync will revert this change; change it in the repository, for \
         example with `smrctl gitops commit {owner} {key} PATCH`"
    );
    Warning { message }
}
