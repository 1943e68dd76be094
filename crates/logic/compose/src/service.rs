//! Services and the types of their fields.

use std::{any::Any, collections::BTreeSet};

use serde::{Serialize, Serializer};
use smr_model::tree::{Content, Node};

use crate::{
    collection::{Item, Labels, List, Pairs, RawValue, Switch, Table},
    command::Command,
    deploy::{Deploy, Devices},
    hook::Hooks,
    location::Located,
    mount::Mount,
    port::Port,
    reader::{MergeTags, Read, Reader, fields, plain_fields},
    route::RouteEntry,
    scalar::{Count, FilePath, Flag, Int, Mode, Number, Period, Size},
    step::Step,
};

/// Declares a type as [`fields`] does, and a way to get its fields by name.
macro_rules! named_fields {
    ($(#[$meta:meta])* $type:ident { $($field:ident $(as $name:literal)?: $of:ty,)* }) => {
        fields! { $(#[$meta])* $type { $($field $(as $name)?: $of,)* } }

        impl $type {
            /// Returns the field with this name, if it is set and has the type `T`.
            pub(crate) fn field<T: 'static>(&self, name: &str) -> Option<&Located<T>> {
                self.any_field(name)?.downcast_ref::<Option<Located<T>>>()?.as_ref()
            }

            fn any_field(&self, name: &str) -> Option<&dyn Any> {
                let all: &[&dyn Any] = &[$(&self.$field),*];
                Some(all[Self::FIELDS.iter().position(|it| *it == name)?])
            }
        }
    };
}

named_fields! {
    /// A service.
    Service {
        annotations: Labels,
        attach: Flag,
        blkio_config: RawValue,
        build: Build,
        cap_add: List<String>,
        cap_drop: List<String>,
        cgroup: String,
        cgroup_parent: String,
        command: Command,
        configs: List<Grant>,
        container_name: String,
        cpu_count: Int,
        cpu_percent: Number,
        cpu_period: Int,
        cpu_quota: Int,
        cpu_rt_period: RawValue,
        cpu_rt_runtime: RawValue,
        cpu_shares: Int,
        cpus: Number,
        cpuset: String,
        credential_spec: RawValue,
        depends_on: Table<Dependency>,
        deploy: Deploy,
        develop: RawValue,
        device_cgroup_rules: List<String>,
        devices: List<Device>,
        dns: List<String>,
        dns_opt: List<String>,
        dns_search: List<String>,
        domainname: String,
        entrypoint: Command,
        env_file: List<EnvFile>,
        environment: Pairs,
        expose: List<String>,
        extends: Extends,
        external_links: List<String>,
        extra_hosts: Hosts,
        gpus: Devices,
        group_add: List<String>,
        healthcheck: Healthcheck,
        hostname: String,
        image: String,
        init: Flag,
        ipc: String,
        isolation: String,
        label_file: List<LabelFile>,
        labels: Labels,
        links: List<String>,
        logging: Logging,
        mac_address: String,
        mem_limit: Size,
        mem_reservation: Size,
        mem_swappiness: Size,
        memswap_limit: Size,
        models: RawValue,
        network_mode: String,
        networks: Table<Attachment>,
        oom_kill_disable: bool,
        oom_score_adj: Int,
        pid: String,
        pids_limit: Int,
        platform: String,
        ports: List<Port>,
        post_start: Hooks,
        pre_start: List<Step>,
        pre_stop: Hooks,
        privileged: bool,
        profiles: List<String>,
        provider: RawValue,
        pull_policy: String,
        pull_refresh_after: String,
        read_only: bool,
        restart: String,
        runtime: String,
        scale: Count,
        secrets: List<Grant>,
        security_opt: List<String>,
        shm_size: Size,
        stdin_open: bool,
        stop_grace_period: Period,
        stop_signal: String,
        storage_opt: Labels,
        sysctls: Labels,
        tmpfs: List<String>,
        tty: bool,
        ulimits: Table<Ulimit>,
        use_api_socket: bool,
        user: String,
        userns_mode: String,
        uts: String,
        volumes: List<Mount>,
        volumes_from: List<String>,
        working_dir: String,
        x_auto_update as "x-auto-update": RawValue,
        x_backup as "x-backup": RawValue,
        x_canary as "x-canary": Count,
        x_jobs as "x-jobs": RawValue,
        x_ports as "x-ports": RawValue,
        x_pre_deploy as "x-pre_deploy": RawValue,
        x_routes as "x-routes": List<RouteEntry>,
        x_schedule as "x-schedule": RawValue,
        x_standby as "x-standby": RawValue,
        x_members as "x-members": Switch,
        x_smr as "x-smr": RawValue,
    }
}

impl Read for Service {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let swarm = ["replicas", "placement", "resources", "update_config", "restart_policy"];
        let check = ["interval", "retries", "test", "start_period"];
        let misplaced: &[(&str, &[&str])] = &[
            ("move it under `deploy`", &swarm),
            (
                "move it into an entry of `x-routes`",
                &["forwardAuth", "allow", "auth", "headers", "compress"],
            ),
            ("move it under `healthcheck`", &check),
            ("move it under `build`", &["dockerfile", "context", "args"]),
            ("write it as `logging: {driver: ..., options: ...}`", &["log_driver", "log_opt"]),
            ("write `environment`", &["env", "envs"]),
            ("write `ports`", &["publish"]),
            ("write `network_mode`", &["net"]),
        ];
        Self::read_fields(node, reader, misplaced)
    }

    fn merge(self, overlay: Self) -> Self {
        self.merge_fields(overlay)
    }

    fn weight(&self) -> usize {
        self.weight_of_fields()
    }
}

impl Service {
    pub(crate) fn drops_capabilities(&self) -> bool {
        self.cap_drop.is_some()
    }

    /// Returns a copy that runs as the user of its image, and drops no capability.
    pub(crate) fn without_user_limits(&self) -> Self {
        Self { user: None, cap_drop: None, ..self.clone() }
    }

    /// Returns whether `x-smr` has more than `ignore`, and so concerns the routes of another proxy.
    pub(crate) fn asks_for_proxy_routes(&self) -> bool {
        self.x_smr.as_ref().is_some_and(|settings| match settings.0.as_object() {
            Some(fields) => fields.iter().any(|(key, it)| key != "ignore" || !it.is_array()),
            None => true,
        })
    }

    pub(crate) fn always_pulls(&self) -> bool {
        self.pull_policy.as_ref().is_some_and(|policy| policy.value == "always")
    }
}

fields! {
    /// The build settings for a service's image.
    Build {
        additional_contexts: Labels,
        args: Pairs,
        cache_from: List<String>,
        cache_to: List<String>,
        context: FilePath,
        dockerfile: String,
        dockerfile_inline: String,
        entitlements: List<String>,
        extra_hosts: Hosts,
        isolation: String,
        labels: Labels,
        network: String,
        no_cache: bool,
        no_cache_filter: List<String>,
        platforms: List<String>,
        privileged: bool,
        provenance: String,
        pull: bool,
        sbom: String,
        secrets: List<Grant>,
        shm_size: Size,
        ssh: RawValue,
        tags: List<String>,
        target: String,
        ulimits: Table<Ulimit>,
    }
}

impl Read for Build {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut build = match &node.content {
            Content::Scalar { .. } => {
                let location = reader.location(node.position);
                let context = FilePath::read(node, reader)?;
                Self { context: Some(Located { location, value: context }), ..Self::default() }
            }
            _ => Self::read_fields(node, reader, &[])?,
        };
        if let Some(context) = &mut build.context
            && (context.written.contains("://") || context.written.starts_with("git@"))
        {
            context.value = FilePath::verbatim(&context.value.written);
        }
        Some(build)
    }

    fn merge(self, overlay: Self) -> Self {
        self.merge_fields(overlay)
    }

    fn weight(&self) -> usize {
        self.weight_of_fields()
    }
}

/// The configs or secrets granted to a service.
pub type Grants = List<Grant>;

fields! {
    /// A config or secret granted to a service, with its target path.
    Grant { source: String, target: String, uid: String, gid: String, mode: Mode, }
}
plain_fields!(Grant);

impl Item for Grant {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        if let Content::Map(_) = node.content {
            let grant = Self::read(node, reader);
            if grant.as_ref().is_some_and(|grant| grant.source.is_none()) {
                reader.error(
                    node,
                    "`source` is missing",
                    "specify a config or secret of the project",
                );
                return Vec::new();
            }
            return grant.into_iter().collect();
        }
        let Some(name) = reader.text(node).map(str::to_owned) else { return Vec::new() };
        let source = Some(Located { location: reader.location(node.position), value: name });
        vec![Self { source, ..Self::default() }]
    }

    fn key(&self) -> String {
        self.target.as_ref().or(self.source.as_ref()).map(|it| it.value.clone()).unwrap_or_default()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }
}

fields! {
    /// An entry of `depends_on`.
    Dependency { condition: String, restart: bool, required: Flag, }
}

impl Read for Dependency {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let dependency = Self::read_fields(node, reader, &[])?;
        let known = ["service_started", "service_healthy", "service_completed_successfully"];
        if let Some(condition) = &dependency.condition
            && !known.contains(&condition.as_str())
        {
            let allowed = known.map(|it| format!("`{it}`")).join(", ");
            let message = format!("unknown condition `{}`", condition.value);
            reader.error(node, &message, &format!("allowed: {allowed}"));
        }
        Some(dependency)
    }

    fn merge(self, overlay: Self) -> Self {
        self.merge_fields(overlay)
    }

    fn weight(&self) -> usize {
        self.weight_of_fields()
    }

    /// The short syntax implies the defaults, so it overrides values from an earlier file.
    fn from_bare_name() -> Option<Self> {
        Some(Self { marks: MergeTags::resetting(&["condition", "required"]), ..Self::default() })
    }
}

fields! {
    /// The attachment of a service to a network.
    Attachment {
        aliases: List<String>,
        driver_opts: Labels,
        gw_priority: Int,
        interface_name: String,
        ipv4_address: String,
        ipv6_address: String,
        link_local_ips: List<String>,
        mac_address: String,
        priority: Int,
    }
}

impl Read for Attachment {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        Self::read_fields(node, reader, &[])
    }

    fn merge(self, overlay: Self) -> Self {
        self.merge_fields(overlay)
    }

    fn weight(&self) -> usize {
        self.weight_of_fields()
    }

    fn from_null() -> Option<Self> {
        Some(Self::default())
    }

    fn from_bare_name() -> Option<Self> {
        Some(Self::default())
    }
}

fields! {
    /// A health check run by the engine.
    Healthcheck {
        disable: bool,
        interval: Period,
        retries: Int,
        start_interval: Period,
        start_period: Period,
        test: Test,
        timeout: Period,
    }
}
plain_fields!(Healthcheck);

/// A health check command, starting with `CMD`, `CMD-SHELL` or `NONE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Test(pub Vec<String>);

impl Read for Test {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let Content::List(items) = &node.content else {
            let text = reader.text(node)?;
            return Some(Self(vec!["CMD-SHELL".to_owned(), text.to_owned()]));
        };
        let words: Vec<String> =
            items.iter().filter_map(|it| reader.text(it).map(str::to_owned)).collect();
        let first = words.first().map_or("", String::as_str);
        if !items.is_empty() && !matches!(first, "CMD" | "CMD-SHELL" | "NONE") {
            let hint = "start with `CMD` for a program, `CMD-SHELL` for a shell command, or `NONE`";
            reader.error(node, &format!("unknown health check type `{first}`"), hint);
            return None;
        }
        Some(Self(words))
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    fn weight(&self) -> usize {
        self.0.iter().map(|word| size_of::<String>() + word.len()).sum()
    }
}

fields! {
    /// The logging driver and its options.
    Logging { driver: String, options: Labels, }
}

impl Read for Logging {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        Self::read_fields(node, reader, &[])
    }

    /// Discards the earlier options if the driver changes.
    fn merge(self, overlay: Self) -> Self {
        let drivers_differ = match (&self.driver, &overlay.driver) {
            (Some(base), Some(other)) => base.value != other.value,
            _ => false,
        };
        if drivers_differ { overlay } else { self.merge_fields(overlay) }
    }

    fn weight(&self) -> usize {
        self.weight_of_fields()
    }
}

fields! {
    /// A reference to the service that this one extends.
    Extends { service: String, file: FilePath, }
}

impl Read for Extends {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        if let Content::Map(_) = node.content {
            let extends = Self::read_fields(node, reader, &[])?;
            if extends.service.is_none() {
                reader.error(node, "`service` is missing", "specify the service to extend");
            }
            return Some(extends);
        }
        let location = reader.location(node.position);
        let name = String::read(node, reader)?;
        Some(Self { service: Some(Located { location, value: name }), ..Self::default() })
    }
}

fields! {
    /// An entry of `env_file`.
    EnvFile { path: FilePath, required: Flag, format: String, }
}
plain_fields!(EnvFile);

impl Item for EnvFile {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        if let Content::Map(_) = node.content {
            let file = Self::read(node, reader);
            if file.as_ref().is_some_and(|file| file.path.is_none()) {
                reader.error(node, "`path` is missing", "specify a file of `KEY=VALUE` lines");
                return Vec::new();
            }
            return file.into_iter().collect();
        }
        let location = reader.location(node.position);
        let path = FilePath::read(node, reader).map(|value| Located { location, value });
        path.map(|path| Self { path: Some(path), ..Self::default() }).into_iter().collect()
    }

    /// Includes the spelling: Compose rereads a file that is listed again under a different
    /// spelling, so its values win.
    fn key(&self) -> String {
        self.path
            .as_ref()
            .map(|it| format!("{}:{}", it.path.display(), it.written))
            .unwrap_or_default()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }
}

/// An entry of `label_file`.
#[derive(Clone, Serialize)]
pub struct LabelFile(pub FilePath);

impl Item for LabelFile {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        FilePath::read(node, reader).map(Self).into_iter().collect()
    }

    fn key(&self) -> String {
        self.0.path.display().to_string()
    }
}

fields! {
    /// A host device.
    Device { source: String, target: String, permissions: String, }
}
plain_fields!(Device);

impl Item for Device {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        if let Content::Map(_) = node.content {
            return Self::read(node, reader).into_iter().collect();
        }
        let Some(text) = reader.text(node) else { return Vec::new() };
        let parts: Vec<&str> = text.split(':').collect();
        let (source, target, permissions) = match parts.as_slice() {
            [source] => (*source, *source, "rwm"),
            [source, access] if !access.starts_with('/') => (*source, *source, *access),
            [source, target] => (*source, *target, "rwm"),
            [source, target, access] => (*source, *target, *access),
            _ => {
                let hint = "write `/dev/ttyUSB0:/dev/ttyUSB0`";
                reader.error(node, &format!("invalid device `{text}`"), hint);
                return Vec::new();
            }
        };
        let location = reader.location(node.position);
        let at = |text: &str| Some(Located { location: location.clone(), value: text.to_owned() });
        vec![Self {
            source: at(source),
            target: at(target),
            permissions: at(permissions),
            ..Self::default()
        }]
    }

    fn key(&self) -> String {
        self.target.as_ref().or(self.source.as_ref()).map(|it| it.value.clone()).unwrap_or_default()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }
}

/// A process resource limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ulimit {
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
    /// Whether one number was given for both.
    pub single: bool,
}

fields! {
    /// The long syntax of a limit.
    SoftAndHard { soft: Int, hard: Int, }
}

impl Read for Ulimit {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        if let Content::Scalar { .. } = node.content {
            let limit = Int::read(node, reader)?.0;
            return Some(Self { soft: limit, hard: limit, single: true });
        }
        let limits = SoftAndHard::read_fields(node, reader, &[])?;
        let (Some(soft), Some(hard)) = (limits.soft, limits.hard) else {
            reader.error(
                node,
                "`soft` and `hard` must be set together",
                "set both, or use a single number",
            );
            return None;
        };
        Some(Self { soft: soft.0, hard: hard.0, single: false })
    }
}

impl Serialize for Ulimit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.single {
            serializer.serialize_i64(self.soft)
        } else {
            serializer.collect_map([("soft", self.soft), ("hard", self.hard)])
        }
    }
}

/// Lines of `/etc/hosts`: name and address.
#[derive(Clone, Default)]
pub struct Hosts(pub Vec<Located<(String, String)>>);

/// Strips the optional brackets from an IPv6 address.
fn bare_address(text: &str) -> String {
    text.trim().trim_start_matches('[').trim_end_matches(']').to_owned()
}

impl Read for Hosts {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut hosts = Self::default();
        match &node.content {
            Content::Map(entries) => {
                for entry in entries {
                    let addresses = match &entry.value.content {
                        Content::List(items) => items.as_slice(),
                        _ => std::slice::from_ref(&entry.value),
                    };
                    for address in addresses {
                        if !reader.charge::<(String, String)>(address) {
                            break;
                        }
                        let location = reader.location(entry.position);
                        let Some(address) = reader.text(address) else { continue };
                        hosts.0.push(Located {
                            location,
                            value: (entry.key.clone(), bare_address(address)),
                        });
                    }
                }
            }
            Content::List(items) => {
                for item in items {
                    let Some(text) = reader.text(item) else { continue };
                    let Some((name, address)) =
                        text.split_once('=').or_else(|| text.split_once(':'))
                    else {
                        let hint = "write `NAME=ADDRESS`";
                        reader.error(item, &format!("`{text}` has no address"), hint);
                        continue;
                    };
                    for address in address.split(',') {
                        if !reader
                            .charge_bytes(item, size_of::<Located<(String, String)>>() + name.len())
                        {
                            return None;
                        }
                        let value = (name.trim().to_owned(), bare_address(address));
                        hosts.0.push(Located { location: reader.location(item.position), value });
                    }
                }
            }
            Content::Scalar { .. } => {
                reader.error(node, "expected a list, found a string", "write `- NAME=ADDRESS`");
                return None;
            }
        }
        Some(hosts)
    }

    fn merge(mut self, overlay: Self) -> Self {
        let own: BTreeSet<_> = self.0.iter().map(|it| it.value.clone()).collect();
        self.0.extend(overlay.0.into_iter().filter(|it| !own.contains(&it.value)));
        self
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    fn weight(&self) -> usize {
        let size = size_of::<Located<(String, String)>>();
        self.0.iter().map(|it| size + it.value.0.len() + it.value.1.len()).sum()
    }
}

impl Serialize for Hosts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut lines: Vec<String> = self.0.iter().map(|it| format!("{}={}", it.0, it.1)).collect();
        lines.sort();
        lines.serialize(serializer)
    }
}
