//! Renders a `containers` definition into the container specs of one replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use smr_model::{
    ContainerFile, Definition, Device, EngineSpec, HealthCommand, HostOriginal, Kind, LogConfig,
    Mask, Mount, MountKind, NetworkAttachment, ObjectKey, PortMapping, Reason, ReasonCode,
    RegistryAuth, ReplicaKey, Spec,
    spec::{self, ContainersSpec, HttpMethod, PullPolicy, RestartPolicy, VolumeSpec, VolumeType},
};

pub(crate) use self::confidential::is_program_path;
use crate::{
    objects::Objects,
    variables::{Scope, replica_variables},
    volumes::VolumeSettings,
};

mod confidential;
mod directories;
mod secrets;

pub use confidential::mask_commands;

/// Node properties that rendering needs.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// Name of the node, the template variable `node`.
    pub name: String,
    /// Whether the definition was applied at this node, so that its project files are on this host.
    pub is_origin: bool,
}

/// The mechanism of a probe.
#[derive(Clone, PartialEq, Eq)]
pub enum ProbeCheck {
    /// Run a command in the container. Exit code 0 is success.
    Command(Vec<String>),
    /// Send an HTTP request. A 2xx status is success.
    Url {
        /// The URL; `localhost` refers to the container.
        url: String,
        /// The HTTP method.
        method: HttpMethod,
        /// Fields of the JSON body; no body when empty.
        body: BTreeMap<String, String>,
    },
    /// Connect to a port of the container.
    Tcp(u16),
    /// Use the result of the engine's own health check.
    Healthcheck,
}

fn min_uptime(spec: &ContainersSpec) -> Duration {
    /// Enough for most errors in a command or configuration, and little for each replica of a rollout.
    const DEFAULT: Duration = Duration::from_secs(2);
    if spec.has_readiness_signal() {
        return Duration::ZERO;
    }
    spec.update.as_ref().and_then(|it| it.monitor).map_or(DEFAULT, |it| it.0.min(DEFAULT))
}

/// A rendered readiness or liveness probe. It may contain secrets, so it does not implement
/// `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Probe {
    /// Name for messages.
    pub name: String,
    /// The probe mechanism.
    pub check: ProbeCheck,
    /// For readiness, the total time for all attempts. For liveness, the timeout of one attempt.
    pub timeout: Duration,
    /// Time between liveness probes.
    pub interval: Duration,
    /// Number of consecutive liveness failures that restarts the replica.
    pub failures: u32,
}

/// A fully rendered replica. It may contain secrets, so it does not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The main container.
    pub main: EngineSpec,
    /// The name that a Docker client gave to the container or its service, for the status.
    pub docker_name: String,
    /// The init container, which runs to completion before the main one.
    pub init: Option<EngineSpec>,
    /// Credentials for the main image.
    pub auth: Option<RegistryAuth>,
    /// Credentials for the init image.
    pub init_auth: Option<RegistryAuth>,
    /// Pull policy of the main image.
    pub pull: PullPolicy,
    /// Pull policy of the init image.
    pub init_pull: PullPolicy,
    /// Readiness probes, in order.
    pub readiness: Vec<Probe>,
    /// How long a successor must run before it takes over. It stands in for checks and routes.
    pub min_uptime: Duration,
    /// Liveness probes.
    pub liveness: Vec<Probe>,
    /// The name of its set of members, if it is one.
    pub member_set: String,
    /// The probe that only the primary of its members passes.
    pub primary: Option<Probe>,
    /// Restart policy of the main container.
    pub restart: RestartPolicy,
    /// How often the restart policy restarts it; unlimited if `None`.
    pub restart_attempts: Option<u32>,
    /// Run time that resets the count of restart attempts.
    pub restart_window: Option<Duration>,
    /// Fixed delay before a restart, instead of the backoff.
    pub restart_delay: Option<Duration>,
    /// Whether an uninterrupted exit with code 0 completes the replica even under [`RestartPolicy::Always`].
    pub complete_on_success: bool,
    /// Whether the replica has no main container, and only runs on its schedule or for a command.
    pub is_scheduled: bool,
    /// Whether it counts as completed without a container.
    pub is_skipped: bool,
    /// Grace period for stopping.
    pub stop_timeout: Duration,
    /// Port mappings, for the status.
    pub ports: Vec<PortMapping>,
    /// The container port of each route, for the status.
    pub route_ports: BTreeMap<String, u16>,
    /// Ingress ports and routes, for the status.
    pub exposure: Option<smr_model::Exposure>,
    /// `network` and `volume` objects that must exist on the engine first.
    pub needs: BTreeSet<ObjectKey>,
    /// Volume settings of both containers.
    pub volumes: Vec<VolumeSettings>,
    /// The confidential values in all of the above.
    pub mask: Mask,
}

const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_PROBE_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_PROBE_FAILURES: u32 = 3;
const DEFAULT_PRIMARY_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_PRIMARY_TIMEOUT: Duration = Duration::from_secs(5);
/// Field path of the init container in a definition.
const INIT_PATH: &str = "initContainer";
/// Default mode of a file copied into a container.
const DEFAULT_FILE_MODE: u32 = 0o644;

/// Renders replica `key` of `definition`.
///
/// Also returns the keys of all objects that were looked up, so that the caller can render again
/// when one changes. `now` is the value of the template function `now`. Pass the time of the
/// definition's last change, so that the same input yields the same containers.
///
/// # Errors
///
/// Returns the reason the replica is pending.
pub fn render(
    key: &ReplicaKey,
    definition: &Definition,
    objects: &dyn Objects,
    node: &NodeFacts,
    now: Timestamp,
) -> (Result<Rendered, Reason>, BTreeSet<ObjectKey>) {
    let Spec::Containers(spec, init) = &definition.spec else {
        return (
            Err(Reason::new(ReasonCode::NotContainers, "not a containers object")),
            BTreeSet::new(),
        );
    };
    let mut variables = replica_variables(key);
    variables.extend([
        ("node".to_owned(), node.name.clone()),
        ("nodeId".to_owned(), smr_model::docker_names::swarm_node_id(&node.name)),
        ("nodeArch".to_owned(), std::env::consts::ARCH.to_owned()),
    ]);
    let mut scope = Scope::new(objects, now, variables);
    let rendered = rendered(key, definition, spec, init.as_deref(), node, &mut scope);
    let mut mask = scope.mask.take();
    let rendered = match rendered {
        Ok(rendered) => {
            confidential::collect(key, spec, init.as_deref(), &rendered, &mut mask);
            Ok(Rendered { mask, ..rendered })
        }
        Err(reason) => Err(Reason { message: mask.own(&reason.message), ..reason }),
    };
    (rendered, scope.into_used())
}

/// Returns the name of a replica's main container in the engine.
pub fn container_name(key: &ReplicaKey, spec: &ContainersSpec) -> String {
    if spec.engine_name.is_empty() { key.generated_name() } else { spec.engine_name.clone() }
}

/// Returns the name of the object's Swarm service, or else its `engineName`, which may be empty.
pub(crate) fn docker_name<'a>(definition: &'a Definition, spec: &'a ContainersSpec) -> &'a str {
    let service = definition.meta.annotations.get(smr_model::annotations::SWARM_NAME);
    service.unwrap_or(&spec.engine_name)
}

fn rendered(
    key: &ReplicaKey,
    definition: &Definition,
    spec: &ContainersSpec,
    init: Option<&ContainersSpec>,
    node: &NodeFacts,
    scope: &mut Scope<'_>,
) -> Result<Rendered, Reason> {
    define_configuration(spec, scope)?;

    let mut needs = BTreeSet::new();
    let mut main = container(key, "spec", spec, scope, &mut needs)?;
    main.name = container_name(key, spec);
    for (name, value) in &definition.meta.labels {
        let value = scope.text(&format!("meta.labels.{name}"), value)?;
        main.labels.entry(name.clone()).or_insert(value);
    }
    main.resolve_socket_role();
    if node.is_origin {
        main.originals = originals("spec", spec, scope)?;
    }

    let (mut init_spec, mut init_auth) = (None, None);
    if let Some(init) = init {
        let mut container = container(key, INIT_PATH, init, scope, &mut needs)?;
        if node.is_origin {
            container.originals = originals(INIT_PATH, init, scope)?;
        }
        container.name = key.init_name();
        container.resolve_socket_role();
        // Published ports belong to the main container.
        container.ports.clear();
        init_spec = Some(container);
        init_auth = registry_auth(scope, INIT_PATH, &init.registry_auth)?;
    }

    let mut readiness = Vec::new();
    for (i, probe) in spec.readiness.iter().enumerate() {
        readiness.push(rendered_probe(&format!("spec.readiness[{i}]"), probe, scope)?);
    }
    let mut liveness = Vec::new();
    for (i, probe) in spec.liveness.iter().enumerate() {
        liveness.push(rendered_probe(&format!("spec.liveness[{i}]"), probe, scope)?);
    }

    Ok(Rendered {
        main,
        docker_name: docker_name(definition, spec).to_owned(),
        init: init_spec,
        auth: registry_auth(scope, "spec", &spec.registry_auth)?,
        init_auth,
        pull: spec.pull_policy,
        init_pull: init.map(|i| i.pull_policy).unwrap_or_default(),
        readiness,
        liveness,
        member_set: spec.member_set(&key.name).unwrap_or_default().to_owned(),
        primary: spec.primary_check().map(|probe| primary_probe(probe, scope)).transpose()?,
        restart: spec.restart,
        restart_attempts: spec.restart_attempts,
        restart_window: spec.restart_window.map(|it| it.0),
        restart_delay: spec.restart_delay.map(|it| it.0),
        complete_on_success: spec.complete_on_success,
        is_scheduled: spec.schedule.is_some() || definition.is_temporary(),
        min_uptime: min_uptime(spec),
        is_skipped: definition.meta.annotations.contains_key(smr_model::annotations::SKIPPED),
        stop_timeout: spec.stop_timeout.map_or(DEFAULT_STOP_TIMEOUT, |t| t.0),
        ports: smr_model::port_mappings(spec),
        route_ports: smr_model::route_ports(spec),
        exposure: smr_model::Exposure::from_spec(spec),
        needs,
        volumes: VolumeSettings::from_specs(spec, init),
        mask: Mask::default(),
    })
}

/// Defines the template variables from `configuration` and `configurations`.
fn define_configuration(spec: &ContainersSpec, scope: &mut Scope<'_>) -> Result<(), Reason> {
    scope.define("spec.configuration", &spec.configuration)?;
    for name in spec.configuration.keys() {
        let field = format!("spec.configuration.{name}");
        scope.mask.borrow_mut().add_input(&field, &scope.variables[name]);
        scope.confidential.insert(name.clone());
    }

    for (i, reference) in spec.configurations.iter().enumerate() {
        let object = ObjectKey::new(Kind::Configuration, &reference.group, &reference.name);
        let label = object.short();
        let Some(Spec::Configuration(data)) = scope.object(object).map(|d| &d.spec) else {
            let message = format!("spec.configurations[{i}]: object `{label}` does not exist");
            return Err(Reason::new(ReasonCode::MissingObject, message));
        };
        scope.define(&label, &data.data)?;
    }
    Ok(())
}

/// Renders one container. `at` is the field path of `spec` in the definition.
fn container(
    key: &ReplicaKey,
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
    needs: &mut BTreeSet<ObjectKey>,
) -> Result<EngineSpec, Reason> {
    let mut env = Vec::with_capacity(spec.envs.len());
    for (i, text) in spec.envs.iter().enumerate() {
        env.push(scope.text(&format!("{at}.envs[{i}]"), text)?);
    }
    let mut labels = BTreeMap::new();
    for (name, value) in spec.labels.iter().filter(|it| it.0 != smr_model::MOVABLE_LABEL) {
        labels.insert(name.clone(), scope.text(&format!("{at}.labels.{name}"), value)?);
    }

    let invalid = |what: &str, message: String| {
        Reason::new(ReasonCode::InvalidDefinition, format!("{at}.{what}: {message}"))
    };
    let ports = smr_model::ports(spec).map_err(|problems| {
        let messages: Vec<_> = problems.into_iter().map(|p| p.message).collect();
        invalid("ports", messages.join("; "))
    })?;
    let ulimits =
        smr_model::ulimits(&spec.ulimits).map_err(|e| invalid("ulimits", e.to_string()))?;

    let mounts = mounts(key, at, spec, scope, needs)?;
    let mut files = files(at, spec, scope)?;
    let seeds = directories::seeds(key, at, spec, scope, &mut files)?;

    Ok(EngineSpec {
        name: String::new(),
        image: spec.image_reference(),
        env,
        entrypoint: spec.entrypoint.clone(),
        command: spec.args.clone(),
        working_dir: spec.working_dir.clone(),
        user: spec.user.clone(),
        groups: spec.group_add.clone(),
        labels,
        ports,
        mounts,
        volumes_from: spec.volumes_from.clone(),
        files,
        hidden_names: Default::default(),
        read_only_paths: (spec.resources.iter().filter(|file| file.read_only))
            .map(|file| file.mount_point.clone())
            .collect(),
        post_start: spec.post_start.clone(),
        pre_stop: spec.pre_stop.clone(),
        directories: directories::file_directories(key, at, spec, scope)?,
        secrets: secrets::files(at, spec, scope)?,
        secret_paths: secrets::compose_secret_paths(spec, scope),
        seeds,
        lasting_paths: (spec.resources.iter().filter(|file| file.keep_changes && !file.read_only))
            .map(|file| file.mount_point.clone())
            .collect(),
        network_mode: spec.network_mode.clone(),
        networks: networks(key, spec, scope, needs),
        gateway: String::new(),
        dns: spec.dns.clone(),
        dns_search: spec.dns_search.clone(),
        extra_hosts: extra_hosts(spec),
        capabilities: spec.capabilities.clone(),
        privileged: spec.privileged,
        cpus: spec.cpus,
        memory: spec.memory,
        memory_reservation: spec.memory_reservation,
        stop_signal: spec.stop_signal.clone(),
        stop_timeout: spec.stop_timeout.map(|t| t.0),
        healthcheck: spec.healthcheck.as_ref().map(health),
        sysctls: spec.sysctls.clone(),
        ulimits,
        devices: spec.devices.iter().map(device).collect(),
        read_only: spec.read_only,
        tmpfs: spec.tmpfs.clone(),
        init: spec.init,
        logging: spec
            .logging
            .as_ref()
            .map(|l| LogConfig { driver: l.driver.clone(), options: l.options.clone() }),
        originals: BTreeMap::new(),
        options: spec::EngineOptions {
            hostname: scope.text(&format!("{at}.hostname"), &spec.engine.hostname)?,
            ..spec.engine.clone()
        },
    })
}

fn extra_hosts(spec: &ContainersSpec) -> Vec<String> {
    let lines = spec.extra_hosts.iter().flat_map(|(host, addresses)| {
        addresses.split(',').map(move |address| format!("{host}:{}", address.trim()))
    });
    lines.collect()
}

/// Returns the host files and directories that the definition holds copies of, keyed by container
/// path.
fn originals(
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
) -> Result<BTreeMap<String, HostOriginal>, Reason> {
    let mut originals = BTreeMap::new();
    let directories = spec.volumes.iter().enumerate();
    let directories =
        directories.filter(|(_, volume)| volume.kind == VolumeType::Files).map(|(i, it)| {
            (format!("volumes[{i}]"), &it.mount_point, &it.host_path, true, &it.selinux)
        });
    let files = spec.resources.iter().enumerate();
    let files = files.map(|(i, it)| {
        (format!("resources[{i}]"), &it.mount_point, &it.host_path, it.read_only, &it.selinux)
    });
    for (field, target, path, read_only, selinux) in directories.chain(files) {
        if !path.is_empty() {
            let path = scope.host_path(&format!("{at}.{field}.hostPath"), path)?;
            let original = HostOriginal { path, read_only, selinux: selinux.clone() };
            originals.insert(target.clone(), original);
        }
    }
    Ok(originals)
}

fn health(check: &spec::Healthcheck) -> HealthCommand {
    HealthCommand {
        command: check.command.clone(),
        interval: check.interval.map(|d| d.0),
        timeout: check.timeout.map(|d| d.0),
        start_period: check.start_period.map(|d| d.0),
        start_interval: check.start_interval.map(|d| d.0),
        retries: check.retries,
    }
}

fn device(device: &spec::DeviceSpec) -> Device {
    let or = |text: &String, default: &str| {
        if text.is_empty() { default.to_owned() } else { text.clone() }
    };
    Device {
        host: device.host.clone(),
        container: or(&device.container, &device.host),
        permissions: or(&device.permissions, "rwm"),
    }
}

/// Resolves the rendered name of a mount to a `volume` object in the replica's group. The name may
/// be prefixed with the group. `None` means that it is a plain engine volume name.
pub(crate) fn volume_object<'a>(
    group: &str,
    mount: &spec::Volume,
    name: &str,
    scope: &Scope<'a>,
) -> Option<(ObjectKey, &'a VolumeSpec)> {
    if mount.exact_name {
        return None;
    }
    let bare = name.strip_prefix(&format!("{group}-")).unwrap_or(name);
    let keys = [name, bare].map(|name| ObjectKey::new(Kind::Volume, group, name));
    // The volumes of Docker clients are mounted by their Docker names.
    let by_docker_name = (group == smr_model::docker_names::GROUP)
        .then(|| smr_model::docker_names::volume_key(name));
    by_docker_name.into_iter().chain(keys).find_map(|object| {
        match &scope.object(object.clone())?.spec {
            Spec::Volume(spec) => Some((object, spec)),
            _ => None,
        }
    })
}

fn mounts(
    key: &ReplicaKey,
    at: &str,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
    needs: &mut BTreeSet<ObjectKey>,
) -> Result<Vec<Mount>, Reason> {
    let mut mounts = Vec::with_capacity(spec.volumes.len());
    for (i, volume) in spec.volumes.iter().enumerate() {
        let (kind, source) = match volume.kind {
            VolumeType::Bind => {
                let path =
                    scope.host_path(&format!("{at}.volumes[{i}].hostPath"), &volume.host_path)?;
                (MountKind::Bind, path)
            }
            VolumeType::Tmpfs => (MountKind::Tmpfs, String::new()),
            VolumeType::Files => continue,
            VolumeType::Volume => {
                let name = scope.text(&format!("{at}.volumes[{i}].name"), &volume.name)?;
                let source = match volume_object(&key.group, volume, &name, scope) {
                    Some((object, spec)) => {
                        let source = spec.name_on_engine(&object.group, &object.name);
                        for (option, value) in spec.driver_opts.iter().filter(|it| it.0 != "type") {
                            let field = format!("{} spec.driver_opts.{option}", object.short());
                            scope.mask.borrow_mut().add_input(&field, value);
                        }
                        needs.insert(object);
                        source
                    }
                    None => name,
                };
                (MountKind::Volume, source)
            }
        };
        mounts.push(Mount {
            cluster_socket: None,
            kind,
            source,
            target: volume.mount_point.clone(),
            read_only: volume.read_only,
            must_exist: false,
            is_share: false,
            selinux: volume.selinux.clone(),
            no_copy: volume.no_copy,
            no_create: volume.no_create,
            propagation: volume.propagation.clone(),
            recursive: volume.recursive.clone(),
            subdirectory: volume.subdirectory.clone(),
        });
    }
    Ok(mounts)
}

/// Returns the user-defined networks to attach, with the container's DNS aliases. The engine's
/// default `bridge` is joined implicitly and has no aliases.
fn networks(
    key: &ReplicaKey,
    spec: &ContainersSpec,
    scope: &Scope<'_>,
    needs: &mut BTreeSet<ObjectKey>,
) -> Vec<NetworkAttachment> {
    if matches!(spec.network_mode.as_str(), "host" | "none") {
        return Vec::new();
    }
    let mut networks = Vec::new();
    for reference in spec.networks.iter().filter(|n| n.name != "bridge") {
        needs.extend(scope.network(reference));
        let network = &reference.name;
        let mut aliases = vec![
            format!("{network}.{}.private", key.generated_name()),
            format!("{network}.{}.{}.private", key.group, key.name),
        ];
        aliases.extend_from_slice(&reference.engine_aliases);
        networks.push(NetworkAttachment { network: network.clone(), aliases });
    }
    networks
}

fn files(at: &str, spec: &ContainersSpec, scope: &Scope<'_>) -> Result<Vec<ContainerFile>, Reason> {
    let mut files = Vec::new();
    for (i, mount) in spec.resources.iter().enumerate() {
        let object = ObjectKey::new(Kind::Resource, &mount.group, &mount.name);
        let label = object.short();
        let Some(Spec::Resource(data)) = scope.object(object).map(|d| &d.spec) else {
            let message = format!("{at}.resources[{i}]: object `{label}` does not exist");
            return Err(Reason::new(ReasonCode::MissingObject, message));
        };
        let binary = data.binary_data.get(&mount.key);
        let large = data.large_data.get(&mount.key);
        let text = data.data.get(&mount.key).or(binary).map(String::as_str);
        let Some(text) = text.or(large.map(|_| "")) else {
            let message = format!("{at}.resources[{i}].key: `{label}` has no key `{}`", mount.key);
            return Err(Reason::new(ReasonCode::MissingKey, message));
        };
        let content = if mount.raw || binary.is_some_and(|text| !text.contains("((")) {
            text.to_owned()
        } else {
            let field = if binary.is_some() { "binaryData" } else { "data" };
            let rendered = scope.text(&format!("{label} spec.{field}.{}", mount.key), text);
            let rendered = rendered.map_err(|mut reason| {
                if reason.code == ReasonCode::TemplateFailed && binary.is_none() {
                    reason.message.push_str("; set `raw: true` to use the file without templating");
                }
                reason
            })?;
            if binary.is_some() && STANDARD.decode(&rendered).is_err() {
                let message = format!("{label} spec.binaryData.{}: invalid base64", mount.key);
                return Err(Reason::new(ReasonCode::InvalidDefinition, message));
            }
            rendered
        };
        let permissions = mount.permissions.clone().unwrap_or_default();
        files.push(ContainerFile {
            path: mount.mount_point.clone(),
            content,
            uid: permissions.owner.unwrap_or(0),
            gid: permissions.group.unwrap_or(0),
            mode: permissions.permissions.unwrap_or(DEFAULT_FILE_MODE),
            base64: binary.is_some(),
            large: large.cloned(),
        });
    }
    Ok(files)
}

fn registry_auth(scope: &Scope<'_>, at: &str, text: &str) -> Result<Option<RegistryAuth>, Reason> {
    if text.is_empty() {
        return Ok(None);
    }
    let mut encoded = scope.text(&format!("{at}.registryAuth"), text)?;
    // The `base64` tool wraps its output.
    encoded.retain(|c| !c.is_whitespace());
    let auth =
        STANDARD.decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok()).and_then(
            |text| {
                let (username, password) = text.trim_end().split_once(':')?;
                Some(RegistryAuth { username: username.to_owned(), password: password.to_owned() })
            },
        );
    match auth {
        Some(auth) => Ok(Some(auth)),
        None => {
            let message = format!("{at}.registryAuth: expected base64-encoded `user:password`");
            Err(Reason::new(ReasonCode::InvalidRegistryAuth, message))
        }
    }
}

fn primary_probe(probe: &spec::Probe, scope: &Scope<'_>) -> Result<Probe, Reason> {
    Ok(Probe {
        interval: probe.interval.map_or(DEFAULT_PRIMARY_INTERVAL, |it| it.0),
        timeout: probe.timeout.map_or(DEFAULT_PRIMARY_TIMEOUT, |it| it.0),
        ..rendered_probe("spec.members.primary", probe, scope)?
    })
}

fn rendered_probe(field: &str, probe: &spec::Probe, scope: &Scope<'_>) -> Result<Probe, Reason> {
    let check = if !probe.command.is_empty() {
        let mut command = Vec::with_capacity(probe.command.len());
        for (i, text) in probe.command.iter().enumerate() {
            command.push(scope.text(&format!("{field}.command[{i}]"), text)?);
        }
        ProbeCheck::Command(command)
    } else if !probe.url.is_empty() {
        let mut body = BTreeMap::new();
        for (name, text) in &probe.body {
            body.insert(name.clone(), scope.text(&format!("{field}.body.{name}"), text)?);
        }
        ProbeCheck::Url {
            url: scope.text(&format!("{field}.url"), &probe.url)?,
            method: probe.method.unwrap_or_default(),
            body,
        }
    } else if probe.healthcheck {
        ProbeCheck::Healthcheck
    } else {
        let text = scope.text(&format!("{field}.tcp"), &probe.tcp)?;
        let port = text.trim().parse().map_err(|_| {
            // The rendered value may be secret, so show only the template.
            let message =
                format!("{field}.tcp: `{}` does not evaluate to a port number", probe.tcp);
            Reason::new(ReasonCode::InvalidDefinition, message)
        })?;
        ProbeCheck::Tcp(port)
    };
    let kind = match &check {
        ProbeCheck::Command(_) => "command",
        ProbeCheck::Url { .. } => "url",
        ProbeCheck::Tcp(_) => "tcp",
        ProbeCheck::Healthcheck => "healthcheck",
    };
    // The engine's health check has its own timing, so do not stop a slow container by default.
    let default = match check {
        ProbeCheck::Healthcheck => Duration::MAX,
        _ => DEFAULT_PROBE_TIMEOUT,
    };
    Ok(Probe {
        name: if probe.name.is_empty() { kind.to_owned() } else { probe.name.clone() },
        check,
        timeout: probe.timeout.map_or(default, |t| t.0),
        interval: probe.interval.map_or(DEFAULT_PROBE_INTERVAL, |t| t.0),
        failures: probe.failures.unwrap_or(DEFAULT_PROBE_FAILURES).max(1),
    })
}

#[cfg(test)]
mod tests;
