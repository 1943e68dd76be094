//! Replica, image and object tables, built as pure functions of the data and the current time.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{
    ObjectKey, PortMapping, ReasonCode, ReplicaState, ReplicaStatus, natural_cmp, vocabulary,
};
use smr_wire::Image;

use super::{CellColour, Table, age};

/// Sorts in natural order by group, name and numeric index.
pub fn sort_replicas(replicas: &mut [ReplicaStatus]) {
    replicas.sort_by(|a, b| {
        natural_cmp(&a.key.group, &b.key.group)
            .then_with(|| natural_cmp(&a.key.name, &b.key.name))
            .then_with(|| a.key.index.cmp(&b.key.index))
    });
}

/// Builds the table of `ps`, with one row per replica.
///
/// `services` holds the virtual addresses of the objects, keyed by group and name. Only wide output
/// shows them.
pub fn replica_table(
    replicas: &[ReplicaStatus],
    services: &BTreeMap<String, BTreeMap<String, String>>,
    wide: bool,
    now: Timestamp,
) -> Table {
    let mut header = vec!["NODE", "RESOURCE", "PORTS", "IMAGE STATE", "ENGINE STATE", "SMR STATE"];
    if wide {
        header.extend(["DEPS", "RESTARTS", "IP", "IMAGE", "DIGEST", "REASON"]);
    }
    let has_services = wide && !services.is_empty();
    header.extend(has_services.then_some("SERVICE IP"));
    let mut table = Table::new(header);
    for replica in replicas {
        let mut cells = vec![
            (replica.node.clone(), CellColour::Plain),
            (replica.key.to_string(), CellColour::Plain),
            (ports(replica), CellColour::Plain),
            (replica.image_state.as_str().to_owned(), CellColour::Plain),
            (engine_state(replica), CellColour::Plain),
            (smr_state(replica, now), replica_colour(replica)),
        ];
        if wide {
            cells.extend([
                (or_dash(replica.dependencies.join(" ")), CellColour::Plain),
                (replica.restarts.to_string(), CellColour::Plain),
                (or_dash(addresses(replica)), CellColour::Plain),
                (or_dash(replica.image.clone()), CellColour::Plain),
                (or_dash(short_digest(&replica.image_digest)), CellColour::Plain),
                (or_dash(reason(replica)), CellColour::Plain),
            ]);
        }
        if has_services {
            let object = format!("{}/{}", replica.key.group, replica.key.name);
            let addresses = services.get(&object).into_iter().flat_map(BTreeMap::values);
            let addresses: Vec<&str> = addresses.map(String::as_str).collect();
            cells.push((or_dash(addresses.join(" ")), CellColour::Plain));
        }
        table.row(cells);
    }
    table
}

/// Returns the table of `ps PROJECT`.
pub fn project_table(replicas: &[ReplicaStatus], now: Timestamp) -> Table {
    let mut table = Table::new(["REPLICA", "NODE", "STATE", "RESTARTS", "IMAGE", "PORTS"]);
    let plain = |text| (or_dash(text), CellColour::Plain);
    for it in replicas {
        let name = if it.docker_name.is_empty() {
            vocabulary::replica(&it.key)
        } else {
            it.docker_name.clone()
        };
        let state =
            smr_state(it, now).replacen(it.shown_state(), &vocabulary::state(it.shown_state()), 1);
        table.row([
            plain(name),
            plain(it.node.clone()),
            (state, replica_colour(it)),
            plain(it.restarts.to_string()),
            plain(it.image.clone()),
            plain(ports(it)),
        ]);
    }
    table
}

/// Shortens a digest to 12 hex digits.
fn short_digest(digest: &str) -> String {
    digest.chars().take("sha256:".len() + 12).collect()
}

/// Returns a line with the reason for each pending or failing replica.
pub fn reason_lines(replicas: &[ReplicaStatus]) -> Vec<String> {
    let waiting = replicas.iter().filter(|r| {
        r.state.needs_attention()
            || r.is_crash_looping()
            || r.is_unhealthy()
            || r.is_not_listening()
            || r.reason.as_ref().is_some_and(|it| {
                it.is_about_data()
                    || matches!(it.code, ReasonCode::Misplaced | ReasonCode::MemberAway)
            })
            || matches!(r.state, ReplicaState::Pending | ReplicaState::Dead)
    });
    let with_reason = waiting.filter_map(|r| {
        let reason = r.reason.as_ref()?;
        Some(format!("{}: {}: {}", r.key, r.state, one_line(&reason.message)))
    });
    with_reason.collect()
}

/// Returns a note for each node that is down or whose engine is unreachable, so that stale states
/// are not mistaken for current ones.
pub fn unavailable_node_notes(replicas: &[ReplicaStatus]) -> Vec<String> {
    let outage = |r: &ReplicaStatus| match r.reason.as_ref()?.code {
        ReasonCode::EngineUnavailable => {
            Some(format!("the engine on node {} is not responding", r.node))
        }
        ReasonCode::NodeUnavailable if is_unavailable(r) => {
            Some(format!("node {} is down", r.node))
        }
        _ => None,
    };
    let nodes: BTreeSet<_> = replicas.iter().filter_map(outage).collect();
    nodes.into_iter().map(|why| format!("note: {why}; showing the last known states")).collect()
}

/// Returns whether the replica is not serving because its node is down or its engine is
/// unreachable.
fn is_unavailable(replica: &ReplicaStatus) -> bool {
    replica.node_down || (replica.state == ReplicaState::Running && !replica.ready)
}

/// Builds the table of `images`.
pub fn image_table(images: &[Image]) -> Table {
    let mut table = Table::new(["CONTAINER", "IMAGE", "IMAGE STATE"]);
    for image in images {
        table.plain_row([
            image.container.clone(),
            image.image.clone(),
            image.state.as_str().to_owned(),
        ]);
    }
    table
}

/// Builds the table of `list`.
pub fn object_table<'a>(keys: impl IntoIterator<Item = &'a ObjectKey>) -> Table {
    let mut table = Table::new(["RESOURCE"]);
    for key in keys {
        table.plain_row([key.to_string()]);
    }
    table
}

/// Formats the state with its age. The age is omitted if the node is down, because it is not the
/// node's downtime.
pub(super) fn smr_state(replica: &ReplicaStatus, now: Timestamp) -> String {
    if replica.node_down {
        return replica.shown_state().to_owned();
    }
    if replica.is_unhealthy() {
        return format!("{} ({}, unhealthy)", replica.state, age(replica.since, now));
    }
    let role = if replica.role.is_some_and(|it| it.is_primary()) { ", primary" } else { "" };
    format!("{} ({}{role})", replica.state, age(replica.since, now))
}

pub(super) fn engine_state(replica: &ReplicaStatus) -> String {
    let known = replica.engine_state.filter(|_| !replica.node_down);
    let state = known.map(|state| format!("{} (docker)", state.as_str()));
    or_dash(state.unwrap_or_default())
}

/// Returns the colour for a replica's state.
pub(super) fn replica_colour(replica: &ReplicaStatus) -> CellColour {
    match replica.state {
        _ if is_unavailable(replica)
            || replica.is_crash_looping()
            || replica.is_unhealthy()
            || replica.is_not_listening() =>
        {
            CellColour::Bad
        }
        state if state.is_done() => CellColour::Good,
        state if state.needs_attention() => CellColour::Bad,
        ReplicaState::Dead => CellColour::Bad,
        _ => CellColour::Busy,
    }
}

pub(super) fn ports(replica: &ReplicaStatus) -> String {
    let ports = replica.ports.iter().map(|port| with_chosen_port(port, replica).to_string());
    or_dash(ports.collect::<Vec<_>>().join(", "))
}

/// Replaces the host port 0 with the port that the engine chose.
fn with_chosen_port(port: &PortMapping, replica: &ReplicaStatus) -> PortMapping {
    let mut port = port.clone();
    let (number, protocol) = port.container.split_once('/').unwrap_or((&port.container, "tcp"));
    let is_fixed = |host: u16| {
        replica.ports.iter().any(|it| it.host.rsplit(':').next() == Some(&host.to_string()))
    };
    let bound = replica.container.ports.iter();
    let bound = bound.filter(|it| number.parse() == Ok(it.container) && it.protocol == protocol);
    if let Some(address) =
        port.host.strip_suffix('0').filter(|it| it.is_empty() || it.ends_with(':'))
        && let Some(chosen) = bound.filter_map(|it| it.host).find(|host| !is_fixed(*host))
    {
        port.host = format!("{address}{chosen}");
    }
    port
}

fn addresses(replica: &ReplicaStatus) -> String {
    replica.addresses.values().cloned().collect::<Vec<_>>().join(", ")
}

fn reason(replica: &ReplicaStatus) -> String {
    replica.reason.as_ref().map(|reason| one_line(&reason.message)).unwrap_or_default()
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use smr_model::{EngineState, ImageState, PublishedPort, Reason, ReplicaKey};

    use super::*;

    fn now() -> Timestamp {
        "2026-01-31T10:00:00Z".parse().unwrap()
    }

    fn replica(name: &str, index: u32, state: ReplicaState, ago: i64) -> ReplicaStatus {
        ReplicaStatus {
            state,
            generation: 1,
            image: "nginx:1.27".into(),
            image_state: ImageState::Pulled,
            ..ReplicaStatus::new(
                ReplicaKey::new("nginx", name, index),
                "smr-agent-1",
                1,
                now() - jiff::SignedDuration::from_secs(ago),
            )
        }
    }

    #[test]
    fn replicas_as_the_documentation_shows_them() {
        let mut web = replica("web", 2, ReplicaState::Running, 75);
        web.engine_state = Some(EngineState::Running);
        web.ports = vec![
            PortMapping { container: "80".into(), host: "8080".into(), mode: None },
            PortMapping { container: "443".into(), host: String::new(), mode: None },
        ];
        let mut waits = replica("web", 10, ReplicaState::DependsChecking, 1);
        waits.image_state = ImageState::Idle;
        waits.dependencies = vec!["mysql.*".into()];
        let mut list = [waits, web];
        sort_replicas(&mut list);
        insta::assert_snapshot!(replica_table(&list, &BTreeMap::new(), false, now()).render(false));
    }

    #[test]
    fn a_port_that_the_engine_chose_is_shown() {
        let mut web = replica("web", 1, ReplicaState::Running, 1);
        let mapping =
            |host: &str| PortMapping { container: "80".into(), host: host.into(), mode: None };
        web.ports = vec![mapping("8080"), mapping("127.0.0.1:0")];
        assert_eq!(ports(&web), "8080:80, 127.0.0.1:0:80");
        let bound = |host| PublishedPort {
            container: 80,
            protocol: "tcp".into(),
            host,
            address: String::new(),
        };
        web.container.ports = vec![bound(Some(8080)), bound(Some(32768))];
        assert_eq!(ports(&web), "8080:80, 127.0.0.1:32768:80");
    }

    #[test]
    fn wide_shows_reasons() {
        let mut pending = replica("web", 1, ReplicaState::Pending, 3);
        pending.reason =
            Some(Reason::new(ReasonCode::MissingObject, "secret/db/root\ndoes not exist"));
        pending.addresses.insert("bridge".into(), "172.17.0.2".into());
        insta::assert_snapshot!(
            replica_table(&[pending.clone()], &BTreeMap::new(), true, now()).render(false)
        );
        assert_eq!(
            reason_lines(&[pending]),
            ["containers/nginx/nginx-web-1: pending: secret/db/root does not exist"]
        );
    }

    #[test]
    fn an_unreachable_node_or_engine_is_reported_once() {
        let mut list = [1, 2, 3].map(|index| replica("web", index, ReplicaState::Running, 3));
        assert_eq!(unavailable_node_notes(&list), [""; 0]);
        list[2].reason = Some(Reason::new(ReasonCode::Exited, "x"));
        for silent in &mut list[..2] {
            silent.reason = Some(Reason::new(ReasonCode::EngineUnavailable, "no answer"));
        }
        assert_eq!(
            unavailable_node_notes(&list),
            [
                "note: the engine on node smr-agent-1 is not responding; showing the last known states"
            ]
        );
        for lost in &mut list {
            lost.reason = Some(Reason::new(ReasonCode::NodeUnavailable, "no answer"));
        }
        let line = "note: node smr-agent-1 is down; showing the last known states";
        assert_eq!(unavailable_node_notes(&list), [line]);
    }

    #[test]
    fn output_is_not_coloured_unless_requested() {
        let list = [replica("web", 1, ReplicaState::Failed, 0)];
        assert!(
            !replica_table(&list, &BTreeMap::new(), false, now()).render(false).contains('\u{1b}')
        );
        assert!(
            replica_table(&list, &BTreeMap::new(), false, now())
                .render(true)
                .contains("\u{1b}[38;5;9m")
        );
    }
}
