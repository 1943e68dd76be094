//! Two things that a first release does differently from Compose: a container gets a generated name, and a
//! directory that is applied from a laptop becomes a new volume.
//!
//! Most files have one of them, and their owners do not mind. So the plan only states them, and a warning
//! needs a sign that something relies on the name, or that a server has the directory.

use smr_model::{
    Definition, DirectoryMount, Kind, Neighbour, ObjectKey, ReplicaKey, Spec, full_image_name,
    spec::ContainersSpec,
};
use smr_wire::{ApplyResponse, NodeNeighbours, Warning};

use crate::{ProjectData, containers};

impl ProjectData {
    /// Adds them to a response that has its releases and services. `nodes` have the containers that are not
    /// the cluster's, if those were listed.
    pub(crate) fn report_differences(
        &self,
        all: &[&Definition],
        nodes: Option<&[NodeNeighbours]>,
        response: &mut ApplyResponse,
    ) {
        let neighbours: Vec<(&str, &Neighbour)> = (nodes.unwrap_or_default().iter())
            .flat_map(|node| node.containers.iter().map(|it| (node.node.as_str(), it)))
            .collect();
        let mut warnings = Vec::new();

        for mount in &self.starting_empty {
            if let Some(release) = response.releases.iter_mut().find(|it| it.group == mount.group) {
                release.empty_directories.insert(mount.written.clone());
            }
            warnings.extend(left_directory(mount, all, &neighbours));
        }

        for (key, name) in &self.unused_names {
            let generated = ReplicaKey::new(&key.group, &key.name, 1).generated_name();
            if let Some(service) = response.services.iter_mut().find(|it| it.key == *key) {
                service.rollout = format!("Docker knows it as {generated}");
            }
            warnings.extend(reliance_on(name, all, &neighbours).map(|reliance| {
                format!("{reliance}, but `container_name` becomes a host name only; give Docker `{generated}` instead")
            }));
        }

        response.warnings.extend(warnings.into_iter().map(|message| Warning { message }));
    }
}

/// Warns if a container of the same image has a directory of that name at the same path.
fn left_directory(
    mount: &DirectoryMount,
    all: &[&Definition],
    neighbours: &[(&str, &Neighbour)],
) -> Option<String> {
    let key = ObjectKey::new(Kind::Containers, &mount.group, &mount.service);
    let repository =
        |image: &str| full_image_name(image).rsplit_once(':').map(|(name, _)| name.to_owned());
    let own = repository(&containers(all.iter().find(|it| it.key() == key)?)?.image);
    let suffix = format!("/{}", mount.path.trim_start_matches("../").trim_start_matches("~/"));

    let mut same = neighbours.iter().filter(|(_, it)| repository(&it.image) == own);
    same.find_map(|(node, neighbour)| {
        let mut mounts = neighbour.mounts.iter().filter(|it| it.target == mount.mount_point);
        let source = &mounts.find(|it| it.source.ends_with(&suffix))?.source;
        Some(format!(
            "a new volume starts empty for `{}`, although the container `{}` has data in `{source}` on `{node}`; \
             to use that, apply the project on that server",
            mount.written, neighbour.name
        ))
    })
}

/// Describes what would ask an engine for the container `name`. On a network, the name works.
fn reliance_on(
    name: &str,
    all: &[&Definition],
    neighbours: &[(&str, &Neighbour)],
) -> Option<String> {
    if let Some((node, _)) = neighbours.iter().find(|(_, it)| it.name == name) {
        return Some(format!("scripts on `{node}` find another container as `{name}`"));
    }

    let is_caller = |spec: &ContainersSpec| spec.has_engine_socket() && mentions(spec, name, all);
    let caller = all.iter().find(|it| containers(it).is_some_and(is_caller))?;
    Some(format!("`{}` has Docker's socket and mentions `{name}`", caller.key().service()))
}

/// Returns whether a service has a name in its command, its variables or its files.
fn mentions(spec: &ContainersSpec, name: &str, all: &[&Definition]) -> bool {
    let is_mounted = |object: &String| {
        spec.resources.iter().any(|it| it.name == *object)
            || spec.volumes.iter().any(|it| it.name == *object)
    };
    let files = all.iter().filter_map(|it| match &it.spec {
        Spec::Resource(files) if is_mounted(&it.meta.name) => Some(files.data.values()),
        _ => None,
    });

    let texts = spec.entrypoint.iter().chain(&spec.args).chain(&spec.envs).chain(files.flatten());
    let is_separator = |it: char| !it.is_alphanumeric() && !"-_.".contains(it);
    texts.flat_map(|text| text.split(is_separator)).any(|word| word == name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::{SourceName, parse};
    use smr_wire::AppliedRelease;

    use super::*;

    /// Plans `db`, which is called `orders` and mounts `./data`, beside a service and a neighbour.
    fn report(other: &str, neighbour: &serde_json::Value) -> ApplyResponse {
        let text = format!(
            "kind: containers\nmeta: {{group: shop, name: db}}\nspec: {{image: postgres, tag: '18'}}\n---\n\
             kind: containers\nmeta: {{group: shop, name: cron}}\nspec: {{image: cron, tag: '1', {other}}}\n"
        );
        let documents = parse(&text, &SourceName::new("test")).documents;
        let all: Vec<_> = documents.iter().map(|it| &it.definition).collect();

        let mount = DirectoryMount {
            group: "shop".to_owned(),
            service: "db".to_owned(),
            mount_point: "/db".to_owned(),
            path: "data".to_owned(),
            written: "./data".to_owned(),
            ..DirectoryMount::default()
        };
        let unused_names = [(all[0].key(), "orders".to_owned())].into();
        let data =
            ProjectData { starting_empty: vec![mount], unused_names, ..ProjectData::default() };

        let node =
            serde_json::from_value(json!({"node": "n1", "containers": [neighbour]})).unwrap();
        let releases =
            vec![AppliedRelease { group: "shop".to_owned(), ..AppliedRelease::default() }];
        let mut response = ApplyResponse { releases, ..ApplyResponse::default() };
        data.report_differences(&all, Some(&[node]), &mut response);
        response
    }

    #[test]
    fn a_directory_is_a_warning_only_if_a_server_has_it() {
        let warnings = |image: &str, source: &str| {
            let mounts = json!([{"source": source, "target": "/db"}]);
            let response = report("", &json!({"image": image, "mounts": mounts}));
            assert!(response.releases[0].empty_directories.contains("./data"));
            response.warnings.len()
        };

        assert_eq!(warnings("postgres:17", "/srv/old/data"), 1);
        assert_eq!(warnings("redis:8", "/srv/old/data"), 0);
        assert_eq!(warnings("postgres:17", "/srv/old/metadata"), 0);
    }

    #[test]
    fn a_container_name_is_a_warning_only_if_something_asks_an_engine_for_it() {
        let warnings =
            |other: &str, name: &str| report(other, &json!({"name": name})).warnings.len();
        let socket = "volumes: [{type: bind, hostPath: /var/run/docker.sock, mountPoint: /var/run/docker.sock}]";

        assert_eq!(warnings(&format!("args: [docker exec orders pg_dump], {socket}"), "other"), 1);
        assert_eq!(
            warnings(&format!("args: [docker exec old-orders pg_dump], {socket}"), "other"),
            0
        );
        assert_eq!(warnings("args: [pg_dump -h orders]", "other"), 0);
        assert_eq!(warnings("", "orders"), 1);
    }
}
