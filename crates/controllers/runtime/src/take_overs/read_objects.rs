//! Tells the objects that services are built from apart from those that an undo may delete.

use std::collections::BTreeSet;

use smr_control::{Control, Error};
use smr_keyspace::OBJECTS;
use smr_model::{Kind, ObjectKey, ReplicaKey};

/// Leaves out the secrets, configurations and resources that a service's replicas are built from.
pub(super) async fn without_read_objects(
    control: &Control,
    keys: &[ObjectKey],
) -> Result<Vec<ObjectKey>, Error> {
    let mut read = BTreeSet::new();
    for object in control.objects().snapshot().await?.objects {
        let ObjectKey { kind, group, name, .. } = object.definition.key();
        if kind == Kind::Containers {
            let replica = ReplicaKey::new(group, name, 1);
            read.extend(control.nodes().references_of(
                &replica,
                object.generation,
                control.node_id(),
            )?);
        }
    }

    Ok(keys.iter().filter(|key| !read.contains(&OBJECTS.path(key))).cloned().collect())
}
