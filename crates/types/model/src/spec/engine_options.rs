//! Options passed through to the engine.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::quantity::Bytes;

/// Container options passed to the engine unchanged, shared by definitions and rendered specs.
/// Unset options are not serialized, so containers created before an option existed keep their
/// digests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EngineOptions {
    /// Host name inside the container; the replica's name when empty. Templates are rendered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Domain name of the container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domainname: String,
    /// Linux capabilities to drop, for example `ALL`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cap_drop: Vec<String>,
    /// Security options of the engine, for example `no-new-privileges`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub security_opt: Vec<String>,
    /// Size of `/dev/shm`; 64 MiB when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<Bytes>,
    /// Allocates a pseudo-terminal.
    #[serde(skip_serializing_if = "is_false")]
    pub tty: bool,
    /// Keeps the standard input of the process open.
    #[serde(skip_serializing_if = "is_false")]
    pub stdin_open: bool,
    /// PID namespace: `host` or `container:NAME`; private when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pid_mode: String,
    /// IPC namespace: `private`, `shareable`, `host`, `none` or `container:NAME`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ipc_mode: String,
    /// UTS namespace: `host` shares the host's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uts_mode: String,
    /// User namespace: `host` opts out of the engine's user remapping.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub userns_mode: String,
    /// Parent cgroup of the container.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cgroup_parent: String,
    /// Cgroup namespace: `private` or `host`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cgroupns_mode: String,
    /// Options of the container's resolver, for example `ndots:1`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_options: Vec<String>,
    /// Maximum number of processes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids_limit: Option<u32>,
    /// OOM score adjustment, `-1000` to `1000`. The kernel kills processes with higher scores
    /// first.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub oom_score_adj: String,
    /// Limit for memory plus swap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_swap: Option<Bytes>,
    /// Relative CPU weight under contention; 1024 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_shares: Option<u32>,
    /// CPUs that the container may use, for example `0-2,4`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cpuset: String,
    /// Container runtime, for example `runsc`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime: String,
    /// GPUs: `all`, a count, or comma-separated ids.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gpus: String,
    /// Device cgroup rules, for example `c 189:* rmw`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub device_cgroup_rules: Vec<String>,
    /// With `stdinOpen`: closes standard input when the first attached client disconnects.
    #[serde(skip_serializing_if = "is_false")]
    pub stdin_once: bool,
    /// Publishes every port that the image exposes on a free host port.
    #[serde(skip_serializing_if = "is_false")]
    pub publish_all: bool,
    /// Paths in the container that get a volume of their own, like a `VOLUME` of the image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub anonymous_volumes: Vec<String>,
    /// Additional DNS names for containers on the same node, each `CONTAINER:ALIAS`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<String>,
    /// Rarely used keys of Docker's `HostConfig`, passed unchanged, for example `BlkioWeight: 300`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub host_config: BTreeMap<String, serde_json::Value>,
}

/// The keys that `hostConfig` may have, each with an example of its value. None of them concerns
/// ownership, mounts, networks, ports or restarts, which `smr` must control.
pub const HOST_CONFIG_KEYS: &[(&str, &str)] = &[
    ("Annotations", r#"{"key": "value"}"#),
    ("BlkioDeviceReadBps", THROTTLE),
    ("BlkioDeviceReadIOps", THROTTLE),
    ("BlkioDeviceWriteBps", THROTTLE),
    ("BlkioDeviceWriteIOps", THROTTLE),
    ("BlkioWeight", "300"),
    ("BlkioWeightDevice", r#"[{"Path": "/dev/sda", "Weight": 300}]"#),
    ("Cgroup", r#""container:db""#),
    ("ConsoleSize", "[24, 80]"),
    ("CpuPeriod", "100000"),
    ("CpuQuota", "50000"),
    ("CpuRealtimePeriod", "1000000"),
    ("CpuRealtimeRuntime", "950000"),
    ("CpusetMems", r#""0-1""#),
    ("DeviceRequests", r#"[{"Driver": "nvidia", "Count": 1}]"#),
    ("MaskedPaths", r#"["/proc/kcore"]"#),
    ("MemorySwap", "-1"),
    ("MemorySwappiness", "10"),
    ("OomKillDisable", "true"),
    ("ReadonlyPaths", r#"["/proc/sys"]"#),
    ("StorageOpt", r#"{"size": "10G"}"#),
];
const THROTTLE: &str = r#"[{"Path": "/dev/sda", "Rate": 1000}]"#;

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
fn is_false(value: &bool) -> bool {
    !value
}

impl EngineOptions {
    /// Resets the limits that an engine can change on an existing container.
    pub fn clear_limits(&mut self) {
        (self.pids_limit, self.memory_swap, self.cpu_shares) = (None, None, None);
        self.cpuset.clear();
        self.host_config.remove("MemorySwap");
    }
}
