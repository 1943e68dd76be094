//! The table of the options that are passed through to the engine.

use super::option_table::{ContainerOption, OptionChange, OptionField, OptionName, options, types};

// `ContainerOption` explains the columns. A new row goes last, because the order is stored. List it in
// `feature.rs`: a node of the previous release would ignore the option.
options! {
    /// Host name inside the container; the replica's name when empty. Templates are rendered.
    hostname: Text { docker: ByHand, compose: ByHand,
        swarm: ByHand, change: Recreate }
    /// Domain name of the container.
    domainname: Text { docker: At("Domainname"), compose: At("domainname"),
        swarm: Absent, change: Recreate }
    /// Linux capabilities to drop, for example `ALL`.
    cap_drop: List { docker: At("HostConfig.CapDrop"), compose: At("cap_drop"),
        swarm: At("ContainerSpec.CapabilityDrop"), change: Recreate }
    /// Security options of the engine, for example `no-new-privileges`.
    security_opt: List { docker: At("HostConfig.SecurityOpt"), compose: At("security_opt"),
        swarm: ByHand, change: Recreate }
    /// Size of `/dev/shm`; 64 MiB when absent.
    shm_size: Size { docker: At("HostConfig.ShmSize"), compose: At("shm_size"),
        swarm: Absent, change: Recreate }
    /// Allocates a pseudo-terminal.
    tty: Flag { docker: At("Tty"), compose: At("tty"),
        swarm: At("ContainerSpec.TTY"), change: Recreate }
    /// Keeps the standard input of the process open.
    stdin_open: Flag { docker: At("OpenStdin"), compose: At("stdin_open"),
        swarm: At("ContainerSpec.OpenStdin"), change: Recreate }
    /// PID namespace: `host` or `container:NAME`; private when empty.
    pid_mode: Text { docker: At("HostConfig.PidMode"), compose: ByHand,
        swarm: Absent, change: Recreate }
    /// IPC namespace: `private`, `shareable`, `host`, `none` or `container:NAME`.
    ipc_mode: Text { docker: At("HostConfig.IpcMode"), compose: ByHand,
        swarm: Absent, change: Recreate }
    /// UTS namespace: `host` shares the host's name.
    uts_mode: Text { docker: At("HostConfig.UTSMode"), compose: ByHand,
        swarm: Absent, change: Recreate }
    /// User namespace: `host` opts out of the engine's user remapping.
    userns_mode: Text { docker: At("HostConfig.UsernsMode"), compose: ByHand,
        swarm: Absent, change: Recreate }
    /// Parent cgroup of the container.
    cgroup_parent: Text { docker: At("HostConfig.CgroupParent"), compose: At("cgroup_parent"),
        swarm: Absent, change: Recreate }
    /// Cgroup namespace: `private` or `host`.
    cgroupns_mode: Text { docker: ByHand, compose: ByHand,
        swarm: Absent, change: Recreate }
    /// Options of the container's resolver, for example `ndots:1`.
    dns_options: List { docker: At("HostConfig.DnsOptions"), compose: At("dns_opt"),
        swarm: At("ContainerSpec.DNSConfig.Options"), change: Recreate }
    /// Maximum number of processes.
    pids_limit: Limit { docker: At("HostConfig.PidsLimit"), compose: ByHand,
        swarm: At("Resources.Limits.Pids"), change: InPlace }
    /// OOM score adjustment, `-1000` to `1000`. The kernel kills processes with higher scores
    /// first.
    oom_score_adj: Integer { docker: At("HostConfig.OomScoreAdj"), compose: At("oom_score_adj"),
        swarm: At("ContainerSpec.OomScoreAdj"), change: Recreate }
    /// Limit for memory plus swap.
    memory_swap: Size { docker: ByHand, compose: ByHand,
        swarm: ByHand, change: InPlace }
    /// Relative CPU weight under contention; 1024 when absent.
    cpu_shares: Count { docker: At("HostConfig.CpuShares"), compose: At("cpu_shares"),
        swarm: Absent, change: InPlace }
    /// CPUs that the container may use, for example `0-2,4`.
    cpuset: Text { docker: At("HostConfig.CpusetCpus"), compose: At("cpuset"),
        swarm: Absent, change: InPlace }
    /// Container runtime, for example `runsc`.
    runtime: Text { docker: At("HostConfig.Runtime"), compose: At("runtime"),
        swarm: Absent, change: Recreate }
    /// GPUs: `all`, a count, or comma-separated ids.
    gpus: Text { docker: ByHand, compose: ByHand,
        swarm: ByHand, change: Recreate }
    /// Device cgroup rules, for example `c 189:* rmw`.
    device_cgroup_rules: List { docker: At("HostConfig.DeviceCgroupRules"),
        compose: At("device_cgroup_rules"),
        swarm: Absent, change: Recreate }
    /// With `stdinOpen`: closes standard input when the first attached client disconnects.
    stdin_once: Flag { docker: ByHand, compose: Absent,
        swarm: Absent, change: Recreate }
    /// Publishes every port that the image exposes on a free host port.
    publish_all: Flag { docker: At("HostConfig.PublishAllPorts"), compose: Absent,
        swarm: Absent, change: Recreate }
    /// Paths in the container that get a volume of their own, like a `VOLUME` of the image.
    anonymous_volumes: List { docker: ByHand, compose: Absent,
        swarm: ByHand, change: Recreate }
    /// Additional DNS names for containers on the same node, each `CONTAINER:ALIAS`.
    links: List { docker: ByHand, compose: Absent,
        swarm: Absent, change: Recreate }
    /// Rarely used keys of Docker's `HostConfig`, passed unchanged, for example `BlkioWeight: 300`.
    host_config: Map { docker: ByHand, compose: Absent,
        swarm: ByHand, change: Recreate }
    /// By network, the container's `MacAddress`, `LinkLocalIPs`, `Links` and `DriverOpts` there.
    /// On a network that does not span nodes, also its `IPv4Address` and `IPv6Address`.
    network_options: Map { docker: ByHand, compose: Absent,
        swarm: Absent, change: InPlace }
    /// Limits that override those in `hostConfig`, and whose change keeps a container with `keepContainer`:
    /// `BlkioWeight`, `CpuPeriod`, `CpuQuota`, `CpuRealtimePeriod`, `CpuRealtimeRuntime` and `CpusetMems`.
    updated_limits: Map { docker: ByHand, compose: Absent,
        swarm: Absent, change: InPlace }
}

/// The keys that `updatedLimits` may have. `hostConfig` is part of the digest that identifies a container,
/// so changing them there would replace it.
pub const UPDATABLE_KEYS: [&str; 6] = [
    "BlkioWeight",
    "CpuPeriod",
    "CpuQuota",
    "CpuRealtimePeriod",
    "CpuRealtimeRuntime",
    "CpusetMems",
];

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

/// The keys of `networkOptions` that are addresses.
const EXCLUSIVE_KEYS: [&str; 4] = ["IPv4Address", "IPv6Address", "MacAddress", "LinkLocalIPs"];

impl EngineOptions {
    /// Returns the networks on which the container has a fixed IP address.
    pub fn networks_with_fixed_address(&self) -> impl Iterator<Item = &str> {
        let has_address = |options: &serde_json::Value| {
            options.get("IPv4Address").or(options.get("IPv6Address")).is_some()
        };
        self.network_options.iter().filter(move |it| has_address(it.1)).map(|it| it.0.as_str())
    }

    /// Returns whether the container has an address that no second container may have at the same time.
    pub fn has_exclusive_address(&self) -> bool {
        let mut all = self.network_options.values();
        all.any(|options| EXCLUSIVE_KEYS.iter().any(|key| options.get(key).is_some()))
    }

    /// Removes those addresses, for a container that runs beside its replica.
    pub fn clear_exclusive_addresses(&mut self) {
        for options in self.network_options.values_mut().filter_map(|it| it.as_object_mut()) {
            options.retain(|key, _| !EXCLUSIVE_KEYS.contains(&key.as_str()));
        }
    }

    /// Returns the value that the engine gets for one of the [`HOST_CONFIG_KEYS`].
    pub fn host_config_value(&self, key: &str) -> Option<&serde_json::Value> {
        self.updated_limits.get(key).or_else(|| self.host_config.get(key))
    }

    /// Resets the limits that an engine can change on an existing container.
    pub fn clear_limits(&mut self) {
        for option in CONTAINER_OPTIONS.iter().filter(|it| it.change == OptionChange::InPlace) {
            (option.clear)(self);
        }
        self.host_config.remove("MemorySwap");
    }
}
