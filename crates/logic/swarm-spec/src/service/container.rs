//! The `ContainerSpec` of a service. Most of it is converted by way of a `docker create` request.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use smr_docker_spec::{
    create::{ContainerRequest, RequestedVolume},
    escape_template,
    resource::string_map,
};
use smr_model::{
    Bytes, Cpus, Kind, MASK, SOCKET_LABEL, SWARM_SOCKET_LABEL, is_docker_socket,
    spec::{
        CONTAINER_OPTIONS, Permissions, Probe, ResourceMount, SecretChange, SecretMount, VolumeType,
    },
};

use super::{
    Conversion, FORCE_LABEL, OWN_LABELS, Result, amount, invalid, items, object,
    policies::duration,
    saturated,
    shape::{TEN_SECONDS, is_job, list_mut},
    template::Template,
    text,
};

/// The service label that selects what happens when a secret changes: `restart` (the default),
/// `rewrite`, or the name of a signal to send after rewriting the file.
const ON_CHANGE_LABEL: &str = "io.smr.secrets.on-change";
/// The maximum number of volumes with settings. Each needs a write to the store.
const MAX_VOLUMES: usize = 256;
/// The lowest CPU limit that an engine accepts.
const MIN_CPUS: Cpus = Cpus(10);

/// The fields of a `ContainerSpec`, with their names in Docker's `Config`.
const CONFIG_FIELDS: [(&str, &str); 7] = [
    ("Image", "Image"),
    ("Command", "Entrypoint"),
    ("Args", "Cmd"),
    ("Dir", "WorkingDir"),
    ("User", "User"),
    ("StopSignal", "StopSignal"),
    ("Healthcheck", "Healthcheck"),
];

/// JSON pointers into a `TaskSpec`, with the corresponding keys in Docker's `HostConfig`.
const HOST_FIELDS: [(&str, &str); 12] = [
    ("/ContainerSpec/Groups", "GroupAdd"),
    ("/ContainerSpec/Init", "Init"),
    ("/ContainerSpec/ReadOnly", "ReadonlyRootfs"),
    ("/ContainerSpec/Isolation", "Isolation"),
    ("/ContainerSpec/Sysctls", "Sysctls"),
    ("/ContainerSpec/CapabilityAdd", "CapAdd"),
    ("/ContainerSpec/Ulimits", "Ulimits"),
    ("/ContainerSpec/DNSConfig/Nameservers", "Dns"),
    ("/ContainerSpec/DNSConfig/Search", "DnsSearch"),
    ("/Resources/Limits/NanoCPUs", "NanoCpus"),
    ("/Resources/Limits/MemoryBytes", "Memory"),
    ("/Resources/MemorySwappiness", "MemorySwappiness"),
];

/// Returns whether a normalized spec sets health check timings but inherits the check's command
/// from the image.
pub fn inherits_health_command(spec: &Value) -> bool {
    let check = &spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"];
    let has_timing = check.as_object().is_some_and(|it| it.values().any(|it| amount(it).is_some()));
    has_timing && items(&check["Test"]).is_empty()
}

/// Returns whether a generic resource is a number of GPUs, which the engine provides.
pub(super) fn is_gpu_count(resource: &Value) -> bool {
    text(&resource["DiscreteResourceSpec"]["Kind"]).to_ascii_lowercase().contains("gpu")
}

impl Conversion<'_> {
    pub(super) fn read_container(&mut self) -> Result {
        let (task, container) = (self.task(), &self.task()["ContainerSpec"]);
        let image = text(&container["Image"]);
        if task["Runtime"] != "container" {
            return invalid(
                "only the runtime `container` is supported; install plugins on each node",
            );
        } else if image.is_empty() {
            return invalid("ContainerSpec: image reference must be provided");
        }
        let mut request = ContainerRequest::parse(&self.create_request(), "")?;
        request.set_image(image, self.names.image_config(image), &[])?;
        (self.spec, self.warnings) = (request.spec, request.warnings);
        (self.spec.keep_container, self.spec.manual_start) = (false, false);
        if inherits_health_command(self.request) && self.spec.healthcheck.is_none() {
            let warning = "the health check's timing has no effect: the image has no HEALTHCHECK; add --health-cmd";
            self.warnings.push(warning.to_owned());
        }
        if !is_job(self.request) {
            let name = "healthy".to_owned();
            self.spec.readiness = vec![Probe { name, healthcheck: true, ..Probe::default() }];
        }
        // Treat the default as unset, so that a client that sends it back does not cause a rollout.
        self.spec.stop_timeout =
            container["StopGracePeriod"].as_u64().filter(|it| *it != TEN_SECONDS).map(duration);
        self.spec.engine.hostname = self.field("the hostname", text(&container["Hostname"]));
        self.read_variables(container);
        self.read_labels(container);
        self.read_privileges(&container["Privileges"]);
        self.read_reservations(&task["Resources"]["Reservations"]);
        self.read_mounts(container, request.volumes);
        self.read_socket_access();
        self.read_files(container);
        Ok(())
    }

    /// Builds a `POST /containers/create` body from the fields that have an equivalent there.
    fn create_request(&mut self) -> Value {
        let (task, container) = (self.task(), &self.task()["ContainerSpec"]);
        let mut body = object(&CONFIG_FIELDS.map(|(from, to)| (to, container[from].clone())));
        let mut host = object(
            &HOST_FIELDS.map(|(from, to)| (to, task.pointer(from).cloned().unwrap_or_default())),
        );
        host["LogConfig"]["Type"] = task["LogDriver"]["Name"].clone();
        host["LogConfig"]["Config"] = task["LogDriver"]["Options"].clone();
        let memory = host["Memory"].as_i64().unwrap_or(0);
        if let Some(swap) = task["Resources"]["SwapBytes"].as_i64().filter(|_| memory > 0) {
            host["MemorySwap"] = if swap < 0 { -1 } else { memory.saturating_add(swap) }.into();
        }
        // Each entry is a line of `/etc/hosts`.
        let mut hosts = Vec::new();
        for line in items(&container["Hosts"]) {
            let mut words = text(line).split_whitespace();
            let address: String = words.next().unwrap_or_default().chars().take(64).collect();
            hosts.extend(words.map(|name| format!("{name}:{address}")));
        }
        host["ExtraHosts"] = hosts.into();
        host["Mounts"] = container["Mounts"].clone();
        for mount in list_mut(&mut host, "Mounts") {
            mount["Target"] =
                self.fixed("the target of a mount", text(&mount["Target"]), None).into();
        }
        body["HostConfig"] = host;
        for option in CONTAINER_OPTIONS {
            option.docker.write(&mut body, option.swarm.read(task).cloned());
        }
        body
    }

    fn template(&mut self, what: &str, text: &str) -> Option<Template> {
        let parsed = Template::parse(text, self.request, self.id, &mut self.expanded_bytes);
        parsed.map_err(|why| self.refuse(format!("invalid template in {what}: {why}"))).ok()
    }

    /// Translates Go templates for a definition field that is rendered for each replica.
    fn field(&mut self, what: &str, text: &str) -> String {
        self.template(what, text).map_or_else(|| escape_template(text), |it| it.to_field())
    }

    /// Expands Go templates to plain text, for a definition field that is not rendered.
    fn fixed(&mut self, what: &str, text: &str, slot: Option<u64>) -> String {
        let Some(template) = self.template(what, text) else { return text.to_owned() };
        template.to_text(slot).unwrap_or_else(|| {
            let slot = if slot.is_some() { " and .Task.Slot" } else { "" };
            self.refuse(format!("a template in {what} can refer only to .Service{slot}"));
            text.to_owned()
        })
    }

    fn read_variables(&mut self, container: &Value) {
        for variable in items(&container["Env"]) {
            // The client sends a name without a value if the variable is unset in its environment.
            let Some((name, value)) = text(variable).split_once('=') else { continue };
            let value = match self.field(&format!("the variable {name:?}"), value) {
                // Escape the mask, which would otherwise mean "keep the stored value".
                value if value == MASK => format!("(( \"{MASK}\" ))"),
                value => value,
            };
            self.spec.envs.push(format!("{}={value}", escape_template(name)));
        }
    }

    fn read_labels(&mut self, container: &Value) {
        let movable = text(&self.request["Labels"][smr_model::MOVABLE_LABEL]);
        self.spec.movable = smr_model::paths_in_label(movable).map(str::to_owned).collect();
        for (key, value) in string_map(&container["Labels"]) {
            // The cluster's ownership labels and internal labels are reserved.
            let is_reserved =
                key == "managed" || key.starts_with("smr.") || key.starts_with(OWN_LABELS);
            if !key.is_empty() && !is_reserved {
                self.spec.labels.insert(key, escape_template(&value));
            }
        }
        for (key, value) in [
            ("service.id", "{{.Service.ID}}"),
            ("service.name", "{{.Service.Name}}"),
            ("node.id", "{{.Node.ID}}"),
            ("task", ""),
            ("task.id", "{{.Task.ID}}"),
            ("task.name", "{{.Task.Name}}"),
        ] {
            let value = self.field(key, value);
            self.spec.labels.insert(format!("com.docker.swarm.{key}"), value);
        }
        if let Some(count) = amount(&self.task()["ForceUpdate"]) {
            self.spec.labels.insert(FORCE_LABEL.to_owned(), count.to_string());
        }
    }

    fn read_privileges(&mut self, privileges: &Value) {
        if !privileges["CredentialSpec"].is_null() {
            self.refuse("--credential-spec is for Windows containers, and the cluster runs Linux");
        }
        let (mut options, selinux) = (Vec::new(), &privileges["SELinuxContext"]);
        for key in ["User", "Role", "Type", "Level"] {
            let value = Some(text(&selinux[key])).filter(|it| !it.is_empty());
            options.extend(value.map(|it| format!("label={}:{it}", key.to_ascii_lowercase())));
        }
        for (is_set, option) in [
            (selinux["Disable"] == true, "label=disable"),
            (privileges["Seccomp"]["Mode"] == "unconfined", "seccomp=unconfined"),
            (privileges["AppArmor"]["Mode"] == "disabled", "apparmor=unconfined"),
            (privileges["NoNewPrivileges"] == true, "no-new-privileges"),
        ] {
            options.extend(is_set.then(|| option.to_owned()));
        }
        match STANDARD.decode(text(&privileges["Seccomp"]["Profile"])) {
            Ok(profile) if privileges["Seccomp"]["Mode"] == "custom" => {
                options.push(format!("seccomp={}", String::from_utf8_lossy(&profile)));
            }
            Ok(_) => {}
            Err(_) => self.refuse("the seccomp profile is not valid base64"),
        }
        self.spec.engine.security_opt = options;
    }

    fn read_reservations(&mut self, reserved: &Value) {
        if self.spec.cpus.is_some_and(|limit| limit.0 < MIN_CPUS.0) {
            self.spec.cpus = Some(MIN_CPUS);
            self.warnings
                .push("the CPU limit is raised to 0.01, the lowest that an engine sets".to_owned());
        }
        self.spec.cpu_reservation =
            amount(&reserved["NanoCPUs"]).map(|it| Cpus(it.div_ceil(1_000_000)));
        self.spec.memory_reservation = amount(&reserved["MemoryBytes"]).map(Bytes);
        for resource in items(&reserved["GenericResources"]) {
            let discrete = &resource["DiscreteResourceSpec"];
            if is_gpu_count(resource) {
                self.spec.engine.gpus =
                    amount(&discrete["Value"]).map(|it| it.to_string()).unwrap_or_default();
            }
        }
    }

    /// Expands the templates in mount sources. `requested` has one entry per volume mount, in
    /// order.
    fn read_mounts(&mut self, container: &Value, requested: Vec<RequestedVolume>) {
        let mut binds = items(&container["Mounts"]).iter().filter(|it| it["Type"] == "bind");
        let mut requested = requested.into_iter();
        for mut mount in std::mem::take(&mut self.spec.volumes) {
            if mount.kind == VolumeType::Bind {
                let source = binds.next().map_or("", |it| text(&it["Source"]));
                if source.contains("{{") {
                    mount.host_path = self.field("the source of a mount", source);
                }
            } else if let Some(volume) = requested.next() {
                let has_driver =
                    !matches!(volume.driver.as_str(), "" | "local") || !volume.options.is_empty();
                if volume.name.is_empty() {
                    if has_driver || mount.read_only || !mount.subdirectory.is_empty() {
                        let target = &mount.mount_point;
                        self.refuse(format!(
                            "the volume at {target} has options, so it needs a source"
                        ));
                    }
                    self.spec.engine.anonymous_volumes.push(mount.mount_point);
                    continue;
                }
                mount.name = self.field("the source of a mount", &volume.name);
                if !mount.name.contains("((") {
                    self.add_volume(&volume, None);
                } else if has_driver {
                    let mode = &self.request["Mode"];
                    let count = mode["Replicated"]["Replicas"].as_u64();
                    let count =
                        count.or(mode["ReplicatedJob"]["TotalCompletions"].as_u64()).unwrap_or(1);
                    (1..=count.min(MAX_VOLUMES as u64 + 1))
                        .for_each(|it| self.add_volume(&volume, Some(it)));
                }
            }
            self.spec.volumes.push(mount);
        }
        if self.volumes.len() > MAX_VOLUMES {
            self.refuse(format!("a service can have at most {MAX_VOLUMES} volumes with options"));
        }
    }

    /// Gives a service that mounts the Docker socket the cluster's. An update applies only what
    /// differs between two specs, so a service that was stored without the mark does not get it.
    fn read_socket_access(&mut self) {
        let mut binds = self.spec.volumes.iter().filter(|it| it.kind == VolumeType::Bind);
        if binds.any(|it| is_docker_socket(&it.host_path)) {
            self.spec.labels.insert(SWARM_SOCKET_LABEL.to_owned(), "cluster".to_owned());
        }
        if let Some(role) = self.request["Labels"][SOCKET_LABEL].as_str()
            && self
                .spec
                .labels
                .insert(SOCKET_LABEL.to_owned(), role.to_owned())
                .is_some_and(|it| it != role)
        {
            self.refuse(format!(
                "the service and its containers have different labels {SOCKET_LABEL}; remove one"
            ));
        }
    }

    fn add_volume(&mut self, volume: &RequestedVolume, slot: Option<u64>) {
        if self.volumes.len() > MAX_VOLUMES {
            return;
        }
        let mut volume = volume.clone();
        let texts = volume.options.values_mut().chain(volume.labels.values_mut());
        for text in texts.chain([&mut volume.name]) {
            *text = self.fixed("a volume with options", text, slot);
        }
        self.volumes.push(volume);
    }

    /// Reads the secrets and configs.
    fn read_files(&mut self, container: &Value) {
        let on_change = text(&self.request["Labels"][ON_CHANGE_LABEL]);
        for secret in items(&container["Secrets"]) {
            let file = self.file(Kind::Secret, "Secret", "/run/secrets/", secret);
            let ResourceMount { group, name, key, mount_point, permissions, .. } = file;
            let (on_change, signal) = match on_change {
                "" | "restart" => (SecretChange::Restart, String::new()),
                "rewrite" => (SecretChange::Rewrite, String::new()),
                signal => (SecretChange::Rewrite, signal.to_owned()),
            };
            self.spec.secrets.push(SecretMount {
                group,
                name,
                key,
                mount_point,
                permissions,
                on_change,
                signal,
            });
        }
        for config in items(&container["Configs"]) {
            let file = self.file(Kind::Resource, "Config", "/", config);
            self.spec.resources.push(file);
        }
    }

    fn file(
        &mut self,
        kind: Kind,
        noun: &str,
        directory: &str,
        reference: &Value,
    ) -> ResourceMount {
        let (id, name) =
            (text(&reference[format!("{noun}ID")]), text(&reference[format!("{noun}Name")]));
        let (noun, file) = (noun.to_ascii_lowercase(), &reference["File"]);
        let mount_point = match text(&file["Name"]) {
            "" => {
                self.refuse(format!(
                    "{noun} {name} needs a file name; runtime targets are for Windows"
                ));
                String::new()
            }
            path if path.starts_with('/') => path.to_owned(),
            path => format!("{directory}{path}"),
        };
        let mut number = |key: &str| {
            let digits = Some(text(&file[key])).filter(|it| !it.is_empty())?;
            digits
                .parse()
                .map_err(|_| self.refuse(format!("the {key} of {noun} {name} must be a number")))
                .ok()
        };
        let mode = Some(file["Mode"].as_u64().map_or(0o444, saturated));
        let permissions =
            Some(Permissions { owner: number("UID"), group: number("GID"), permissions: mode });
        let mut mount = ResourceMount {
            mount_point,
            permissions,
            raw: true,
            read_only: true,
            ..ResourceMount::default()
        };
        // Fall back to the name: a secret that was recreated, as after an import, has a new id.
        match self.names.data(kind, id).or_else(|| self.names.data(kind, name)) {
            Some((object, key)) => {
                (mount.group, mount.name, mount.key) = (object.group, object.name, key)
            }
            None => self.refuse(format!("{noun} not found: {name}")),
        }
        mount
    }
}
