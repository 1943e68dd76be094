//! Finds the images that new services have to pull. A service that is being renamed stays until its
//! successor has them.

use std::collections::BTreeSet;

use smr_model::{Definition, Kind};

use crate::{Planner, images};

impl Planner<'_> {
    /// Returns the images of the services among `definitions` that do not exist yet.
    pub fn images_of_new<'d>(
        &self,
        definitions: impl IntoIterator<Item = &'d Definition>,
    ) -> BTreeSet<String> {
        let services = definitions.into_iter().filter(|it| it.kind() == Kind::Containers);
        services
            .filter(|it| matches!(self.stored_object(&it.key()), Ok(None)))
            .flat_map(images)
            .collect()
    }
}
