//! The per-node status of networks and volumes.

use smr_keyspace::INVENTORIES;
use smr_model::{Inventory, Kind};
use smr_wire::{ApplyAction, ApplyResult, Warning};

use crate::{Error, ObjectsHandle};

impl ObjectsHandle<'_> {
    /// Returns this node's last reported inventory from the local copy.
    pub fn inventory(self) -> Result<Inventory, Error> {
        Ok(self.control.row(&INVENTORIES.key(self.control.node_id()))?.unwrap_or_default())
    }
}

/// Returns warnings for changed networks, which engines cannot update in place.
pub(crate) fn in_place_warnings(results: &[ApplyResult]) -> Vec<Warning> {
    let changed = results.iter().filter(|result| {
        result.key.kind == Kind::Network
            && result.action == ApplyAction::Updated
            && result.changes.iter().any(|change| change.path.starts_with("spec"))
    });
    let warning = |ApplyResult { key, .. }: &ApplyResult| Warning {
        message: format!(
            "`{key}`: `internal` applies at once; for other changes, each node recreates the network once no \
             container is attached to it (see `smrctl ps network`)"
        ),
    };
    changed.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use smr_model::ObjectKey;
    use smr_wire::FieldChange;

    use super::*;

    #[test]
    fn changing_a_network_in_place_gives_a_warning() {
        let result = |kind, action, path: &str| ApplyResult {
            key: ObjectKey::new(kind, "shop", "data"),
            action,
            generation: 2,
            changes: vec![FieldChange {
                op: "replace".to_owned(),
                path: path.to_owned(),
                old: None,
                new: None,
            }],
        };
        let count = |result| in_place_warnings(&[result]).len();
        assert_eq!(count(result(Kind::Network, ApplyAction::Updated, "spec.internal")), 1);
        assert_eq!(count(result(Kind::Network, ApplyAction::Updated, "meta.labels.a")), 0);
        assert_eq!(count(result(Kind::Network, ApplyAction::Created, "spec")), 0);
        assert_eq!(count(result(Kind::Containers, ApplyAction::Updated, "spec.tag")), 0);
    }
}
