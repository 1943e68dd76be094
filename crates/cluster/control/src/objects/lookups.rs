//! Renders replicas with the versions of the objects that they look up.

use smr_model::Reason;
use smr_planning::{DecryptedObject, Overrides};
use smr_reconcile::Rendered;

use crate::{Error, ObjectsHandle};

impl ObjectsHandle<'_> {
    /// Returns the looked-up objects for which a generation uses a specific version rather than the
    /// stored one. A missing version is `None`. Reads the local copy.
    pub fn lookups_at(self, object: &DecryptedObject) -> Result<Overrides, Error> {
        Ok(self.control.planner().lookups_at(object)?)
    }

    /// Renders a replica as this node would run it.
    pub fn render_here(
        self,
        object: &DecryptedObject,
        index: u32,
    ) -> Result<Result<Rendered, Reason>, Error> {
        Ok(self.control.planner().render_here(object, index)?)
    }
}
