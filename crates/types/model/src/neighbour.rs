//! The containers on a node's engine that are not the cluster's, and what they keep from its replicas.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    COMPOSE_PROJECT_LABEL, Protocol, PublishedPort, STACK_LABEL, full_image_name, is_system_path,
    project_group, shell_word, visible::escape_invisible,
};

/// A container of Compose, Swarm or `docker run` on a node's engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Neighbour {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether it runs, is paused or is about to be restarted.
    #[serde(rename = "running")]
    pub is_running: bool,
    /// The reference of its image, or the id once the tag means another one.
    pub image: String,
    /// The id of its image.
    pub image_id: String,
    /// Who has created it.
    pub creator: Creator,
    /// Its volumes and bind mounts.
    pub mounts: Vec<NeighbourMount>,
    /// The ports that it publishes while it runs.
    pub ports: Vec<PublishedPort>,
    /// The names of its networks.
    pub networks: BTreeSet<String>,
}

/// The tool that has created a container, according to its labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "tool", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Creator {
    /// Docker Compose.
    Compose {
        /// The project's name.
        project: String,
        /// The service's name; empty for a container of `docker compose run` or of a hook.
        service: String,
        /// The project's directory on the machine that ran Compose.
        directory: String,
    },
    /// Docker Swarm.
    Swarm {
        /// The stack's name; empty for a service without one.
        stack: String,
        /// The service's full name.
        service: String,
    },
    /// Anything else.
    #[default]
    Other,
}

/// A volume or a path that a container mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct NeighbourMount {
    /// The name of a volume, or an absolute path on the host.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether the container cannot write to it.
    pub read_only: bool,
}

/// Returns whether the engine has made up this name for a volume.
pub fn is_anonymous_volume(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns whether Compose or Swarm may have given this name to a project, stack or service.
fn is_tool_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with('-')
        && name.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '_' | '.' | '-'))
}

fn repository(image: &str) -> String {
    let name = full_image_name(image);
    name.rsplit_once(':').map_or(&*name, |(repository, _)| repository).to_owned()
}

impl NeighbourMount {
    /// Returns whether it is a volume, and not a path of the host.
    pub fn is_volume(&self) -> bool {
        !self.source.starts_with('/')
    }

    /// Returns whether the container may keep data in it.
    pub fn is_data(&self) -> bool {
        !self.read_only && !is_system_path(&self.source, false)
    }

    fn from_summary(point: &Value) -> Option<Self> {
        let source = match point["Type"].as_str()? {
            "volume" => text(&point["Name"]),
            "bind" => text(&point["Source"]),
            _ => return None,
        };
        Some(Self { source, target: text(&point["Destination"]), read_only: point["RW"] == false })
    }
}

impl Creator {
    /// A container also has the labels of its image, so their author may be a stranger.
    fn from_labels(labels: &Value) -> Self {
        let label = |name: &str| text(&labels[name]);

        if let Some(service) = labels["com.docker.swarm.service.name"].as_str() {
            let stack = label(STACK_LABEL);
            let is_valid = is_tool_name(service) && (stack.is_empty() || is_tool_name(&stack));
            let service = service.to_owned();
            return if is_valid { Self::Swarm { stack, service } } else { Self::Other };
        }

        // An image that Compose has built passes the project's label on to any container, but not these two.
        let one_off = label("com.docker.compose.oneoff");
        let is_hook = !label("com.docker.compose.hook").is_empty();
        let project = label(COMPOSE_PROJECT_LABEL);
        if !is_tool_name(&project) || (one_off.is_empty() && !is_hook) {
            return Self::Other;
        }

        let is_service = !is_hook && !one_off.eq_ignore_ascii_case("true");
        let service = if is_service { label("com.docker.compose.service") } else { String::new() };
        let directory = label("com.docker.compose.project.working_dir");
        Self::Compose {
            project,
            service: escape_invisible(&service),
            directory: escape_invisible(&directory),
        }
    }

    /// Returns the name of the project or stack.
    pub fn project(&self) -> Option<&str> {
        match self {
            Self::Compose { project, .. } => Some(project),
            Self::Swarm { stack, .. } if !stack.is_empty() => Some(stack),
            Self::Swarm { .. } | Self::Other => None,
        }
    }

    /// Returns the command that moves the container's project into the cluster.
    pub fn take_over_command(&self) -> Option<String> {
        match self {
            Self::Compose { .. } => Some("smrctl apply . --take-over".to_owned()),
            Self::Swarm { stack, .. } if stack.is_empty() => {
                Some("smrctl import swarm moved --take-over".to_owned())
            }
            Self::Swarm { stack, .. } => {
                let stack = shell_word(stack);
                Some(format!("smrctl import swarm {stack} --stack {stack} --take-over"))
            }
            Self::Other => None,
        }
    }
}

impl Neighbour {
    /// Returns the neighbours in an engine's answer to `GET /containers/json`.
    pub fn list(containers: &Value) -> Vec<Self> {
        // A node in its image may publish ports for the cluster.
        let is_own = |labels: &Value| {
            labels["managed"] == "smr" || labels["org.opencontainers.image.title"] == "smr"
        };
        let foreign = items(containers).filter(|summary| !is_own(&summary["Labels"]));

        let mut neighbours: Vec<_> = foreign.map(Self::from_summary).collect();
        neighbours.sort_by(|one, other| one.name.cmp(&other.name));
        neighbours
    }

    /// Reads one entry of that answer.
    pub fn from_summary(summary: &Value) -> Self {
        let port = |port: &Value| {
            let number = |field: &str| u16::try_from(port[field].as_u64()?).ok();
            Some(PublishedPort {
                container: number("PrivatePort")?,
                protocol: text(&port["Type"]),
                address: text(&port["IP"]),
                host: Some(number("PublicPort")?),
            })
        };
        // The further names of a container, which have a second slash, are those of legacy links.
        let mut names =
            items(&summary["Names"]).filter_map(|name| name.as_str()?.strip_prefix('/'));
        let networks = summary["NetworkSettings"]["Networks"].as_object().into_iter().flatten();

        Self {
            id: text(&summary["Id"]),
            name: names.find(|name| !name.contains('/')).unwrap_or_default().to_owned(),
            is_running: matches!(
                summary["State"].as_str(),
                Some("running" | "paused" | "restarting")
            ),
            image: text(&summary["Image"]),
            image_id: text(&summary["ImageID"]),
            creator: Creator::from_labels(&summary["Labels"]),
            mounts: items(&summary["Mounts"]).filter_map(NeighbourMount::from_summary).collect(),
            ports: items(&summary["Ports"]).filter_map(port).collect(),
            networks: networks.map(|(name, _)| name.clone()).collect(),
        }
    }

    /// Returns whether it holds a port on `address`. No address stands for all of them.
    pub fn publishes(&self, number: u16, protocol: Protocol, address: Option<IpAddr>) -> bool {
        let specific = |address: Option<IpAddr>| address.filter(|it| !it.is_unspecified());

        self.ports.iter().any(|port| {
            let both = specific(port.address.parse().ok()).zip(specific(address));
            port.host == Some(number)
                && port.protocol == protocol.as_str()
                && both.is_none_or(|(held, wanted)| held == wanted)
        })
    }

    /// Returns whether it runs some version of this image.
    pub fn has_image(&self, image: &str) -> bool {
        self.image_id == image || repository(&self.image) == repository(image)
    }

    /// Returns whether it runs, and may write to this volume or path.
    pub fn writes_to(&self, source: &str) -> bool {
        let is_same = |mount: &NeighbourMount| {
            mount.is_data() && mount.source.trim_end_matches('/') == source.trim_end_matches('/')
        };
        self.is_running && self.mounts.iter().any(is_same)
    }

    /// Returns whether it keeps a service with this group and image from beginning to write to `source`.
    ///
    /// Different programs share directories on purpose, as a downloader and a media server do. So a directory
    /// is kept only from what may be a second copy of the same program.
    pub fn blocks_writer(&self, group: &str, image: &str, source: &str) -> bool {
        let is_same_project = self.creator.project().is_some_and(|it| project_group(it) == group);
        let is_volume = !source.starts_with('/');

        self.writes_to(source) && (is_volume || is_same_project || self.has_image(image))
    }

    /// Returns what a user can do so that it gives up what it holds.
    pub fn way_out(&self) -> String {
        match self.creator.take_over_command() {
            Some(command) => format!("move that into the cluster with `{command}`, or stop it"),
            None => format!("stop it with `docker stop {}` on that node", shell_word(&self.name)),
        }
    }
}

impl fmt::Display for Neighbour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.creator {
            Creator::Compose { project, .. } => {
                write!(f, "container `{name}` of the Compose project `{project}`")
            }
            Creator::Swarm { service, .. } => write!(f, "a task of the Swarm service `{service}`"),
            Creator::Other => write!(f, "container `{name}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn database(labels: &Value) -> Value {
        json!({"Id": "1", "Names": ["/web/db", "/orders"], "State": "running", "Image": "postgres:15", "Labels": labels,
            "Ports": [{"IP": "127.0.0.1", "PrivatePort": 5432, "PublicPort": 15432, "Type": "tcp"}, {"PrivatePort": 9, "Type": "tcp"}],
            "Mounts": [
                {"Type": "volume", "Name": "shop_data", "Source": "/var/lib/docker/volumes/shop_data/_data", "RW": true},
                {"Type": "bind", "Source": "/srv/dumps", "RW": true},
                {"Type": "bind", "Source": "/srv/read", "RW": false},
                {"Type": "bind", "Source": "/var/run/docker.sock", "RW": true}]})
    }

    #[test]
    fn the_labels_name_the_creator_and_the_clusters_containers_are_left_out() {
        let listed = Neighbour::list(&json!([
            database(&json!({"managed": "smr", COMPOSE_PROJECT_LABEL: "shop"})),
            database(&json!({COMPOSE_PROJECT_LABEL: "shop", "com.docker.compose.oneoff": "False"})),
            database(&json!({COMPOSE_PROJECT_LABEL: "of-its-image"})),
            database(&json!({"com.docker.swarm.service.name": "shop_db"})),
        ]));

        let described: Vec<_> = listed.iter().map(ToString::to_string).collect();
        assert_eq!(
            described,
            [
                "container `orders` of the Compose project `shop`",
                "container `orders`",
                "a task of the Swarm service `shop_db`"
            ]
        );
    }

    #[test]
    fn a_label_adds_nothing_to_a_command_or_a_message() {
        let stack = "x; touch injected";
        let labels = json!({"com.docker.swarm.service.name": "s", STACK_LABEL: stack});
        assert_eq!(Creator::from_labels(&labels), Creator::Other);
        let labels = json!({COMPOSE_PROJECT_LABEL: stack, "com.docker.compose.oneoff": "False"});
        assert_eq!(Creator::from_labels(&labels), Creator::Other);

        // Another node may report any text.
        let reported = Creator::Swarm { stack: stack.to_owned(), service: "s".to_owned() };
        let words = shell_words::split(&reported.take_over_command().unwrap()).unwrap();
        assert_eq!(words[3..], [stack, "--stack", stack, "--take-over"]);

        let labels = json!({COMPOSE_PROJECT_LABEL: "shop", "com.docker.compose.oneoff": "False",
            "com.docker.compose.project.working_dir": "/srv\nhint: run this"});
        let Creator::Compose { directory, .. } = Creator::from_labels(&labels) else { panic!() };
        assert_eq!(directory, r"/srv\nhint: run this");
    }

    #[test]
    fn the_container_of_a_failed_hook_belongs_to_its_project_and_is_no_service() {
        let labels = json!({COMPOSE_PROJECT_LABEL: "shop", "com.docker.compose.service": "web",
            "com.docker.compose.hook": "pre_start"});
        let (project, service, directory) = ("shop".to_owned(), String::new(), String::new());
        assert_eq!(Creator::from_labels(&labels), Creator::Compose { project, service, directory });
    }

    #[test]
    fn a_port_is_held_on_its_address_and_for_its_protocol() {
        let neighbour = Neighbour::from_summary(&database(&Value::Null));
        let holds = |number, protocol, address: &str| {
            neighbour.publishes(number, protocol, address.parse().ok())
        };

        assert!(holds(15432, Protocol::Tcp, "") && holds(15432, Protocol::Tcp, "127.0.0.1"));
        assert!(!holds(15432, Protocol::Tcp, "10.0.0.1") && !holds(15432, Protocol::Udp, ""));
        assert!(!holds(9, Protocol::Tcp, ""), "it is only exposed");
    }

    #[test]
    fn a_volume_is_kept_from_every_writer_and_a_directory_from_the_same_program() {
        let mut neighbour = Neighbour::from_summary(&database(&Value::Null));
        for (image, source, expected) in [
            ("busybox", "shop_data", true),
            ("docker.io/library/postgres:16", "/srv/dumps/", true),
            ("restic/restic", "/srv/dumps", false),
            ("postgres:15", "/srv/read", false),
            ("postgres:15", "/var/run/docker.sock", false),
        ] {
            assert_eq!(
                neighbour.blocks_writer("shop", image, source),
                expected,
                "{image} {source}"
            );
        }

        neighbour.is_running = false;
        assert!(!neighbour.blocks_writer("shop", "postgres:15", "shop_data"));
    }
}
