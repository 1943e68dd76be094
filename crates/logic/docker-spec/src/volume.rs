//! Docker volumes: `volume` objects, and the volumes that exist on nodes without an object.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_model::{
    Definition, NodeVolumes, ObjectKey, ReplicaKey, ReplicaVolumes, Spec, VolumeOrigin,
    docker_names,
    spec::{VolumeSpec, VolumeType},
};

use crate::{
    Filters, InvalidRequest,
    identity::{docker_id, is_container_key, is_full_id},
    resource,
};

/// The label with which Docker marks an anonymous volume.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// A volume of the cluster. Volumes with the same name on different engines count as one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volume {
    /// Its `volume` object, if a Docker client created that object.
    pub object: Option<ObjectKey>,
    /// Its `volume` object, if that object was not created by a Docker client.
    pub defined_by: Option<ObjectKey>,
    /// Its driver; empty for `local`.
    pub driver: String,
    /// The driver's options.
    pub options: BTreeMap<String, String>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// When its object was created, or else when the volume was first used; `None` if unknown.
    pub created: Option<Timestamp>,
    /// The nodes that have it.
    pub nodes: BTreeSet<u64>,
    /// The `containers` objects that mount it, running or not.
    pub users: BTreeSet<ObjectKey>,
    /// Whether it exists because an image declares it.
    pub is_image_declared: bool,
    /// The nodes where a replica other than a standalone Docker container has used it.
    pub replica_nodes: BTreeSet<u64>,
}

/// Converts a request to create a volume into a `volume` definition.
pub fn to_definition(
    name: &str,
    driver: &str,
    options: BTreeMap<String, String>,
    labels: &BTreeMap<String, String>,
    id: &str,
) -> Result<Definition, InvalidRequest> {
    resource::check_name("volume", name)?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.len() < 2 {
        let message =
            "volume name is too short, names should be at least two alphanumeric characters";
        return Err(InvalidRequest(format!("create {name}: {message}")));
    }
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric()) || !name.chars().all(is_allowed) {
        return Err(InvalidRequest(format!(
            "create {name}: {name:?} includes invalid characters for a local volume name, only \
             \"[a-zA-Z0-9][a-zA-Z0-9_.-]\" are allowed. If you intended to pass a host directory, use absolute path"
        )));
    }
    let driver = if driver == "local" { "" } else { driver }.to_owned();
    let spec = VolumeSpec { engine_name: name.to_owned(), driver, driver_opts: options };
    let request = json!({ "Labels": labels });
    resource::check_labels(&request["Labels"], smr_model::NamePlace::Volume)?;
    resource::definition(docker_names::volume_key(name), Spec::Volume(spec), id, &request)
}

/// Returns all volumes by name, from the objects with their creation times, the location records of
/// replicas, and the lists that nodes report.
pub fn collect(
    objects: &[(&Definition, Timestamp)],
    records: &BTreeMap<ReplicaKey, ReplicaVolumes>,
    lists: &BTreeMap<u64, NodeVolumes>,
) -> BTreeMap<String, Volume> {
    let mut volumes: BTreeMap<String, Volume> = BTreeMap::new();
    let mut engine_names = BTreeMap::new();
    for (definition, created) in objects {
        let (Spec::Volume(spec), meta) = (&definition.spec, &definition.meta) else { continue };
        let name = spec.name_on_engine(&meta.group, &meta.name);
        engine_names.insert((meta.group.as_str(), meta.name.as_str()), name.clone());
        let volume = volumes.entry(name).or_default();
        match docker_id(definition) {
            Some(_) => volume.object = Some(definition.key()),
            None => volume.defined_by = Some(definition.key()),
        }
        (volume.driver, volume.options) = (spec.driver.clone(), spec.driver_opts.clone());
        volume.labels.extend(resource::labels(definition));
        volume.created = Some(*created);
    }
    for (node, list) in lists {
        for name in list.volumes.keys() {
            volumes.entry(name.clone()).or_default().nodes.insert(*node);
        }
    }
    let existing: BTreeSet<ObjectKey> = objects.iter().map(|(it, _)| it.key()).collect();
    for (replica, record) in records {
        for located in record.volumes.iter().filter(|it| it.kind != VolumeOrigin::Bind) {
            let volume = volumes.entry(located.source.clone()).or_default();
            volume.nodes.insert(located.node);
            volume.created = volume.created.or(Some(located.since));
            // `docker rm` records the image-declared volumes that it leaves behind as ordinary
            // volumes, so also recognize them by their generated names.
            volume.is_image_declared |= located.kind == VolumeOrigin::Image
                || located.source.starts_with(&format!("{}.", replica.generated_name()));
            let is_replica = !is_container_key(&replica.object());
            volume.replica_nodes.extend(is_replica.then_some(located.node));
            volume.users.extend(existing.get(&replica.object()).cloned());
        }
    }
    for (definition, _) in objects {
        let Spec::Containers(spec, init) = &definition.spec else { continue };
        let group = definition.meta.group.as_str();
        let mounts = spec.volumes.iter().chain(init.iter().flat_map(|init| &init.volumes));
        for mount in mounts.filter(|mount| mount.kind == VolumeType::Volume) {
            let bare = mount.name.strip_prefix(&format!("{group}-")).unwrap_or(&mount.name);
            let by_object =
                [&mount.name, bare].into_iter().find_map(|it| engine_names.get(&(group, it)));
            let by_object = by_object.filter(|_| !mount.exact_name);
            if let Some(volume) = volumes.get_mut(by_object.unwrap_or(&mount.name)) {
                volume.users.insert(definition.key());
            }
        }
    }
    volumes
}

impl Volume {
    /// Returns whether the volume's name was generated rather than chosen by a user.
    pub fn is_anonymous(&self, name: &str) -> bool {
        self.is_image_declared || is_full_id(name)
    }

    /// Returns whether a prune may remove the volume: it is unused, and only Docker clients have
    /// ever used it.
    pub fn is_prunable(&self) -> bool {
        self.users.is_empty()
            && self.defined_by.is_none()
            && self.replica_nodes.is_empty()
            && (self.object.is_some() || self.is_image_declared)
    }

    fn driver_name(&self) -> &str {
        if self.driver.is_empty() { "local" } else { &self.driver }
    }

    /// Returns whether the volume matches the `name`, `driver` and `label` filters.
    pub fn matches(&self, name: &str, filters: &Filters) -> bool {
        filters.matches_text("name", name)
            && filters.matches("driver", |it| it == self.driver_name())
            && filters.matches_labels(&self.labels)
    }

    /// Returns Docker's description of the volume. `nodes` are the names of the nodes that have it.
    pub fn to_json(&self, name: &str, nodes: &[&str]) -> Value {
        let or_null =
            |map: &BTreeMap<String, String>| if map.is_empty() { Value::Null } else { json!(map) };
        let created = self.created.unwrap_or_default().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let mut volume = json!({
            "Name": name, "Driver": self.driver_name(), "Scope": "local", "CreatedAt": created, "Mountpoint": "",
            "Labels": or_null(&self.labels), "Options": or_null(&self.options),
        });
        if !nodes.is_empty() {
            volume["Status"] = json!({ "Nodes": nodes });
        }
        volume
    }
}

#[cfg(test)]
mod tests {
    use smr_model::{ListedVolume, LocatedVolume, SourceName, parse};

    use super::*;

    #[test]
    fn only_unused_volumes_of_docker_clients_are_prunable() {
        let text = "kind: volume\nmeta: {group: shop, name: data}\n---\n\
                    kind: containers\nmeta: {group: blog, name: db}\n\
                    spec: {image: x, tag: '1', volumes: [{type: volume, name: Used, mountPoint: /a}]}\n";
        let parsed = parse(text, &SourceName::new("test.yaml")).documents;
        let mut definitions: Vec<Definition> = parsed.into_iter().map(|it| it.definition).collect();
        for name in ["Used", "unused", "written"] {
            definitions
                .push(to_definition(name, "", [].into(), &[].into(), &"a".repeat(64)).unwrap());
        }
        let record = |group: &str, kind, source: &str| {
            let (source, since) = (source.to_owned(), Timestamp::UNIX_EPOCH);
            let (mount_point, name) = ("/a".to_owned(), String::new());
            let volumes = vec![LocatedVolume {
                kind,
                source,
                mount_point,
                name,
                node: 2,
                since,
                is_discarded: false,
                facts: smr_model::VolumeFacts::default(),
            }];
            (ReplicaKey::new(group, "c0123456789ab", 1), ReplicaVolumes { volumes })
        };
        let records = [
            record("shop", VolumeOrigin::Volume, "written"),
            record(docker_names::GROUP, VolumeOrigin::Image, "c.a"),
        ];
        let list = NodeVolumes {
            shared: std::collections::BTreeSet::new(),
            revision: 1,
            volumes: [("foreign".to_owned(), ListedVolume::default())].into(),
        };
        let objects: Vec<_> = definitions.iter().map(|it| (it, Timestamp::UNIX_EPOCH)).collect();
        let volumes = collect(&objects, &records.into(), &[(1, list)].into());
        assert_eq!(
            volumes.keys().collect::<Vec<_>>(),
            ["Used", "c.a", "foreign", "shop-data", "unused", "written"]
        );
        let prunable: Vec<_> =
            volumes.iter().filter(|(_, it)| it.is_prunable()).map(|(name, _)| name).collect();
        assert_eq!(prunable, ["c.a", "unused"]);
        assert_eq!(volumes["written"].nodes, [2].into());
    }

    #[test]
    fn a_label_that_seems_meant_for_smr_is_refused() {
        let create = |label: &str| {
            to_definition("data", "", [].into(), &[(label.to_owned(), String::new())].into(), "id")
        };
        for label in ["io.smr.backup.to", "io.smr.moveable"] {
            assert!(create(label).unwrap_err().0.contains(label), "{label}");
        }
        assert!(create("com.example.backup").is_ok() && create(ANONYMOUS_LABEL).is_ok());
    }

    #[test]
    fn a_name_that_an_engine_would_refuse_is_refused() {
        for name in ["", "a", "a/b", "-ab", "a((b", &"a".repeat(256)] {
            assert!(to_definition(name, "", [].into(), &[].into(), "id").is_err(), "{name}");
        }
    }
}
