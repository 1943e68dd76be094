//! Image, command, environment, and options passed through to the engine.

use smr_model::{
    Bytes,
    spec::{CONTAINER_OPTIONS, OptionField, OptionName},
};

use super::{Converter, escape_template, objects, service_object_name, string_list};
use crate::{
    collection::List,
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    scalar::{Int, Size},
    service::Service,
};

/// The order in which options are written, so that related ones are together. Others come first.
const ORDER: &str = "shmSize pidsLimit cpuShares cpuset oomScoreAdj gpus capabilities capDrop \
    securityOpt groupAdd deviceCgroupRules dns dnsSearch dnsOptions privileged readOnly tty \
    stdinOpen init domainname runtime cgroupParent";

impl Converter<'_> {
    /// Converts the entrypoint, command, working directory, user and environment.
    pub(super) fn process(&self, name: &str, service: &Located<Service>, spec: &mut Map) {
        if let Some(entrypoint) = &service.entrypoint {
            spec.put("entrypoint", entrypoint.0.as_slice(), &entrypoint.location);
        }
        if let Some(command) = &service.command {
            spec.put("args", command.0.as_slice(), &command.location);
        }
        put_text(spec, "workingDir", service.working_dir.as_ref());
        put_text(spec, "user", service.user.as_ref());
        if let Some(environment) = &service.environment {
            let assigned = environment.with_values();
            let lines = assigned.map(|(key, value)| {
                let line = format!("{key}={}", value.value);
                let line =
                    self.swarm_template(name, &line).unwrap_or_else(|| escape_template(&line));
                (Yaml::Text(line), Some(value.location))
            });
            let lines: Vec<_> = lines.collect();
            if !lines.is_empty() {
                spec.put("envs", lines, &environment.location);
            }
        }
    }

    pub(super) fn image(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let built = service.build.as_ref();
        let location =
            service.image.as_ref().map(|it| &it.location).or(built.map(|it| &it.location));
        let location = location.unwrap_or(&service.location);
        let image = &self.project.image_of(name, service);
        let (repository, tag) = split_reference(image);
        // A definition reads an empty tag as `latest`, which for a database is a major upgrade.
        if tag.is_empty() {
            let message = format!("`{image}` has an empty tag");
            let hint = "set its variable, or write a default, as in `${TAG:-16}`";
            self.error(name, "image", location, &message, hint);
        }

        spec.put("image", repository, location);
        spec.put("tag", tag, location);
        // Nodes get a build from each other, which `Never` would prevent.
        if let Some(build) = built.filter(|_| !service.always_pulls()) {
            spec.put("pullPolicy", "IfNotPresent", &build.location);
            return;
        }
        let Some(policy) = &service.pull_policy else { return };
        let word = match policy.as_str() {
            "always" => "Always",
            "never" => "Never",
            "missing" | "build" => "IfNotPresent",
            other
                if matches!(other, "refresh" | "daily" | "weekly")
                    || other.starts_with("every_") =>
            {
                let hint = "`x-auto-update` updates the image on a schedule";
                let message =
                    format!("`{other}` has no effect: the image is pulled only if it is missing");
                self.warning(name, "pull_policy", &policy.location, &message, hint);
                "IfNotPresent"
            }
            other => {
                let message = format!("unknown pull policy `{other}`");
                let hint = "allowed: `always`, `missing`, `never`, `build`";
                self.error(name, "pull_policy", &policy.location, &message, hint);
                return;
            }
        };
        spec.put("pullPolicy", word, &policy.location);
    }

    pub(super) fn options(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        put_plain_options(spec, service);
        put_list(spec, "capabilities", service.cap_add.as_ref());
        put_list(spec, "groupAdd", service.group_add.as_ref());
        put_list(spec, "dns", service.dns.as_ref());
        put_list(spec, "dnsSearch", service.dns_search.as_ref());
        put_flag(spec, "privileged", service.privileged.as_ref());
        put_flag(spec, "readOnly", service.read_only.as_ref());
        if let Some(init) = service.init.as_ref().filter(|it| it.0) {
            spec.put("init", true, &init.location);
        }
        for key in ORDER.split(' ') {
            spec.move_to_end(key);
        }
        let modes = [
            ("pidMode", "pid", &service.pid),
            ("ipcMode", "ipc", &service.ipc),
            ("utsMode", "uts", &service.uts),
            ("usernsMode", "userns_mode", &service.userns_mode),
            ("cgroupnsMode", "cgroup", &service.cgroup),
        ];
        for (field, written, mode) in modes {
            let Some(mode) = mode.as_ref().filter(|it| !it.is_empty()) else { continue };
            match mode.strip_prefix("service:") {
                Some(other) if matches!(field, "pidMode" | "ipcMode") => {
                    let replica = format!(
                        "container:{}-{}-1",
                        self.group,
                        service_object_name(&self.group, other)
                    );
                    spec.put(field, replica, &mode.location);
                }
                Some(_) => {
                    let message = "cannot be shared with another service";
                    self.error(
                        name,
                        written,
                        &mode.location,
                        message,
                        "remove it, or write `host`",
                    );
                }
                None => spec.put(field, mode.as_str(), &mode.location),
            }
        }
        self.tables(name, service, spec);
    }

    fn tables(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        if let Some(sysctls) = &service.sysctls {
            spec.put("sysctls", objects::pairs(sysctls, str::to_owned), &sysctls.location);
        }
        put_ulimits(spec, service);
        self.devices(name, service, spec);
        put_extra_hosts(spec, service);

        put_text(spec, "stopSignal", service.stop_signal.as_ref());
        if let Some(period) = &service.stop_grace_period {
            spec.put("stopTimeout", period.0.to_string(), &period.location);
        }
        put_labels(spec, service);

        if let Some(logging) = &service.logging {
            let driver = logging.driver.as_ref().map_or("json-file", |it| it.as_str());
            let mut map = Map::default().with("driver", driver);
            if let Some(options) = &logging.options {
                map.put("options", objects::pairs(options, str::to_owned), &options.location);
            }
            spec.put("logging", map, &logging.location);
        }
    }

    fn devices(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let Some(devices) = &service.devices else { return };
        let mut items = Vec::new();
        for device in &devices.0 {
            let field =
                |it: &Option<Located<String>>| it.as_ref().map_or("", |it| it.as_str()).to_owned();
            let (source, target) = (field(&device.source), field(&device.target));
            if !source.starts_with('/') {
                let message = format!("invalid device path `{source}`");
                let hint = "use `/dev/NAME`; request GPUs with `gpus`";
                self.error(name, "devices", &device.location, &message, hint);
                continue;
            }
            let mut map = Map::default().with("host", source.as_str());
            if !target.is_empty() && target != source {
                map = map.with("container", target);
            }
            let access = field(&device.permissions);
            if !matches!(access.as_str(), "" | "rwm") {
                map = map.with("permissions", access);
            }
            items.push((map.into(), Some(device.location.clone())));
        }
        spec.put("devices", items, &devices.location);
    }
}

fn put_ulimits(spec: &mut Map, service: &Service) {
    let Some(ulimits) = &service.ulimits else { return };
    let mut map = Map::default();
    for (limit, value) in &ulimits.entries {
        let text = if value.soft == value.hard {
            value.soft.to_string()
        } else {
            format!("{}:{}", value.soft, value.hard)
        };
        map.put(limit, text, &value.location);
    }
    spec.put("ulimits", map, &ulimits.location);
}

fn put_extra_hosts(spec: &mut Map, service: &Service) {
    let Some(hosts) = &service.extra_hosts else { return };
    let mut addresses = indexmap::IndexMap::<&str, (Vec<&str>, _)>::new();
    for host in &hosts.0 {
        addresses.entry(&host.0).or_insert((Vec::new(), &host.location)).0.push(&host.1);
    }

    let mut map = Map::default();
    for (host, (addresses, location)) in addresses {
        map.put(host, addresses.join(","), location);
    }
    spec.put("extraHosts", map, &hosts.location);
}

/// The service's own labels override those of `deploy`.
fn put_labels(spec: &mut Map, service: &Service) {
    let own = service.labels.as_ref();
    let deployed = service.deploy.as_ref().and_then(|it| it.labels.as_ref());
    if let Some(location) = own.or(deployed).map(|it| it.location.clone()) {
        let mut all = deployed.map(|it| it.value.clone()).unwrap_or_default();
        for (key, value) in own.iter().flat_map(|it| &it.0.0) {
            all.0.put(key.clone(), value.clone());
        }
        spec.put("labels", objects::labels(&all), &location);
    }
}

pub(super) fn limits(service: &Located<Service>, spec: &mut Map) {
    let resources = service.deploy.as_ref().and_then(|it| it.resources.as_ref());
    let limits = resources.and_then(|it| it.limits.as_ref());
    let reserved = resources.and_then(|it| it.reservations.as_ref());
    let cpus = limits.and_then(|it| it.cpus.as_ref()).or(service.cpus.as_ref());
    // Zero means no limit.
    match (cpus.filter(|cpus| cpus.0 != 0.0), &service.cpu_quota) {
        (Some(cpus), _) => spec.put("cpus", Yaml::Literal(cpus.0.to_string()), &cpus.location),
        (None, Some(quota)) if quota.0 > 0 => {
            let period = service.cpu_period.as_ref().map_or(100_000, |it| it.0).max(1);
            let cpus = quota.0 as f64 / period as f64;
            spec.put("cpus", Yaml::Literal(cpus.to_string()), &quota.location);
        }
        _ => {}
    }
    let memory = limits.and_then(|it| it.memory.as_ref()).or(service.mem_limit.as_ref());
    put_size(spec, "memory", memory);
    if let Some(cpus) = reserved.and_then(|it| it.cpus.as_ref()) {
        spec.put("cpuReservation", Yaml::Literal(cpus.0.to_string()), &cpus.location);
    }
    let kept = reserved.and_then(|it| it.memory.as_ref()).or(service.mem_reservation.as_ref());
    put_size(spec, "memoryReservation", kept);
    put_size(spec, "memorySwap", service.memswap_limit.as_ref());
    let pids = limits.and_then(|it| it.pids.as_ref()).or(service.pids_limit.as_ref());
    if let Some(pids) = pids.filter(|it| it.0 > 0) {
        spec.put("pidsLimit", pids.0, &pids.location);
    }
}

/// Splits an image reference into repository and tag or digest.
fn split_reference(image: &str) -> (&str, &str) {
    let (name, digest) = match image.split_once('@') {
        Some((name, digest)) => (name, Some(digest)),
        None => (image, None),
    };
    let (repository, tag) = match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (name, "latest"),
    };
    (repository, digest.unwrap_or(tag))
}

/// Converts the options that a definition takes as Compose has them.
fn put_plain_options(spec: &mut Map, service: &Service) {
    for option in CONTAINER_OPTIONS {
        let OptionName::At(key) = option.compose else { continue };
        let (field, number) = (&option.name(), service.field::<Int>(key));
        match option.field {
            OptionField::Text(..) => put_text(spec, field, service.field(key)),
            OptionField::List(..) => put_list(spec, field, service.field(key)),
            OptionField::Flag(..) => put_flag(spec, field, service.field(key)),
            OptionField::Size(..) => put_size(spec, field, service.field(key)),
            OptionField::Count(..) | OptionField::Limit(..) => {
                if let Some(number) = number.filter(|it| it.0 > 0) {
                    spec.put(field, number.0, &number.location);
                }
            }
            OptionField::Integer(..) => {
                if let Some(number) = number.filter(|it| it.0 != 0) {
                    spec.put(field, number.0.to_string(), &number.location);
                }
            }
            OptionField::Map(..) => {}
        }
    }
}

fn put_list(spec: &mut Map, field: &str, list: Option<&Located<List<String>>>) {
    if let Some(list) = list.filter(|it| !it.0.is_empty()) {
        spec.put(field, string_list(&list.0), &list.location);
    }
}

fn put_flag(spec: &mut Map, field: &str, flag: Option<&Located<bool>>) {
    if let Some(flag) = flag.filter(|it| it.value) {
        spec.put(field, true, &flag.location);
    }
}

fn put_text(spec: &mut Map, field: &str, value: Option<&Located<String>>) {
    if let Some(value) = value.filter(|it| !it.is_empty()) {
        spec.put(field, value.as_str(), &value.location);
    }
}

fn put_size(spec: &mut Map, field: &str, value: Option<&Located<Size>>) {
    if let Some(value) = value
        && let Ok(bytes) = u64::try_from(value.0)
        && bytes > 0
    {
        let location: &SourceLocation = &value.location;
        spec.put(field, Bytes(bytes).to_string(), location);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_that_an_unset_variable_leaves_empty_is_refused() {
        let text = "services: {db: {image: 'postgres:${TAG:-}'}}\n";
        let files = crate::MemoryFiles([("compose.yaml".into(), text.into())].into());
        let options = crate::Options { directory_name: "shop".to_owned(), ..Default::default() };

        let (project, mut report) = crate::load(&["compose.yaml".into()], &options, &files);
        assert!(!report.has_errors());
        crate::convert(&project, crate::ConvertOptions::default(), &files, &mut report);
        assert!(report.has_errors());
    }

    #[test]
    fn images_have_a_repository_and_a_tag() {
        for (image, expected) in [
            ("busybox", ("busybox", "latest")),
            ("a/b:1.0", ("a/b", "1.0")),
            ("localhost:5000/a", ("localhost:5000/a", "latest")),
            ("localhost:5000/a:1", ("localhost:5000/a", "1")),
            ("a:1@sha256:0f", ("a", "sha256:0f")),
        ] {
            assert_eq!(split_reference(image), expected, "{image}");
        }
    }
}
