//! Rejects new fields while any member runs an older version that would ignore them.

use smr_model::{Definition, Feature, OlderNode};

use crate::{Control, Error};

impl Control {
    /// Rejects definitions with fields that a member does not support.
    pub(crate) fn check_new_fields(&self, definitions: &[Definition]) -> Result<(), Error> {
        for &feature in Feature::ALL {
            let mut all = definitions.iter().map(|it| (it, it.fields_requiring(feature)));
            if let Some((definition, fields)) = all.find(|(_, fields)| !fields.is_empty())
                && let Some(node) = self.older_node(feature)?
            {
                return Err(Error::OlderNode { key: Box::new(definition.key()), fields, node });
            }
        }
        Ok(())
    }

    /// Returns the name of a member that lacks `feature`, if any, from the local copy.
    pub fn older_node(&self, feature: Feature) -> Result<Option<String>, Error> {
        self.with_nodes(|nodes| nodes.support.require(feature).err().map(|OlderNode(name)| name))
    }
}
