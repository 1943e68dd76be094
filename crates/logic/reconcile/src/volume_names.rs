//! The engine volumes that a replica would use, as far as the leader can determine them.

use jiff::Timestamp;
use smr_model::{
    Definition, ReplicaKey, Spec, VolumeScope, is_directory,
    spec::{ContainersSpec, Volume, VolumeType},
};

use crate::{
    objects::Objects,
    render::volume_object,
    variables::{Scope, replica_variables},
};

/// A named volume whose data pins a replica to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedVolume {
    /// Its name on the engine.
    pub source: String,
    /// Its name in the definition, before templates are rendered.
    pub name: String,
    /// Its path in the container.
    pub mount_point: String,
    /// Whether it must already exist.
    pub is_external: bool,
    /// Whether all replicas of the object share it.
    pub is_shared: bool,
    /// Whether its name contains a template, so that each replica has its own.
    pub is_per_replica: bool,
    /// Whether it is backed by a host directory, which the engine does not report.
    pub is_directory: bool,
    /// Whether it belongs to a plugin, whose scope only the engines know.
    pub has_driver: bool,
}

/// Returns the named volumes that constrain a replica's placement.
///
/// Excludes movable volumes, network-backed volumes, and volumes whose name depends on the node or
/// on other objects, which only the node can render.
pub fn named_volumes(
    key: &ReplicaKey,
    definition: &Definition,
    objects: &dyn Objects,
) -> Vec<NamedVolume> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    resolve(key, spec, volumes(spec, init.as_deref()).collect(), objects)
}

/// Like [`named_volumes`], for those that a replica only reads. It has no record of them.
pub fn read_volumes(
    key: &ReplicaKey,
    definition: &Definition,
    objects: &dyn Objects,
) -> Vec<NamedVolume> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    resolve(key, spec, read_mounts(spec, init.as_deref()).collect(), objects)
}

fn resolve(
    key: &ReplicaKey,
    spec: &ContainersSpec,
    volumes: Vec<&Volume>,
    objects: &dyn Objects,
) -> Vec<NamedVolume> {
    let mut scope = Scope::new(objects, Timestamp::UNIX_EPOCH, replica_variables(key));
    if volumes.iter().any(|volume| volume.name.contains("((")) {
        // Ignore errors: the variables that do render are still defined.
        let _ = scope.define("spec.configuration", &spec.configuration);
    }
    let mut found: Vec<NamedVolume> = Vec::new();
    for volume in volumes {
        let Ok(name) = scope.text("name", &volume.name) else { continue };
        let object = volume_object(&key.group, volume, &name, &scope);
        let options = object.as_ref().map(|(_, spec)| (&spec.driver, &spec.driver_opts));
        let found_scope =
            options.map(|(driver, options)| VolumeScope::classify(driver, options, false));
        if found_scope == Some(VolumeScope::Shared) {
            continue;
        }
        let has_driver =
            options.is_some_and(|(driver, _)| !matches!(driver.as_str(), "" | "local"));
        let is_directory = options.is_some_and(|(_, options)| is_directory(options));
        let source = object.map_or(name, |(key, spec)| spec.name_on_engine(&key.group, &key.name));
        if found.iter().any(|it| it.source == source) {
            continue;
        }
        let is_per_replica = volume.name.contains("((");
        let (is_external, is_shared) = (volume.external, volume.shared);
        found.push(NamedVolume {
            source,
            name: volume.name.clone(),
            mount_point: volume.mount_point.clone(),
            is_external,
            is_shared,
            is_per_replica,
            is_directory,
            has_driver,
        });
    }
    found
}

/// Returns whether a definition has named volumes that may constrain placement.
pub fn has_named_volumes(definition: &Definition) -> bool {
    match &definition.spec {
        Spec::Containers(spec, init) => volumes(spec, init.as_deref()).next().is_some(),
        _ => false,
    }
}

/// Returns whether a definition has [`read_volumes`], and so follows them to another node.
pub fn has_read_volumes(definition: &Definition) -> bool {
    match &definition.spec {
        Spec::Containers(spec, init) => read_mounts(spec, init.as_deref()).next().is_some(),
        _ => false,
    }
}

/// Returns whether each replica has its own volumes, regardless of what other nodes have.
pub fn has_per_node_volumes(spec: &ContainersSpec) -> bool {
    spec.is_global() || (spec.spread.is_some() && spec.replica_count() > 1)
}

fn volumes<'a>(
    spec: &'a ContainersSpec,
    init: Option<&'a ContainersSpec>,
) -> impl Iterator<Item = &'a Volume> {
    // `docker run -v data:/data:ro` is a way to look at the data, so it must run where that is.
    unmovable_mounts(spec, init)
        .filter(|volume| volume.external || !volume.read_only || spec.keep_container)
}

fn read_mounts<'a>(
    spec: &'a ContainersSpec,
    init: Option<&'a ContainersSpec>,
) -> impl Iterator<Item = &'a Volume> {
    unmovable_mounts(spec, init).filter(|volume| volume.read_only && !has_per_node_volumes(spec))
}

fn unmovable_mounts<'a>(
    spec: &'a ContainersSpec,
    init: Option<&'a ContainersSpec>,
) -> impl Iterator<Item = &'a Volume> {
    crate::volumes::declared(spec, init).filter(|volume| {
        volume.kind == VolumeType::Volume
            && !volume.movable
            && !spec.is_movable_path(&volume.mount_point)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use smr_model::{ObjectKey, SourceName, parse};

    use super::*;

    #[test]
    fn names_are_those_that_the_engine_knows() {
        let text = "kind: volume\nmeta: {group: shop, name: data}\nspec: {engineName: shop_data}\n---\n\
                    kind: volume\nmeta: {group: shop, name: disk}\nspec: {driver_opts: {o: bind, device: /srv}}\n---\n\
                    kind: volume\nmeta: {group: shop, name: nfs}\nspec: {driver_opts: {type: nfs}}\n---\n\
                    kind: containers\nmeta: {group: shop, name: db}\nspec:\n  image: x\n  tag: '1'\n  \
                    configuration: {part: 'p-(( .index ))'}\n  volumes:\n  \
                    - {type: volume, name: data, mountPoint: /a}\n  \
                    - {type: volume, name: shop-disk, mountPoint: /b}\n  \
                    - {type: volume, name: nfs, mountPoint: /c}\n  \
                    - {type: volume, name: 'log-(( .part ))', mountPoint: /d}\n  \
                    - {type: volume, name: 'x-(( .node ))', mountPoint: /e}\n  \
                    - {type: volume, name: cache, mountPoint: /f, movable: true}\n  \
                    - {type: volume, name: read, mountPoint: /g, readOnly: true}\n  \
                    - {type: volume, name: data, mountPoint: /i, exactName: true}\n  \
                    - {type: volume, name: there, mountPoint: /h, readOnly: true, external: true}\n";
        let parsed = parse(text, &SourceName::new("test.yaml"));
        assert_eq!(parsed.errors().count(), 0, "{:?}", parsed.issues);
        let all = parsed.documents.into_iter().map(|it| (it.definition.key(), it.definition));
        let known: BTreeMap<ObjectKey, Definition> = all.collect();
        let key = ReplicaKey::new("shop", "db", 2);
        let found = named_volumes(&key, &known[&key.object()], &known);
        let of = |it: &NamedVolume| {
            (it.source.clone(), it.is_per_replica, it.is_directory, it.is_external)
        };
        let found: Vec<_> = found.iter().map(of).collect();
        assert_eq!(
            found,
            [
                ("shop_data".to_owned(), false, false, false),
                ("shop-disk".to_owned(), false, true, false),
                ("log-p-2".to_owned(), true, false, false),
                ("data".to_owned(), false, false, false),
                ("there".to_owned(), false, false, true),
            ]
        );
    }
}
