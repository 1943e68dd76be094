//! Who may change an object that has an owner, and the warnings for users who do.

use smr_model::{ObjectKey, Owner};
use smr_wire::Warning;

use crate::Error;

/// No owner changes what belongs to another one. People may: the owner sees it, and has the last word.
pub(crate) fn check_owner(
    key: &ObjectKey,
    stored: Option<&Owner>,
    asking: Option<&Owner>,
) -> Result<(), Error> {
    match (stored, asking) {
        (Some(owner), Some(asking)) if owner != asking => {
            Err(Error::Owned { key: Box::new(key.clone()), owner: Box::new(owner.clone()) })
        }
        _ => Ok(()),
    }
}

/// What a person is told who deletes an object that belongs to another one.
pub(crate) fn made_again(key: &ObjectKey, owner: &Owner) -> Warning {
    let owner = format!("{}/{}/{}", owner.kind, owner.group, owner.name);
    let message = format!(
        "`{key}` belongs to `{owner}`, whose next sync makes it again; remove its definition from the repository"
    );
    Warning { message }
}

/// What a person is told who changes an object that belongs to another one.
pub(crate) fn belongs(key: &ObjectKey, owner: &Owner) -> Warning {
    let owner = format!("{}/{}/{}", owner.kind, owner.group, owner.name);
    let message = format!(
        "`{key}` belongs to `{owner}`, whose next sync undoes this; change it in the repository, for \
         example with `smrctl gitops commit {owner} {key} PATCH`"
    );
    Warning { message }
}
