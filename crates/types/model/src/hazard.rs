//! Settings that are known to give a wrong result, a loss or a leak, and that earlier versions accepted.
//!
//! An ordinary validation error would also refuse the scale or rollback of an object that is already stored
//! with such a setting. Hazards are therefore found apart from [`validate`](crate::validate()), and each
//! reader has its own rule:
//!
//! | Reader | Rule |
//! |---|---|
//! | [`parse`](crate::parse), for files | each hazard is an error |
//! | a patch, or a request of a Docker client | [`new_hazard`] refuses those that the stored object lacks |
//! | a removal, restart or rollback | none is refused |
//! | `status` and alerts | each hazard of a stored object is a problem |

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use crate::{
    Definition, Kind, ObjectKey, PortRange, Protocol, Spec,
    own_names::{NamePlace, RENAME_LABEL, label_mistake},
    port_ranges,
    schedule::pipes::has_unchecked_pipe,
    spec::{
        BackupMode, ContainersSpec, Port, Route, SpreadKind, Strategy, UpdateOrder, Volume,
        VolumeType,
    },
};

/// One such setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hazard {
    /// What is wrong, whichever position the setting has in its list.
    cause: Cause,
    /// The field, for example `spec.ports[2]`.
    pub path: String,
    /// What happens. It has no confidential value, because viewers read it.
    pub message: String,
    /// The way out.
    pub hint: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Cause {
    PipeInDump,
    PipeInLoad,
    VolumesBesideDump,
    ExcludesEverything,
    PortBesideGuard { port: String, route: String },
    AllPortsBesideGuard { route: String },
    AllowsEverybody { route: String },
    AddressOnHostNetwork { port: String },
    SubPath { mount_point: String },
    HostPathOfTmpfs { mount_point: String },
    UrlBesideCommand,
    UnreadLabel { label: String },
    Nodes,
    AgentsOfUniform,
    DatabaseWithReplicas { mount_point: String },
    DatabaseStartsFirst { mount_point: String },
    HashAsPassword,
    EmptyPassword { route: String },
    MissingRclone,
}

impl Hazard {
    /// The kinds whose objects can have one.
    pub const KINDS: [Kind; 3] = [Kind::Containers, Kind::Httpauth, Kind::Backuptarget];

    /// Returns whether it is none of these hazards of the stored object.
    pub fn is_new(&self, stored: &[Self]) -> bool {
        stored.iter().all(|known| known.cause != self.cause)
    }
}

/// Returns the hazards of a definition.
pub fn hazards(definition: &Definition) -> Vec<Hazard> {
    let mut found = Hazards::default();

    match &definition.spec {
        Spec::Containers(spec, init) => {
            found.check_backup(spec);
            found.check_dump(spec, &[]);
            found.check_guards(spec);
            found.check_host_network(spec);
            found.check_labels(spec);
            found.check_placement(spec);
            found.check_probes(spec);
            found.check_database(spec);
            found.check_mounts(spec, "spec");
            if let Some(init) = init {
                found.check_mounts(init, "initContainer");
            }
        }
        Spec::Httpauth(spec) if crate::htpasswd::is_hash(&spec.password) => found.add(
            Cause::HashAsPassword,
            "spec.password",
            "is a hash, but counts as the password itself, so anybody who reads it can log in",
            "write `htpasswd: NAME:HASH` instead of `username` and `password`",
        ),
        Spec::Backuptarget(spec) if spec.url.starts_with("rclone:") && spec.image.is_empty() => {
            found.add(
                Cause::MissingRclone,
                "spec.url",
                "needs rclone, which the default image lacks, so every backup fails",
                "set `image` to one with restic and rclone",
            );
        }
        _ => {}
    }
    found.0
}

/// Returns the first hazard of `wanted` that `stored` does not have.
pub fn new_hazard(wanted: &Definition, stored: Option<&Definition>) -> Option<Hazard> {
    let known = stored.map(hazards).unwrap_or_default();
    hazards(wanted).into_iter().find(|hazard| hazard.is_new(&known))
}

/// Returns the hazard of a dump beside the volumes that only the image declares, which no file shows.
pub fn dump_hazard(spec: &ContainersSpec, volumes_of_image: &[String]) -> Option<Hazard> {
    let mut found = Hazards::default();
    found.check_dump(spec, volumes_of_image);
    found.0.pop()
}

/// Returns the routes of a definition whose `auth` names one of the `httpauth` objects that
/// [lack a password](Definition::lacks_password). Such an object alone is no hazard, because Git servers
/// take a token as the user name.
pub fn login_hazards(
    definition: &Definition,
    without_password: &BTreeSet<ObjectKey>,
) -> Vec<Hazard> {
    let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
    let mut found = Hazards::default();

    for (index, route) in spec.routes.iter().enumerate() {
        let login =
            route.auth.as_ref().map(|it| ObjectKey::new(Kind::Httpauth, &it.group, &it.name));
        if let Some(login) = login.filter(|key| without_password.contains(key)) {
            found.add(
                Cause::EmptyPassword { route: route.key() },
                format!("spec.routes[{index}].auth"),
                format!(
                    "`{}` would be open without a password, because `{}` has an empty one",
                    route.key(),
                    login.short()
                ),
                "give it a `password`, or remove `auth`",
            );
        }
    }
    found.0
}

impl Definition {
    /// Returns whether it is an `httpauth` object whose user has an empty password.
    pub fn lacks_password(&self) -> bool {
        matches!(&self.spec, Spec::Httpauth(it) if !it.username.is_empty() && it.password.is_empty())
    }
}

#[derive(Default)]
struct Hazards(Vec<Hazard>);

impl Hazards {
    fn add(
        &mut self,
        cause: Cause,
        path: impl Into<String>,
        message: impl AsRef<str>,
        hint: &'static str,
    ) {
        let message = crate::visible::escape_invisible(message.as_ref());
        self.0.push(Hazard { cause, path: path.into(), message, hint });
    }

    fn check_backup(&mut self, spec: &ContainersSpec) {
        let Some(backup) = &spec.backup else { return };

        // A later negation includes some files again.
        let mut last = backup.exclude.iter().rev().take_while(|it| !it.starts_with('!'));
        if backup.mode != BackupMode::Dump
            && let Some(pattern) = last.find(|it| matches_everything(it))
        {
            self.add(
                Cause::ExcludesEverything,
                "spec.backup.exclude",
                format!("`{pattern}` matches every file, so the backup would save nothing"),
                "name only what to leave out, such as `*.tmp`; or remove the backup",
            );
        }
        if has_unchecked_pipe(&backup.dump) {
            self.add(
                Cause::PipeInDump,
                "spec.backup.dump",
                "has a pipe, so a failed dump could count as a backup",
                "restic compresses by itself; or write `[bash, -o, pipefail, -c, SCRIPT]`, on Alpine with `sh`",
            );
        }
        if has_unchecked_pipe(&backup.load) {
            self.add(
                Cause::PipeInLoad,
                "spec.backup.load",
                "has a pipe, so a failed load could count as a restore",
                "write `[bash, -o, pipefail, -c, SCRIPT]`, on Alpine with `sh`",
            );
        }
    }

    fn check_dump(&mut self, spec: &ContainersSpec, of_image: &[String]) {
        let volumes = spec.volumes_of_dump(of_image);
        if volumes.len() > 1 {
            self.add(
                Cause::VolumesBesideDump,
                "spec.backup.mode",
                format!(
                    "saves only what `dump` prints, but the service has data in `{}`",
                    volumes.join("` and `")
                ),
                "`mode: pause` saves all their files; or list the paths that the dump lacks in `exclude`",
            );
        }
    }

    fn check_guards(&mut self, spec: &ContainersSpec) {
        let routes = spec.routes.iter().take(crate::validate::MAX_ROUTES);

        for (index, route) in routes.enumerate() {
            let mut networks = route.allowed_networks().into_iter().flatten();
            if let Some(all) = networks.find(|it| it.prefix_len() == 0 && !route.has_login()) {
                self.add(
                    Cause::AllowsEverybody { route: route.key() },
                    format!("spec.routes[{index}].allow"),
                    format!("`{all}` admits everybody"),
                    "list the networks of your visitors, or remove `allow`",
                );
            }

            if spec.engine.publish_all && route.is_guarded() && route.uses_replicas() {
                self.add(
                    Cause::AllPortsBesideGuard { route: route.key() },
                    "spec.publishAll",
                    format!("publishes ports that bypass the guard of `{}`", route.key()),
                    "a route needs no published port; publish only the others, by their numbers",
                );
            }

            for port in ports_beside_guard(route, spec).take(MAX_PORTS_PER_ROUTE) {
                self.add(
                    Cause::PortBesideGuard { port: port.host.clone(), route: route.key() },
                    format!("spec.routes[{index}]"),
                    format!(
                        "the published port `{}` bypasses the guard of `{}`: everybody who reaches a node is served",
                        port.host,
                        route.key()
                    ),
                    "a route needs no published port; remove it, or bind it to `127.0.0.1`",
                );
            }
        }
    }

    fn check_host_network(&mut self, spec: &ContainersSpec) {
        let has_address =
            |(_, range): &(&Port, PortRange)| address(range).is_some_and(|it| !it.is_unspecified());

        if spec.network_mode == "host"
            && let Some((port, _)) = port_ranges(&spec.ports).find(has_address)
        {
            self.add(
                Cause::AddressOnHostNetwork { port: port.host.clone() },
                "spec.ports",
                format!("`{}` limits no address with `network_mode: host`", port.host),
                "remove `network_mode`; or remove the port, and set the address in the application",
            );
        }
    }

    fn check_labels(&mut self, spec: &ContainersSpec) {
        for label in spec.labels.keys() {
            if let Some(message) = label_mistake(label, NamePlace::Service) {
                let cause = Cause::UnreadLabel { label: label.clone() };
                self.add(cause, "spec.labels", message, RENAME_LABEL);
            }
        }
    }

    fn check_placement(&mut self, spec: &ContainersSpec) {
        if !spec.nodes.is_empty() {
            self.add(
                Cause::Nodes,
                "spec.nodes",
                "has no effect, so replicas would run on other nodes",
                "write `placement: {constraints: [node.hostname == NAME]}`",
            );
        }

        let spread = spec.spread.as_ref();
        if spread.is_some_and(|it| it.spread == SpreadKind::Uniform && !it.agents.is_empty()) {
            self.add(
                Cause::AgentsOfUniform,
                "spec.spread.agents",
                "has no effect with `uniform`, so replicas would run on other nodes",
                "write `spread: specific`, or remove `agents`",
            );
        }
    }

    fn check_probes(&mut self, spec: &ContainersSpec) {
        for (field, probe) in spec.probes() {
            if !probe.command.is_empty() && !probe.url.is_empty() {
                self.add(
                    Cause::UrlBesideCommand,
                    format!("spec.{field}"),
                    "`url` is never checked when `command` is set",
                    "make them two checks, or remove one",
                );
            }
        }
    }

    fn check_database(&mut self, spec: &ContainersSpec) {
        let starts_first =
            spec.update.as_ref().is_some_and(|it| it.order == Some(UpdateOrder::StartFirst));

        for volume in spec.volumes.iter().filter(|it| is_database_storage(&spec.image, it)) {
            let mount_point = volume.mount_point.clone();
            let message = format!(
                "two database servers on one `{mount_point}` would overwrite each other's data"
            );

            if spec.has_writers_on_one_node(volume) {
                let hint = "keep one replica; for a cluster, `x-members` gives each replica a volume of its own";
                self.add(
                    Cause::DatabaseWithReplicas { mount_point },
                    "spec.replicas",
                    message,
                    hint,
                );
            } else if starts_first {
                let hint = "remove `order`, so that the old server stops first";
                self.add(
                    Cause::DatabaseStartsFirst { mount_point },
                    "spec.update.order",
                    message,
                    hint,
                );
            }
        }
    }

    fn check_mounts(&mut self, spec: &ContainersSpec, root: &str) {
        for (index, volume) in spec.volumes.iter().enumerate() {
            let mount_point = || volume.mount_point.clone();

            if !matches!(volume.sub_path.as_str(), "" | "/") {
                self.add(
                    Cause::SubPath { mount_point: mount_point() },
                    format!("{root}.volumes[{index}].subPath"),
                    "has no effect, so the container gets the whole volume",
                    "remove it to keep that; `subdirectory` mounts only one directory",
                );
            }
            if volume.kind == VolumeType::Tmpfs && !volume.host_path.is_empty() {
                self.add(
                    Cause::HostPathOfTmpfs { mount_point: mount_point() },
                    format!("{root}.volumes[{index}].hostPath"),
                    "has no effect on `tmpfs`, whose files are lost when the container stops",
                    "write `type: bind`, or remove `hostPath`",
                );
            }
        }
    }
}

/// Returns whether a pattern of `exclude` matches every file, wherever the volumes are mounted.
fn matches_everything(pattern: &str) -> bool {
    let names: Vec<&str> = pattern.split('/').filter(|it| !matches!(*it, "" | ".")).collect();
    let is_any_name =
        |name: &str| name.contains('*') && matches!(&*name.replace('*', ""), "" | "?");

    (pattern.starts_with('/') || !names.is_empty())
        && names.iter().all(|name| is_any_name(name))
        && names.iter().filter(|name| **name != "**").count() <= 1
}

/// Returns whether a well-known database may keep its files at this path, whatever is mounted there.
pub fn is_database_directory(image: &str, mount_point: &str) -> bool {
    let mount_point = mount_point.to_owned();
    is_database_storage(
        image,
        &Volume { kind: VolumeType::Volume, mount_point, ..Volume::default() },
    )
}

/// Returns whether a well-known database keeps its files in a mount. The lock files of most of them name
/// a process, and so do not keep out a server in another container.
fn is_database_storage(image: &str, volume: &Volume) -> bool {
    const DIRECTORIES: [&str; 3] = ["/var/lib/postgresql", "/var/lib/mysql", "/data/db"];
    const IMAGES: [&str; 6] = ["postgres", "mysql", "mariadb", "mongo", "redis", "valkey"];

    let (path, image) = (Path::new(&volume.mount_point), crate::full_image_name(image));
    let name = image.rsplit('/').next().and_then(|it| it.split(':').next()).unwrap_or_default();
    let is_usual_path = DIRECTORIES.iter().any(|directory| path.starts_with(directory));
    let is_server = IMAGES.contains(&name);

    // The other host paths of these images are usually configurations and scripts.
    !volume.read_only
        && match volume.kind {
            VolumeType::Volume => is_usual_path || is_server,
            VolumeType::Bind => is_usual_path || (is_server && path == Path::new("/data")),
            VolumeType::Tmpfs | VolumeType::Files => false,
        }
}

impl ContainersSpec {
    /// Returns whether several replicas may run on one node and write to the same files of this mount.
    pub(crate) fn has_writers_on_one_node(&self, volume: &Volume) -> bool {
        let is_one_per_node = self
            .placement
            .as_ref()
            .is_some_and(|it| it.strategy == Some(Strategy::Global) || it.max_per_node == Some(1));

        matches!(volume.kind, VolumeType::Volume | VolumeType::Bind)
            && !volume.read_only
            && self.replica_count() > 1
            && !is_one_per_node
            && !self.has_one_member_per_node()
            && !volume.is_per_replica()
    }
}

/// Bounds the length of the list for a definition with thousands of ports.
const MAX_PORTS_PER_ROUTE: usize = 8;

/// Returns the published ports through which strangers reach the container's port of a guarded route.
fn ports_beside_guard<'s>(
    route: &Route,
    spec: &'s ContainersSpec,
) -> impl Iterator<Item = &'s Port> + use<'s> {
    let is_guarded = route.is_guarded() && route.uses_replicas();
    let guarded_port = route.container_port(&spec.ports).filter(|_| is_guarded);

    let is_open = move |(port, range): &(&Port, PortRange)| {
        range.protocol == Protocol::Tcp
            && guarded_port.is_some_and(|number| range.container.contains(&number))
            && !port.host.is_empty()
            && port.allow.is_empty()
            && !address(range).is_some_and(|it| it.is_loopback())
    };
    port_ranges(&spec.ports).filter(is_open).map(|(port, _)| port)
}

fn address(range: &PortRange) -> Option<IpAddr> {
    range.host_ip.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(ports: Value) -> Definition {
        let routes = json!([{"host": "a.test", "port": "80", "allow": ["10.0.0.0/8"]}]);
        let spec = json!({"image": "web", "ports": ports, "routes": routes});
        let meta = json!({"group": "shop", "name": "web"});
        serde_json::from_value(json!({"kind": "containers", "meta": meta, "spec": spec})).unwrap()
    }

    #[test]
    fn a_port_beside_a_guard_needs_a_loopback_address_or_its_own_allow() {
        for (port, is_hazard) in [
            (json!({"container": "80", "host": "8080"}), true),
            (json!({"container": "79-81", "host": "10.0.0.1:8079-8081"}), true),
            (json!({"container": "80", "host": "127.0.0.1:8080"}), false),
            (json!({"container": "80", "host": "8080", "allow": ["0.0.0.0/0"]}), false),
            (json!({"container": "22", "host": "2222"}), false),
            (json!({"container": "80"}), false),
        ] {
            assert_eq!(!hazards(&service(json!([port]))).is_empty(), is_hazard, "{port}");
        }
    }

    #[test]
    fn replicas_of_a_database_need_a_volume_each() {
        for (image, replicas, name, mount_point, is_hazard) in [
            ("redis:7", 2, "data", "/data", true),
            ("registry.test:5000/valkey/valkey", 3, "data", "/data/", true),
            ("own-postgres", 2, "data", "/var/lib/postgresql/data", true),
            ("mariadb", 2, "data", "/var/lib/mysql", true),
            ("mariadb", 1, "data", "/var/lib/mysql", false),
            ("mariadb", 2, "data-(( .index ))", "/var/lib/mysql", false),
            ("redis:7", 2, "data", "/store", true),
            ("web", 2, "data", "/var/lib/mysql-files", false),
            ("web", 2, "data", "/data", false),
        ] {
            let volumes = json!([{"type": "volume", "name": name, "mountPoint": mount_point}]);
            let spec = json!({"image": image, "replicas": replicas, "volumes": volumes});
            let meta = json!({"group": "shop", "name": "db"});
            let document = json!({"kind": "containers", "meta": meta, "spec": spec});

            let found = hazards(&serde_json::from_value(document).unwrap());
            assert_eq!(!found.is_empty(), is_hazard, "{spec}");
        }
    }

    #[test]
    fn a_database_does_not_start_beside_its_predecessor() {
        let paths = |image, order| {
            let volumes = json!([{"type": "volume", "name": "data", "mountPoint": "/data"}]);
            let spec = json!({"image": image, "update": {"order": order}, "volumes": volumes});
            let document = json!({"kind": "containers", "meta": {"group": "shop", "name": "db"}, "spec": spec});
            let found = hazards(&serde_json::from_value(document).unwrap());
            found.into_iter().map(|it| it.path).collect::<Vec<_>>()
        };

        assert_eq!(paths("redis", "start-first"), ["spec.update.order"]);
        assert!(paths("redis", "stop-first").is_empty() && paths("web", "start-first").is_empty());
    }

    #[test]
    fn a_backup_may_not_exclude_every_file() {
        let is_hazard = |exclude: &str| {
            let exclude: Vec<&str> = exclude.split(' ').collect();
            let spec = json!({"image": "web", "backup": {"to": "ops/offsite", "exclude": exclude}});
            let meta = json!({"group": "shop", "name": "web"});
            let document = json!({"kind": "containers", "meta": meta, "spec": spec});
            !hazards(&serde_json::from_value(document).unwrap()).is_empty()
        };

        for exclude in ["*", "**", "/", "/*", "/**", "**/*", "./*", "?*", "a *", "!a *"] {
            assert!(is_hazard(exclude), "{exclude}");
        }
        for exclude in ["*.tmp", "*/*", "/cache/*", ".", "?", "* !*.db"] {
            assert!(!is_hazard(exclude), "{exclude}");
        }
    }

    #[test]
    fn a_misspelt_label_is_a_hazard() {
        for (label, count) in [("io.smr.moveable", 1), ("io.smr.movable", 0)] {
            let mut definition = service(json!([]));
            let Spec::Containers(spec, _) = &mut definition.spec else { unreachable!() };
            spec.labels.insert(label.to_owned(), "/data".to_owned());
            assert_eq!(hazards(&definition).len(), count, "{label}");
        }
    }

    #[test]
    fn publishing_all_ports_bypasses_a_guard() {
        let mut definition = service(json!([]));
        let Spec::Containers(spec, _) = &mut definition.spec else { unreachable!() };
        spec.engine.publish_all = true;
        assert_eq!(hazards(&definition)[0].path, "spec.publishAll");
    }

    #[test]
    fn a_stored_hazard_may_move_but_admits_no_second_one() {
        let port = |container, host| json!({"container": container, "host": host});
        let stored = service(json!([port("80", "8080")]));

        let moved = service(json!([port("22", "2222"), port("80", "8080")]));
        assert_eq!(new_hazard(&moved, Some(&stored)), None);
        assert!(new_hazard(&moved, None).is_some());

        let second = service(json!([port("80", "8080"), port("80", "8081")]));
        assert!(new_hazard(&second, Some(&stored)).unwrap().message.contains("8081"));
    }
}
