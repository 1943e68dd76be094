//! Cluster tables, built as pure functions of the data and the current time.

use jiff::Timestamp;
use smr_model::{Availability, DiskState, Health};
use smr_wire::{
    CertificateInfo, HistoryEntry, MemberInfo, NodeView, RaftRole, RolloutView, TokenInfo,
    TokenState, UserInfo, VolumeView,
};

use super::pairs;
use super::{CellColour, Table, age, tables::or_dash};

type Cell = (String, CellColour);

/// Builds the table of `node ls`.
pub fn node_table(nodes: &[NodeView], wide: bool, now: Timestamp) -> Table {
    let mut header = vec![
        "NODE",
        "ID",
        "ROLE",
        "HEALTH",
        "AVAILABILITY",
        "REPLICAS",
        "VERSION",
        "ENGINE",
        "ADDRESS",
        "UP",
        "DISK FREE",
    ];
    if wide {
        header.extend(["CPUS", "MEMORY", "LAG", "OS", "KERNEL", "ARCH", "COMMIT", "LABELS"]);
    }
    let mut table = Table::new(header);
    for view in nodes {
        let node = &view.status;
        let is_down = view.health.as_ref().is_some_and(|health| health.state == Health::Down);
        let up = match node.version.is_empty() || is_down {
            true => "-".to_owned(),
            false => age(node.started_at, now),
        };
        let mut cells = vec![
            (node.name.clone(), CellColour::Plain),
            (node.id.to_string(), CellColour::Plain),
            (role(view.raft, view.leader), CellColour::Plain),
            health(view, wide, now),
            availability(view.availability),
            ((view.replicas + view.staying).to_string(), CellColour::Plain),
            (or_dash(node.version.clone()), CellColour::Plain),
            (or_dash(node.engine.clone()), CellColour::Plain),
            (or_dash(address(view)), CellColour::Plain),
            (up, CellColour::Plain),
            disk(view),
        ];
        if wide {
            let plain = [
                format!("{}/{}", cpus(view.requested_cpu_millis), node.cpus),
                format!("{}/{} MiB", view.requested_memory >> 20, node.memory >> 20),
                lag(view.lag),
                or_dash(node.os.clone()),
                or_dash(node.kernel.clone()),
                or_dash(node.arch.clone()),
                or_dash(node.commit.clone().unwrap_or_default()),
                or_dash(pairs(&view.effective_labels)),
            ];
            cells.extend(plain.map(|text| (text, CellColour::Plain)));
        }
        table.row(cells);
    }
    table
}

/// Builds the table of `cluster status`.
pub fn member_table(members: &[MemberInfo], now: Timestamp) -> Table {
    let mut table =
        Table::new(["NODE", "ID", "ROLE", "MAY VOTE", "HEALTH", "LAG", "PEER", "API", "JOINED"]);
    for info in members {
        let member = &info.member;
        let health = match info.health {
            None => ("-".to_owned(), CellColour::Plain),
            Some(Health::Ready) => ("ready".to_owned(), CellColour::Good),
            Some(Health::Down) => ("down".to_owned(), CellColour::Bad),
        };
        table.row([
            (member.name.clone(), CellColour::Plain),
            (member.id.to_string(), CellColour::Plain),
            (role(info.raft, info.leader), CellColour::Plain),
            (yes_no(member.role == smr_model::NodeRole::Voter), CellColour::Plain),
            health,
            (lag(info.lag), CellColour::Plain),
            (or_dash(member.peer.clone()), CellColour::Plain),
            (or_dash(member.api.clone()), CellColour::Plain),
            (age(member.joined, now), CellColour::Plain),
        ]);
    }
    table
}

/// Builds the table of `token ls`.
pub fn token_table(tokens: &[TokenInfo], now: Timestamp) -> Table {
    let mut table =
        Table::new(["ID", "STATE", "ROLE", "USED", "ENDS IN", "CREATED BY", "DESCRIPTION"]);
    for token in tokens {
        let colour =
            if token.state == TokenState::Valid { CellColour::Good } else { CellColour::Plain };
        table.row([
            (token.id.clone(), CellColour::Plain),
            (token.state.as_str().to_owned(), colour),
            (token.role.as_str().to_owned(), CellColour::Plain),
            (format!("{}/{}", token.joined.len(), token.uses), CellColour::Plain),
            (until(token.expires, now), CellColour::Plain),
            (or_dash(token.created_by.clone()), CellColour::Plain),
            (or_dash(token.description.clone()), CellColour::Plain),
        ]);
    }
    table
}

/// Builds the table of the copies in `volume ls`.
pub fn copy_table(copies: &[smr_wire::CopyView], now: Timestamp) -> Table {
    let mut table = Table::new(["GROUP", "REPLICA", "NODE", "COPY", "VOLUMES", "AS OF"]);
    for it in copies {
        let as_of = it.as_of.map(|time| format!("{time:.0} ({} ago)", age(time, now)));
        let [group, replica, node, state] =
            [&it.group, &it.replica, &it.node, &it.state].map(String::clone);
        table.plain_row([
            group,
            or_dash(replica),
            node,
            state,
            it.sources.join(", "),
            or_dash(as_of.unwrap_or_default()),
        ]);
    }
    table
}

/// Builds the table of `volume ls`.
pub fn volume_table(volumes: &[VolumeView], now: Timestamp) -> Table {
    let mut table = Table::new([
        "GROUP",
        "REPLICA",
        "NODE",
        "TYPE",
        "VOLUME",
        "MOUNTED AT",
        "AGE",
        "BACKUP",
        "CHECKED",
    ]);
    let ago = |time: Option<Timestamp>| {
        time.map_or_else(|| "never".to_owned(), |it| format!("{} ago", age(it, now)))
    };
    for volume in volumes {
        table.plain_row([
            volume.group.clone(),
            volume.replica.clone(),
            or_dash(volume.node.clone()),
            volume.origin.clone(),
            volume.source.clone(),
            volume.mount_point.clone(),
            age(volume.since, now),
            or_dash(volume.backup.map(|it| ago(it.last)).unwrap_or_default()),
            or_dash(volume.backup.map(|it| ago(it.checked)).unwrap_or_default()),
        ]);
    }
    table
}

/// Builds the table of `user ls`.
pub fn user_table(users: &[UserInfo], now: Timestamp) -> Table {
    let mut table = Table::new(["NAME", "ROLE", "ENDS IN", "ENDS ON", "CERTIFICATES"]);
    for user in users {
        table.plain_row([
            user.name.clone(),
            user.role.clone(),
            until(user.not_after, now),
            user.not_after.strftime("%Y-%m-%d").to_string(),
            user.serials.len().to_string(),
        ]);
    }
    table
}

/// Builds the table of `cert ls`. A narrow terminal loses the later columns first.
pub fn certificate_table(certificates: &[CertificateInfo], now: Timestamp) -> Table {
    let mut table = Table::new(["NAME", "ROLE", "STATE", "ENDS IN", "NODE", "SERIAL", "REASON"]);
    for certificate in certificates {
        let state = match certificate.revoked {
            Some(_) => ("revoked", CellColour::Bad),
            None if certificate.not_after <= now => ("ended", CellColour::Plain),
            None if certificate.authority_ended => ("authority ended", CellColour::Plain),
            None => ("valid", CellColour::Good),
        };
        table.row([
            (certificate.name.clone(), CellColour::Plain),
            (certificate.role.clone(), CellColour::Plain),
            (state.0.to_owned(), state.1),
            (until(certificate.not_after, now), CellColour::Plain),
            (certificate_node(certificate), CellColour::Plain),
            (certificate.serial.clone(), CellColour::Plain),
            (or_dash(certificate.reason.clone()), CellColour::Plain),
        ]);
    }
    table
}

/// Formats the node that a certificate was issued to or is stored on.
fn certificate_node(certificate: &CertificateInfo) -> String {
    match (certificate.node, certificate.local) {
        (Some(id), _) => id.to_string(),
        (None, Some(id)) => format!("on {id}"),
        (None, None) => "-".to_owned(),
    }
}

/// Builds the table of `rollout status`.
pub fn rollout_table(view: &RolloutView) -> Table {
    let mut table = Table::new(["REPLICA", "NODE", "GENERATION", "SMR STATE", "READY"]);
    for replica in &view.replicas {
        let generation = match (replica.generation, replica.wanted) {
            (current, wanted) if current == wanted => current.to_string(),
            (0, wanted) => format!("-> {wanted}"),
            (current, wanted) => format!("{current} -> {wanted}"),
        };
        let ready = if replica.ready { CellColour::Good } else { CellColour::Busy };
        table.row([
            (replica.name.clone(), CellColour::Plain),
            (or_dash(replica.node.clone()), CellColour::Plain),
            (generation, CellColour::Plain),
            (replica.state.to_string(), CellColour::Plain),
            (yes_no(replica.ready), ready),
        ]);
    }
    table
}

/// Builds the table of `rollout history`.
pub fn history_table(entries: &[HistoryEntry], now: Timestamp) -> Table {
    let mut table = Table::new(["GENERATION", "AGE", "BY", "CHANGED", "OUTCOME"]);
    for entry in entries {
        let current = if entry.current { " *" } else { "" };
        table.plain_row([
            format!("{}{current}", entry.generation),
            age(entry.time, now),
            or_dash(entry.by.clone()),
            match entry.restores {
                Some(original) => format!("rollback to {original}: {}", entry.message),
                None => or_dash(entry.message.clone()),
            },
            entry.outcome.map_or("-", |it| it.as_str()).to_owned(),
        ]);
    }
    table
}

/// Formats the Raft role, marking the leader with `*`.
fn role(raft: Option<RaftRole>, leader: bool) -> String {
    let role = raft.map_or("-", RaftRole::as_str);
    if leader { format!("{role} *") } else { role.to_owned() }
}

/// Formats a node's health. Only wide output includes the engine's message.
fn health(view: &NodeView, wide: bool, now: Timestamp) -> Cell {
    let node = &view.status;
    match &view.health {
        Some(health) if health.state == Health::Down => {
            (format!("down ({})", age(health.since, now)), CellColour::Bad)
        }
        _ if node.version.is_empty() => ("not started".to_owned(), CellColour::Busy),
        _ if !node.engine_ready && (node.engine_message.is_empty() || !wide) => {
            ("engine not ready".to_owned(), CellColour::Bad)
        }
        _ if !node.engine_ready => {
            (format!("engine not ready: {}", node.engine_message), CellColour::Bad)
        }
        _ if node.disk.is_some_and(|it| it.state == DiskState::Full) => {
            ("disk full".to_owned(), CellColour::Bad)
        }
        _ => ("ready".to_owned(), CellColour::Good),
    }
}

fn disk(view: &NodeView) -> Cell {
    let Some(disk) = view.status.disk else { return ("unknown".to_owned(), CellColour::Plain) };
    match disk.state {
        DiskState::Ok => (disk.summary(), CellColour::Plain),
        DiskState::Low => (format!("{}, low", disk.summary()), CellColour::Busy),
        DiskState::Full => (disk.summary(), CellColour::Bad),
    }
}

fn availability(availability: Availability) -> Cell {
    let colour =
        if availability == Availability::Active { CellColour::Plain } else { CellColour::Busy };
    (availability.as_str().to_owned(), colour)
}

/// Returns the address of a node's control API.
fn address(view: &NodeView) -> String {
    match view.member.as_ref().map(|member| member.api.trim_start_matches("https://")) {
        Some(api) if !api.is_empty() => api.to_owned(),
        _ => view.status.addresses.join(", "),
    }
}

/// Formats millicores as a number of CPUs: `1.5`.
fn cpus(millis: u64) -> String {
    let text = format!("{}.{:03}", millis / 1000, millis % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn lag(lag: Option<u64>) -> String {
    lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string())
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Formats the time until `then`, or `-` if it has passed.
fn until(then: Timestamp, now: Timestamp) -> String {
    if then <= now { "-".to_owned() } else { age(now, then) }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use smr_model::{Member, NodeHealth, NodeRole, NodeStatus};

    use super::*;

    #[test]
    fn role_and_expiry_are_shown_in_80_columns() {
        let now = Timestamp::UNIX_EPOCH;
        let certificate = CertificateInfo {
            serial: "4f".repeat(16),
            name: "kimberley.kimberleys-macbook-pro".to_owned(),
            role: "operator".to_owned(),
            node: None,
            local: None,
            issued: now,
            not_after: now + SignedDuration::from_hours(300 * 24),
            days_left: 300,
            authority_ended: false,
            revoked: None,
            reason: String::new(),
        };
        let certificates = [certificate];
        let users = smr_wire::UserList::new(&certificates, now).items;

        for table in [certificate_table(&certificates, now), user_table(&users, now)] {
            let text = table.render_within(false, Some(80));
            assert!(text.contains("operator") && text.contains("300d"), "{text}");
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        }
    }

    fn now() -> Timestamp {
        "2026-01-31T10:00:00Z".parse().unwrap()
    }

    fn ago(seconds: i64) -> Timestamp {
        now() - SignedDuration::from_secs(seconds)
    }

    fn member(id: u64) -> Member {
        Member {
            restricted: false,
            id,
            name: format!("node-{id}"),
            peer: format!("node-{id}.example.com:9212"),
            api: format!("https://node-{id}.example.com:1443"),
            role: NodeRole::Voter,
            key_id: String::new(),
            epoch: 1,
            joined: ago(90_000),
        }
    }

    fn node(id: u64, version: &str) -> NodeView {
        let json = serde_json::json!({
            "id": id, "name": format!("node-{id}"), "addresses": ["192.0.2.1"],
            "version": version, "engine": "docker 28.0", "engineReady": true, "os": "linux",
            "kernel": "6.12", "arch": "x86_64", "cpus": 8, "memory": 16_u64 << 30,
            "labels": {"disk": "ssd"}, "startedAt": ago(3700),
        });
        let status: NodeStatus = serde_json::from_value(json).unwrap();
        NodeView { member: Some(member(id)), raft: Some(RaftRole::Voter), ..NodeView::new(status) }
    }

    #[test]
    fn nodes_with_their_problems() {
        let mut leads = node(1, "0.1.0");
        (leads.leader, leads.replicas, leads.lag) = (true, 12, Some(0));
        (leads.requested_cpu_millis, leads.requested_memory) = (2500, 3 << 30);
        let (size, free, state) = (20 << 30, 300 << 20, DiskState::Full);
        leads.status.disk = Some(smr_model::DiskSpace { size, free, state, ..Default::default() });
        let mut down = node(2, "0.1.0");
        down.health = Some(NodeHealth {
            state: Health::Down,
            since: ago(75),
            cause: None,
            message: String::new(),
        });
        down.availability = Availability::Drain;
        let mut new = node(3, "");
        new.raft = Some(RaftRole::Learner);
        let mut alone = node(4, "0.1.0");
        (alone.member, alone.raft, alone.status.engine_ready) = (None, None, false);
        let list = [leads, down, new, alone];
        insta::assert_snapshot!(format!(
            "{}\n{}",
            node_table(&list, false, now()).render(false),
            node_table(&list[..2], true, now()).render(false)
        ));
    }

    #[test]
    fn members_and_tokens() {
        let info = |id, raft, leader, health, lag| MemberInfo {
            member: member(id),
            raft,
            leader,
            health,
            lag,
        };
        let members = [
            info(1, Some(RaftRole::Voter), true, Some(Health::Ready), Some(0)),
            info(2, Some(RaftRole::Learner), false, Some(Health::Down), Some(120)),
            info(3, None, false, None, None),
        ];
        let token = |state, joined: &[u64], expires| TokenInfo {
            id: "k3v9".to_owned(),
            state,
            role: NodeRole::Worker,
            uses: 2,
            joined: joined.to_vec(),
            created_by: "admin".to_owned(),
            created: ago(60),
            expires,
            description: "rack 4".to_owned(),
        };
        let tokens = [
            token(TokenState::Valid, &[2], now() + SignedDuration::from_secs(3540)),
            token(TokenState::Expired, &[], ago(1)),
        ];
        insta::assert_snapshot!(format!(
            "{}\n{}",
            member_table(&members, now()).render(false),
            token_table(&tokens, now()).render(false)
        ));
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!([0, 250, 1000, 2500].map(cpus), ["0", "0.25", "1", "2.5"]);
    }
}
