//! Says which objects are still needed by others.

use smr_model::ObjectKey;

use crate::{Error, ObjectsHandle};

impl ObjectsHandle<'_> {
    /// Returns those of `keys` that cannot be deleted now, each with the objects that use it.
    pub fn objects_in_use(
        self,
        keys: &[ObjectKey],
    ) -> Result<Vec<(ObjectKey, Vec<ObjectKey>)>, Error> {
        Ok(self.control.planner().objects_in_use(keys)?)
    }
}
