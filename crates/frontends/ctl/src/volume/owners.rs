//! The replicas that have a project's data, and what the project's owner should know about that.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::Value;
use smr_cli_runtime::{error::Error, settings::Settings};
use smr_client::Client;
use smr_model::{
    ReplicaKey, ReplicaStatus, Serving, annotations::STEP_OF, docker_names::GROUP, is_same_path,
    project_group,
};
use smr_wire::{Object, ObjectQuery, ReplicaQuery, VolumeView};

/// A replica that data pins to a node.
pub(super) struct Owner {
    pub(super) key: ReplicaKey,
    /// At least one.
    pub(super) volumes: Vec<VolumeView>,
    /// The `spec` of its definition.
    spec: Value,
    is_step: bool,
    /// Whether it is meant to run now.
    pub(super) serves: bool,
}

impl Owner {
    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.key.group, self.key.generated_name())
    }

    /// Returns whether it seems to be a member of a cluster: another replica runs the same program on
    /// its own data. Members stand in for each other, so they belong on different nodes.
    pub(super) fn is_member(&self, all: &[Self]) -> bool {
        let is_peer = |other: &Self| {
            let pairs =
                || self.volumes.iter().flat_map(|a| other.volumes.iter().map(move |b| (a, b)));
            other.serves
                && ["image", "tag"].iter().all(|field| self.spec[field] == other.spec[field])
                && pairs().any(|(a, b)| is_same_path(&a.mount_point, &b.mount_point))
                && !pairs().any(|(a, b)| is_same_volume(a, b))
        };
        !self.is_step && all.iter().any(is_peer)
    }
}

fn is_same_volume(a: &VolumeView, b: &VolumeView) -> bool {
    a.node_id == b.node_id && a.source == b.source
}

/// Returns the owners in the project that an argument names. A single replica is not treated as a project.
pub(super) async fn of_argument(
    settings: &Settings,
    text: &str,
) -> Result<Option<Vec<Owner>>, Error> {
    let group = project_group(text);
    if text.contains('/') || group == GROUP {
        return Ok(None);
    }

    let client = settings.client()?.for_group(Some(&group));
    let replicas = client.replicas(&ReplicaQuery::default()).await?.items;
    if replicas.iter().all(|it| it.key == replicas[0].key) {
        return Ok(None);
    }
    Ok(Some(read(&client, &group, &replicas).await?))
}

async fn read(
    client: &Client,
    group: &str,
    replicas: &[ReplicaStatus],
) -> Result<Vec<Owner>, smr_client::Error> {
    let query = ObjectQuery {
        kind: Some("containers".to_owned()),
        group: Some(group.to_owned()),
        ..ObjectQuery::default()
    };
    let (objects, volumes) = tokio::try_join!(client.objects(&query), client.volumes())?;
    Ok(owners(&objects.items, &volumes.items, replicas))
}

fn owners(objects: &[Object], volumes: &[VolumeView], replicas: &[ReplicaStatus]) -> Vec<Owner> {
    let mut owners: Vec<Owner> = Vec::new();
    for volume in volumes.iter().filter(|it| it.pins) {
        let name = volume.replica.strip_prefix(&format!("{}-", volume.group));
        let Some((name, index)) = name.and_then(|it| it.rsplit_once('-')) else { continue };
        let object = objects.iter().find(|it| it.key.group == volume.group && it.key.name == name);
        let (Some(object), Ok(index)) = (object, index.parse::<u32>()) else { continue };

        let key = ReplicaKey::new(&volume.group, name, index);
        if let Some(owner) = owners.iter_mut().find(|it| it.key == key) {
            owner.volumes.push(volume.clone());
            continue;
        }

        let is_step = !object.definition["meta"]["annotations"][STEP_OF].is_null();
        let is_running = |status: &ReplicaStatus| {
            let state = status.reported_serving_state(Timestamp::now());
            status.key == key && !matches!(state, Serving::Finished | Serving::Stopped)
        };
        let serves = !is_step && replicas.iter().any(is_running);
        let spec = object.definition["spec"].clone();
        owners.push(Owner { key, volumes: vec![volume.clone()], spec, is_step, serves });
    }
    owners
}

/// Says after a release what could lose the project's data. The release is done, so a failure is ignored.
pub(crate) async fn print_risks(settings: &Settings, client: &Client, group: &str) {
    let client = &client.for_group(Some(group));
    let replicas = client.replicas(&ReplicaQuery::default()).await.map(|it| it.items);
    let owners = read(client, group, &replicas.unwrap_or_default()).await.unwrap_or_default();
    for line in risks(group, &owners) {
        settings.printer.note(line);
    }
}

fn risks(group: &str, owners: &[Owner]) -> Vec<String> {
    let nodes_of = |owners: &[&Owner]| -> Vec<String> {
        let nodes = owners.iter().flat_map(|it| &it.volumes).map(|it| it.node.clone());
        nodes.filter(|it| !it.is_empty()).collect::<BTreeSet<_>>().into_iter().collect()
    };
    let mut lines = Vec::new();

    // Once a project has a backup, what it leaves out may be a choice. `status` lists that.
    let services: Vec<&Owner> = owners.iter().filter(|it| !it.is_step).collect();
    let has_backup = services.iter().any(|it| !it.spec["backup"].is_null());
    let nodes = nodes_of(&services).join(" and ");
    if !has_backup && !nodes.is_empty() {
        let has_only_directories =
            services.iter().flat_map(|it| &it.volumes).all(|it| it.origin == "bind");
        let other = if has_only_directories { ", or `:ro` where it only reads" } else { "" };
        lines.push(format!(
            "{group} keeps its data on {nodes}, without a backup; add `x-backup`{other}"
        ));
    }

    let mut copied = services;
    copied.retain(|it| it.spec["standby"]["together"] == true && !it.is_member(owners));
    if let nodes @ [first, _, ..] = &nodes_of(&copied)[..] {
        lines.push(format!(
            "{group} keeps its data on {}, so its standbys are of different moments; \
             `smrctl volume move {group} {first}` joins them",
            nodes.join(" and ")
        ));
    }
    lines
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the volume of a replica of `shop` on the node `nN`.
    pub(crate) fn volume(service: &str, source: &str, node: u64) -> VolumeView {
        let view = json!({"group": "shop", "replica": format!("shop-{service}-1"), "type": "volume",
            "source": source, "mountPoint": "/data", "nodeId": node, "node": format!("n{node}"),
            "since": Timestamp::UNIX_EPOCH, "pins": true});
        serde_json::from_value(view).unwrap()
    }

    fn owner(service: &str, source: &str, node: u64, spec: Value) -> Owner {
        let (key, volumes) =
            (ReplicaKey::new("shop", service, 1), vec![volume(service, source, node)]);
        Owner { key, volumes, spec, is_step: false, serves: true }
    }

    #[test]
    fn only_one_program_on_separate_volumes_makes_members() {
        let all = [
            owner("a", "a", 1, json!({"image": "etcd"})),
            owner("b", "b", 2, json!({"image": "etcd"})),
            owner("web", "files", 1, json!({"image": "app"})),
            owner("worker", "files", 1, json!({"image": "app"})),
        ];
        let found: Vec<bool> = all.iter().map(|it| it.is_member(&all)).collect();
        assert_eq!(found, [true, true, false, false]);
    }

    #[test]
    fn a_release_names_data_without_a_backup_and_standbys_of_different_moments() {
        let bare = [owner("db", "data", 2, json!({}))];
        assert_eq!(
            risks("shop", &bare),
            ["shop keeps its data on n2, without a backup; add `x-backup`"]
        );
        assert_eq!(risks("shop", &[]), Vec::<String>::new());
        let [mut directory] = bare;
        directory.volumes[0].origin = "bind".to_owned();
        assert!(risks("shop", &[directory])[0].ends_with("`:ro` where it only reads"));

        let spec =
            |image: &str| json!({"image": image, "backup": {}, "standby": {"together": true}});
        let on =
            |node| [owner("db", "data", 1, spec("db")), owner("web", "files", node, spec("web"))];
        assert_eq!(risks("shop", &on(1)), Vec::<String>::new());
        assert!(risks("shop", &on(2)).concat().contains("`smrctl volume move shop n1`"));
    }
}
