//! The rows of `docker ps`.

use jiff::Timestamp;
use serde_json::Value;
use smr_model::{MountedPath, PublishedPort};

use super::{ContainerView, JoinedNetwork, object, set, set_defaults, status_text, text_map};

/// The label that holds the name of a container's node. Clients use the last part of a label's key
/// as the column heading, which here is `NODE`.
pub const NODE_LABEL: &str = "io.smr.NODE";

/// Returns a container's entry in `containers/json`.
pub fn list_row(view: &ContainerView<'_>, now: Timestamp) -> Value {
    let status = view.status;
    let mut labels = view.labels();
    if !status.node.is_empty() {
        labels.insert(NODE_LABEL.to_owned(), status.node.clone());
    }
    let networks = view.networks.iter().map(|it| (it.name, endpoint(view, it, Value::Null)));
    let mut host_config = vec![("NetworkMode", view.network_mode().into())];
    let annotations = view.spec.engine.host_config.get("Annotations");
    host_config.extend(annotations.map(|it| ("Annotations", it.clone())));
    object(vec![
        ("Id", view.id.into()),
        ("Names", vec![format!("/{}", view.name)].into()),
        ("Image", view.image().into()),
        ("ImageID", view.image_id.into()),
        ("Command", command_text(view.command_line()).into()),
        ("Created", view.created.as_second().into()),
        ("Ports", view.listed_ports().iter().map(|it| port(view, it)).collect()),
        ("Labels", text_map(labels)),
        ("State", view.state().as_str().into()),
        ("Status", status_text(status, now).into()),
        ("HostConfig", object(host_config)),
        ("NetworkSettings", object(vec![("Networks", object(networks.collect()))])),
        ("Mounts", status.container.mounts.iter().map(mount).collect()),
    ])
}

impl ContainerView<'_> {
    /// Returns the ports according to the status.
    pub(super) fn listed_ports(&self) -> Vec<PublishedPort> {
        self.with_ingress_ports(self.status.container.ports.clone())
    }
}

/// Joins a command line as Docker does: arguments with a space are quoted.
pub(super) fn command_text(mut words: Vec<String>) -> String {
    for word in words.iter_mut().skip(1).filter(|word| word.contains(' ')) {
        *word = format!("'{word}'");
    }
    words.join(" ")
}

fn port(view: &ContainerView<'_>, port: &PublishedPort) -> Value {
    let mut fields =
        vec![("PrivatePort", port.container.into()), ("Type", port.protocol.as_str().into())];
    if let Some(host) = port.host {
        fields.push(("IP", view.reachable_address(&port.address).into()));
        fields.push(("PublicPort", host.into()));
    }
    object(fields)
}

pub(super) fn mount(mount: &MountedPath) -> Value {
    let mut fields = match mount.volume.as_str() {
        "" => vec![("Type", "bind".into())],
        name => vec![("Type", "volume".into()), ("Name", name.into()), ("Driver", "local".into())],
    };
    fields.extend([
        ("Source", mount.source.as_str().into()),
        ("Destination", mount.destination.as_str().into()),
        ("Mode", if mount.read_only { "ro" } else { "" }.into()),
        ("RW", (!mount.read_only).into()),
        ("Propagation", if mount.volume.is_empty() { "rprivate" } else { "" }.into()),
    ]);
    object(fields)
}

/// Returns a container's settings on a network. `settings` is what the engine reported, or null.
///
/// Each engine has its own id for the network. The cluster's id is reported instead, because
/// Compose recreates a container whose `NetworkID` differs from the id of the network.
pub(super) fn endpoint(
    view: &ContainerView<'_>,
    network: &JoinedNetwork<'_>,
    mut settings: Value,
) -> Value {
    let address = view.status.addresses.get(network.engine_name);
    let address = address.filter(|_| view.state().is_running()).map_or("", String::as_str);
    let missing = ["IPAMConfig", "Links", "Aliases", "DriverOpts"].map(|key| (key, Value::Null));
    let empty = ["MacAddress", "EndpointID", "Gateway", "IPv6Gateway", "GlobalIPv6Address"];
    let mut defaults = Vec::from(missing);
    defaults.extend(empty.map(|key| (key, "".into())));
    defaults.extend([
        ("IPAddress", address.into()),
        ("GwPriority", 0.into()),
        ("IPPrefixLen", 0.into()),
        ("GlobalIPv6PrefixLen", 0.into()),
    ]);
    set_defaults(&mut settings, defaults);
    set(&mut settings, vec![("NetworkID", network.id.into())]);
    settings
}
