//! The swarm as a whole: `GET /swarm`, the `Swarm` section of `docker info`, and spec updates.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde_json::Value;
use smr_model::{
    Member, NodeRole,
    docker_names::{swarm_id, swarm_node_id},
};

use super::{Refusal, header, host_of, manager_address, object, parse_labels, text, text_map};

/// Maximum size of the swarm's labels, which every `docker info` returns.
const MAX_LABEL_BYTES: usize = 16 << 10;

/// The values that `store.snapshot_every` allows.
const SNAPSHOT_INTERVALS: std::ops::RangeInclusive<u64> = 100..=10_000_000;

/// The settings in the local node's `smr.toml` that correspond to fields of Swarm's spec.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `store.snapshot_every`
    pub snapshot_every: u64,
    /// `cluster.heartbeat`
    pub heartbeat: Duration,
    /// `cluster.election_timeout`
    pub election_timeout: Duration,
    /// `certificates.node`
    pub node_lifetime: Duration,
    /// `overlay.subnet_len`
    pub subnet_len: u8,
    /// `overlay.port`
    pub overlay_port: u16,
}

/// The part of the spec that clients can change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SwarmSpec {
    /// The swarm's labels.
    pub labels: BTreeMap<String, String>,
    /// The maximum number of tasks to list per slot; `None` for Swarm's default.
    pub task_history: Option<i64>,
    /// The number of log entries between snapshots; `None` for `store.snapshot_every`.
    pub snapshot_interval: Option<u64>,
    /// A counter that clients increment to rotate the CA.
    pub force_rotate: u64,
}

/// The state of an active swarm.
#[derive(Debug, Clone)]
pub struct Swarm {
    /// The id of the cluster.
    pub cluster: String,
    /// The revision of the last change to the spec.
    pub version: u64,
    /// When it was created.
    pub created: Timestamp,
    /// When the spec was last changed.
    pub updated: Option<Timestamp>,
    /// Its spec.
    pub spec: SwarmSpec,
    /// The result of [`super::tls_info`].
    pub tls: Value,
    /// Whether the CA is being rotated.
    pub is_rotating: bool,
}

impl Settings {
    /// Returns the snapshot interval to store after a request has `sent` one. Clients send back what
    /// they were shown, so the configured value is no override.
    pub fn snapshot_override(&self, sent: Option<u64>, stored: Option<u64>) -> Option<u64> {
        sent.or(stored).filter(|it| *it != self.snapshot_every)
    }

    /// Returns, for each setting, its section and field in the spec, its value, and its key in
    /// `smr.toml`.
    fn fields(&self) -> [(&'static str, &'static str, u64, &'static str); 4] {
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) as u64;
        let ticks = nanos(self.election_timeout) / nanos(self.heartbeat).max(1);
        [
            ("Raft", "ElectionTick", ticks, "cluster.election_timeout"),
            ("Raft", "HeartbeatTick", 1, "cluster.heartbeat"),
            ("Dispatcher", "HeartbeatPeriod", nanos(self.heartbeat), "cluster.heartbeat"),
            ("CAConfig", "NodeCertExpiry", nanos(self.node_lifetime), "certificates.node"),
        ]
    }
}

impl SwarmSpec {
    /// Parses the spec of an `init` or `update` request. Zero leaves a setting unchanged.
    pub fn parse(spec: &Value, settings: &Settings) -> Result<Self, Refusal> {
        for (section, field, value, key) in settings.fields() {
            if is_changed(&spec[section][field], value) {
                return Err(in_configuration(&format!("{section}.{field}"), key));
            }
        }
        let (raft, ca) = (&spec["Raft"], &spec["CAConfig"]);
        let unsupported = |text: &str| Err(Refusal::Unsupported(text.to_owned()));
        if is_changed(&raft["KeepOldSnapshots"], 0) {
            return unsupported("a node keeps only its newest snapshot; use `smrctl backup`");
        }
        if is_changed(&raft["LogEntriesForSlowFollowers"], 0) {
            return Err(in_configuration("the length of the log", "store.snapshot_every"));
        }
        if spec["EncryptionConfig"]["AutoLockManagers"] == true {
            return Err(autolock());
        }
        if ca["ExternalCAs"].get(0).is_some()
            || !text(&ca["SigningCACert"]).is_empty()
            || !text(&ca["SigningCAKey"]).is_empty()
        {
            return unsupported(
                "the cluster uses only CAs of its own; `docker swarm ca --rotate` without other options \
                 creates a new one",
            );
        }
        if !text(&spec["TaskDefaults"]["LogDriver"]["Name"]).is_empty() {
            return unsupported("set the default log driver in the `daemon.json` of each engine");
        }
        if !["", "default"].contains(&text(&spec["Name"])) {
            return Err(Refusal::Invalid(r#"swarm spec must be named "default""#.to_owned()));
        }
        let snapshot_interval = raft["SnapshotInterval"].as_u64().filter(|it| *it > 0);
        if snapshot_interval.is_some_and(|it| !SNAPSHOT_INTERVALS.contains(&it)) {
            let (min, max) = SNAPSHOT_INTERVALS.into_inner();
            return Err(Refusal::Invalid(format!("the snapshot interval must be {min} to {max}")));
        }
        let labels = parse_labels(&spec["Labels"])?;
        let size: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_LABEL_BYTES {
            let message = format!("the labels are larger than {MAX_LABEL_BYTES} bytes");
            return Err(Refusal::Invalid(message));
        }
        Ok(Self {
            labels,
            task_history: spec["Orchestration"]["TaskHistoryRetentionLimit"].as_i64(),
            snapshot_interval,
            force_rotate: ca["ForceRotate"].as_u64().unwrap_or(0),
        })
    }

    fn to_json(&self, settings: &Settings) -> Value {
        let history = self.task_history.unwrap_or(5);
        let mut spec = object(vec![
            ("Name", "default".into()),
            ("Labels", text_map(&self.labels)),
            ("Orchestration", object(vec![("TaskHistoryRetentionLimit", history.into())])),
            ("Raft", object(vec![("KeepOldSnapshots", 0.into())])),
            ("TaskDefaults", object(Vec::new())),
            ("EncryptionConfig", object(vec![("AutoLockManagers", false.into())])),
        ]);
        for (section, field, value, _) in settings.fields() {
            spec[section][field] = value.into();
        }
        spec["Raft"]["SnapshotInterval"] =
            self.snapshot_interval.unwrap_or(settings.snapshot_every).into();
        if self.force_rotate > 0 {
            spec["CAConfig"]["ForceRotate"] = self.force_rotate.into();
        }
        spec
    }
}

impl Swarm {
    /// Returns the body of `GET /swarm` without the join tokens.
    pub fn to_json(&self, settings: &Settings) -> Value {
        let mut swarm = header(swarm_id(&self.cluster), self.version, self.created, self.updated);
        swarm["Spec"] = self.spec.to_json(settings);
        swarm["TLSInfo"] = self.tls.clone();
        swarm["RootRotationInProgress"] = self.is_rotating.into();
        swarm["DefaultAddrPool"] = Value::Null;
        swarm["SubnetSize"] = settings.subnet_len.into();
        swarm["DataPathPort"] = settings.overlay_port.into();
        swarm
    }

    /// Returns the `Swarm` section of `docker info` for the member `own`.
    pub fn info(&self, settings: &Settings, own: &Member, members: &[Member]) -> Value {
        let describe = |it: &Member| {
            let id = swarm_node_id(&it.name);
            object(vec![("NodeID", id.into()), ("Addr", manager_address(it).into())])
        };
        let managers: Vec<Value> =
            members.iter().filter(|it| it.role == NodeRole::Voter).map(describe).collect();
        object(vec![
            ("NodeID", swarm_node_id(&own.name).into()),
            ("NodeAddr", host_of(&own.peer).into()),
            ("LocalNodeState", "active".into()),
            ("ControlAvailable", (own.role == NodeRole::Voter).into()),
            ("Error", "".into()),
            ("Nodes", members.len().into()),
            ("Managers", managers.len().into()),
            ("RemoteManagers", managers.into()),
            ("Cluster", self.to_json(settings)),
        ])
    }
}

/// Returns the error for any request that involves autolock, which is not supported.
pub fn autolock() -> Refusal {
    Refusal::Unsupported(
        "nodes cannot be locked; to protect their keys at rest, put `data.dir` on an encrypted file system"
            .to_owned(),
    )
}

pub(super) fn is_changed(sent: &Value, current: u64) -> bool {
    !sent.is_null() && *sent != 0 && *sent != current
}

pub(super) fn in_configuration(what: &str, key: &str) -> Refusal {
    Refusal::Unsupported(format!(
        "{what} cannot be set through Docker's API; set `{key}` in the smr.toml of each node"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shown_spec_is_accepted_and_a_changed_setting_names_its_key() {
        let settings = Settings { heartbeat: Duration::from_millis(100), ..Settings::default() };
        let spec = SwarmSpec {
            task_history: Some(2),
            snapshot_interval: Some(500),
            force_rotate: 3,
            ..SwarmSpec::default()
        };
        let shown = spec.to_json(&settings);
        assert_eq!(SwarmSpec::parse(&shown, &settings), Ok(spec));
        let too_low = serde_json::json!({ "Raft": { "SnapshotInterval": 1 } });
        assert!(matches!(SwarmSpec::parse(&too_low, &settings), Err(Refusal::Invalid(_))));
        for (section, field, _, key) in settings.fields() {
            let mut changed = shown.clone();
            changed[section][field] = 77.into();
            let refusal = SwarmSpec::parse(&changed, &settings);
            assert!(matches!(refusal, Err(Refusal::Unsupported(text)) if text.contains(key)));
        }
    }
}
