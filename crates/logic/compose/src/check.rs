//! Consistency checks across the parts of a project.

use std::collections::BTreeMap;

use smr_model::field_path;

use crate::{
    collection::Table,
    location::{Located, SourceLocation},
    model::Project,
    normalize::did_you_mean,
    port::parse_range,
    report::Report,
    service::{Grants, Service},
};

/// Runs all checks and reports the inconsistencies.
pub(crate) fn all(project: &Project, inactive: &Table<Service>, report: &mut Report) {
    if project.services.entries.is_empty() && !report.has_errors() {
        let message = match inactive.names().next() {
            Some(_) => "all services require a profile that is not active",
            None => "the project has no services",
        };
        let at = inactive.entries.first().map(|(_, service)| service.location.clone());
        if let Some(at) = at {
            report.error(
                &at,
                "services",
                message,
                "activate a profile with `--profile NAME`, or with `COMPOSE_PROFILES` in `.env`",
            );
        }
    }
    for (name, service) in &project.services.entries {
        if report.should_stop() {
            return;
        }
        let path = field_path("services", name);
        let mut checker = ServiceChecker { project, inactive, name, service, path, report };
        checker.image();
        checker.networks();
        checker.volumes();
        checker.grants("configs", service.configs.as_ref());
        checker.grants("secrets", service.secrets.as_ref());
        checker.dependencies();
        checker.scale();
        checker.limits();
        checker.ports();
    }
    check_shared_ports(project, report);
    check_cycles(project, report);
    for (name, secret) in &project.secrets.entries {
        let is_external = secret.external.as_ref().is_some_and(|it| it.is);
        let has_source =
            secret.file.is_some() || secret.environment.is_some() || secret.content.is_some();
        if !is_external && !has_source {
            let path = field_path("secrets", name);
            let hint = "write `file: ./secret.txt`, `environment: VARIABLE` or `external: true`";
            report.error(&secret.location, &path, "has no value", hint);
        }
    }
}

struct ServiceChecker<'a> {
    project: &'a Project,
    inactive: &'a Table<Service>,
    name: &'a str,
    service: &'a Located<Service>,
    path: String,
    report: &'a mut Report,
}

impl ServiceChecker<'_> {
    fn error(&mut self, at: &SourceLocation, field: &str, message: &str, hint: &str) {
        self.report.error(at, &field_path(&self.path, field), message, hint);
    }

    fn image(&mut self) {
        let service = self.service;
        if service.image.is_none() && service.build.is_none() && service.provider.is_none() {
            let path = self.path.clone();
            let message = "has neither `image` nor `build`";
            self.report.error(&service.location, &path, message, "write `image: NAME:TAG`");
        }
    }

    fn networks(&mut self) {
        let service = self.service;
        if let (Some(mode), Some(networks)) = (&service.network_mode, &service.networks) {
            let hint = "remove one of the two";
            let message =
                format!("`network_mode: {}` cannot be combined with `networks`", mode.value);
            self.error(&networks.location, "network_mode", &message, hint);
        }
        for (name, at) in service.networks.iter().flat_map(|it| &it.entries) {
            if self.project.networks.get(name).is_none() && !self.report.should_stop() {
                let message = format!("network `{name}` is not declared");
                let hint = undeclared_hint(name, "networks", &self.project.networks);
                self.error(&at.location, "networks", &message, &hint);
            }
        }
    }

    fn volumes(&mut self) {
        let service = self.service;
        let mut points: BTreeMap<&str, &SourceLocation> = BTreeMap::new();
        for mount in service.volumes.iter().flat_map(|it| &it.0) {
            points.insert(mount.target(), &mount.location);
            let Some(name) = mount.volume_name() else { continue };
            if self.project.volumes.get(name).is_none() && !self.report.should_stop() {
                let message = format!("volume `{name}` is not declared");
                let hint = if name.contains('/') {
                    format!("use `./{name}` for a path relative to the Compose file")
                } else {
                    undeclared_hint(name, "volumes", &self.project.volumes)
                };
                self.error(&mount.location, "volumes", &message, &hint);
            }
        }
        for tmpfs in service.tmpfs.iter().flat_map(|it| &it.0) {
            let target = tmpfs.split_once(':').map_or(tmpfs.as_str(), |(path, _)| path);
            if points.contains_key(target) {
                let message = format!("`{target}` is also mounted in `volumes`");
                self.error(&tmpfs.location, "tmpfs", &message, "keep one of the two");
            }
        }
    }

    fn grants(&mut self, field: &str, grants: Option<&Located<Grants>>) {
        let declared =
            if field == "configs" { &self.project.configs } else { &self.project.secrets };
        for source in grants.iter().flat_map(|it| &it.0).filter_map(|it| it.source.as_ref()) {
            if declared.get(source).is_none() && !self.report.should_stop() {
                let kind = field.trim_end_matches('s');
                let message = format!("{kind} `{}` is not declared", source.value);
                let hint = undeclared_hint(source, field, declared);
                self.error(&source.location, field, &message, &hint);
            }
        }
    }

    fn dependencies(&mut self) {
        for (other, at) in self.service.depends_on.iter().flat_map(|it| &it.entries) {
            if self.project.services.get(other).is_some() || self.report.should_stop() {
                continue;
            }
            if let Some(inactive) = self.inactive.get(other) {
                let profile = inactive.profiles.iter().flat_map(|it| &it.0).next();
                let profile = profile.map_or("", |it| it.value.as_str());
                let message = format!("`{other}` requires a profile that is not active");
                let hint = format!("use `--profile {profile}`, or write `required: false`");
                self.error(&at.location, "depends_on", &message, &hint);
            } else {
                let message = format!("service `{other}` is not defined");
                let hint = did_you_mean(
                    other,
                    self.project.services.names().filter(|it| *it != self.name),
                );
                self.error(&at.location, "depends_on", &message, &hint);
            }
        }
    }

    fn scale(&mut self) {
        let service = self.service;
        let replicas = service.deploy.as_ref().and_then(|it| it.replicas.as_ref());
        if let (Some(scale), Some(replicas)) = (&service.scale, replicas)
            && scale.value != replicas.value
        {
            let message = format!(
                "`{}` conflicts with `deploy.replicas`, which is `{}`",
                scale.value.0, replicas.value.0
            );
            self.error(&scale.location, "scale", &message, "remove one of the two");
        }
        let multiple = service.scale.as_ref().or(replicas).filter(|it| it.value.0 > 1);
        if let (Some(name), Some(multiple)) = (&service.container_name, multiple) {
            let message = format!(
                "the container name `{}` cannot be shared by {} replicas",
                name.value, multiple.value.0
            );
            let hint = "remove it; services reach each other by service name";
            self.error(&name.location, "container_name", &message, hint);
        }
    }

    fn limits(&mut self) {
        let service = self.service;
        let resources = service.deploy.as_ref().and_then(|it| it.resources.as_ref());
        let limits = resources.and_then(|it| it.limits.as_ref());
        let reserved = resources.and_then(|it| it.reservations.as_ref());
        let mut report_conflict = |at: &SourceLocation, field: &str, other: &str| {
            let message = format!("conflicts with `deploy.resources.{other}`");
            self.error(at, field, &message, "remove one of the two");
        };
        let memory =
            |it: Option<&Located<crate::deploy::Resource>>| it?.memory.as_ref().map(|it| it.0);
        if let (Some(own), Some(limit)) = (&service.mem_limit, memory(limits))
            && own.0 != limit
        {
            report_conflict(&own.location, "mem_limit", "limits.memory");
        }
        if let (Some(own), Some(kept)) = (&service.mem_reservation, memory(reserved))
            && own.0 != kept
        {
            report_conflict(&own.location, "mem_reservation", "reservations.memory");
        }
        if let (Some(own), Some(limit)) = (&service.cpus, limits.and_then(|it| it.cpus.as_ref()))
            && own.value != limit.value
        {
            report_conflict(&own.location, "cpus", "limits.cpus");
        }
        if let (Some(own), Some(limit)) =
            (&service.pids_limit, limits.and_then(|it| it.pids.as_ref()))
            && own.value != limit.value
        {
            report_conflict(&own.location, "pids_limit", "limits.pids");
        }
    }

    /// Checks that host ports are valid and that each maps to only one container port.
    fn ports(&mut self) {
        let mut bound: BTreeMap<(u16, String, String), i64> = BTreeMap::new();
        for port in self.service.ports.iter().flat_map(|it| &it.0) {
            let Ok((first, last)) = parse_range(port.host()) else {
                if !port.host().is_empty() {
                    let message = format!("invalid host port `{}`", port.host());
                    self.error(&port.location, "ports", &message, "write a number from 1 to 65535");
                }
                continue;
            };
            if first != last {
                continue;
            }
            let key = (first, port.transport().to_owned(), port.address().to_owned());
            if let Some(other) = bound.insert(key, port.container()) {
                let message = format!(
                    "host port {first} is published twice, for {other} and for {}",
                    port.container()
                );
                self.error(&port.location, "ports", &message, "give one of them another port");
            }
        }
    }
}

fn undeclared_hint<T>(name: &str, field: &str, declared: &Table<T>) -> String {
    match smr_model::tree::nearest(name, declared.names()) {
        Some(suggestion) => format!("did you mean `{suggestion}`?"),
        None => format!("add `{name}:` to `{field}:` at the end of the file"),
    }
}

/// Warns about services that publish the same host port. They need different nodes, so on a single
/// node one of them stays pending.
fn check_shared_ports(project: &Project, report: &mut Report) {
    let mut publishers: BTreeMap<(&str, &str, &str), &str> = BTreeMap::new();
    for (name, service) in &project.services.entries {
        // The last shared port and its other publisher, so that a range gets one warning.
        let mut previous = None;
        for port in service.ports.iter().flat_map(|it| &it.0).filter(|it| !it.host().is_empty()) {
            let key = (port.host(), port.transport(), port.address());
            let other = *publishers.entry(key).or_insert(name);
            let number = port.host().parse::<u16>().map_or(0, u32::from);
            let continues = previous.replace((number + 1, other)) == Some((number, other));
            if other != name && !continues {
                let message = format!("host port {} is also published by `{other}`", port.host());
                let path = field_path(&field_path("services", name), "ports");
                let hint =
                    "the two services cannot run on the same node; give one of them another port";
                report.warning(&port.location, &path, &message, hint);
            }
        }
    }
}

/// Reports dependency cycles. The depth-first search visits each service once.
fn check_cycles(project: &Project, report: &mut Report) {
    let services = &project.services.entries;
    // For each visited service, whether it is on the current search path.
    let mut is_on_stack: BTreeMap<&str, bool> = BTreeMap::new();
    for start in project.services.names() {
        // The search path: each service with the index of its next dependency.
        let mut stack: Vec<(&str, usize)> = Vec::new();
        if !is_on_stack.contains_key(start) {
            is_on_stack.insert(start, true);
            stack.push((start, 0));
        }
        while let Some((name, number)) = stack.last_mut() {
            let name = *name;
            let depends_on = services.get(name).and_then(|it| it.depends_on.as_ref());
            let Some((next, at)) = depends_on.and_then(|it| it.entries.get_index(*number)) else {
                is_on_stack.insert(name, false);
                stack.pop();
                continue;
            };
            *number += 1;
            match is_on_stack.get(next.as_str()) {
                Some(false) => {}
                None => {
                    is_on_stack.insert(next, true);
                    stack.push((next, 0));
                }
                Some(true) => {
                    let names = stack.iter().map(|(name, _)| *name).skip_while(|it| it != next);
                    let names: Vec<&str> = names.chain([next.as_str()]).collect();
                    let path = field_path(&field_path("services", name), "depends_on");
                    let message = format!("dependency cycle: {}", names.join(" -> "));
                    report.error(&at.location, &path, &message, "remove one of these dependencies");
                    if report.should_stop() {
                        return;
                    }
                }
            }
        }
    }
}
