//! Replica counts, restart policies, dependencies and health checks.

use super::{Converter, service_object_name};
use crate::{
    deploy::RestartRules,
    document::{Map, Yaml},
    location::{Located, SourceLocation},
    scalar::Count,
    service::{Healthcheck, Service},
};

/// Sets the replica count of a service.
pub(super) fn replicas(service: &Located<Service>, spec: &mut Map) {
    if let Some(count) = explicit_replicas(service).filter(|it| it.0 != 1) {
        spec.put("replicas", count.0, &count.location);
    }
}

pub(super) fn explicit_replicas(service: &Located<Service>) -> Option<&Located<Count>> {
    let replicas = service.deploy.as_ref().and_then(|it| it.replicas.as_ref());
    replicas.or(service.scale.as_ref())
}

/// Returns whether nothing marks a service as a server: it has no port, route or health check.
fn may_be_one_off(service: &Service) -> bool {
    service.ports.as_ref().is_none_or(|it| it.0.is_empty())
        && service.expose.as_ref().is_none_or(|it| it.0.is_empty())
        && service.x_routes.as_ref().is_none_or(|it| it.0.is_empty())
        && service.x_ports.is_none()
        && !service.asks_for_proxy_routes()
        && service.healthcheck.is_none()
}

/// Returns the `deploy.mode` of a service that runs to completion.
fn job_mode(service: &Service) -> Option<&Located<String>> {
    service.deploy.as_ref()?.mode.as_ref().filter(|it| it.ends_with("-job"))
}

/// Converts the delay and the limit of a policy that restarts. As in Swarm, 0 means none.
fn restart_limits(policy: &RestartRules, spec: &mut Map) {
    if let Some(delay) = policy.delay.as_ref().filter(|it| !it.0.0.is_zero()) {
        spec.put("restartDelay", delay.0.to_string(), &delay.location);
    }
    let Some(attempts) = policy.max_attempts.as_ref().filter(|it| it.0 > 0) else { return };
    spec.put("restartAttempts", attempts.0, &attempts.location);
    if let Some(window) = policy.window.as_ref().filter(|it| !it.0.0.is_zero()) {
        spec.put("restartWindow", window.0.to_string(), &window.location);
    }
}

impl Converter<'_> {
    /// Converts the restart policy. Compose does not restart containers by default; the cluster
    /// does, unless the service is a job or others wait for it to complete.
    pub(super) fn restart(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let job = job_mode(service);
        let policy = service.deploy.as_ref().and_then(|it| it.restart_policy.as_ref());
        let condition = policy.and_then(|it| it.condition.as_ref());
        let written = condition.or(service.restart.as_ref());

        let Some(written) = written else {
            match (job, policy) {
                (Some(_), Some(policy)) => {
                    self.retried_jobs.insert(service_object_name(&self.group, name));
                    spec.put("restart", "on-failure", &policy.location);
                }
                (Some(mode), None) => return spec.put("restart", "never", &mode.location),
                _ if self.conditions.completed.contains(name) => {
                    return spec.put("restart", "never", &service.location);
                }
                _ if may_be_one_off(service) => {
                    spec.put("completeOnSuccess", true, &service.location)
                }
                _ => {}
            }
            if let Some(policy) = policy {
                restart_limits(policy, spec);
            }
            return;
        };

        let (word, tries) = match written.split_once(':') {
            Some((word, tries)) => (word, Some(tries)),
            None => (written.as_str(), None),
        };
        let word = match word {
            // A job that has succeeded does not run again.
            "always" | "unless-stopped" | "any" | "" if job.is_some() => "on-failure",
            "always" | "unless-stopped" | "any" | "" => "always",
            "on-failure" => "on-failure",
            "no" | "none" | "false" | "never" => "never",
            other => {
                let message = format!("unknown restart policy `{other}`");
                let hint = "allowed: `always`, `unless-stopped`, `on-failure`, `\"no\"`";
                return self.error(name, "restart", &written.location, &message, hint);
            }
        };

        if word == "on-failure" && (job.is_some() || self.conditions.completed.contains(name)) {
            self.retried_jobs.insert(service_object_name(&self.group, name));
        }
        spec.put("restart", word, &written.location);
        if word == "never" {
            return;
        }

        if let Some(policy) = policy {
            restart_limits(policy, spec);
        }
        if let Some(tries) = tries.filter(|_| policy.is_none_or(|it| it.max_attempts.is_none())) {
            match tries.parse::<u32>() {
                // As in Docker, 0 means no limit.
                Ok(0) => {}
                Ok(tries) => spec.put("restartAttempts", tries, &written.location),
                Err(_) => {
                    let message = format!("`{tries}` is not a number of retries");
                    self.error(
                        name,
                        "restart",
                        &written.location,
                        &message,
                        "write `on-failure:3`",
                    );
                }
            }
        }
    }

    pub(super) fn dependencies(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let Some(depends_on) = &service.depends_on else { return };
        let mut items = Vec::new();
        for (other, dependency) in &depends_on.entries {
            let condition = match dependency.condition.as_ref().map_or("", |it| it.as_str()) {
                "service_healthy" => "ready",
                "service_completed_successfully" => "completed",
                _ => "started",
            };
            let map = Map::default()
                .with("group", self.group.as_str())
                .with("name", service_object_name(&self.group, other));
            let mut map = map.with("condition", condition);
            if dependency.required.as_ref().is_some_and(|it| !it.0) {
                map = map.with("required", false);
            }
            // Dependencies derived from `links` set `restart` implicitly: do not warn about those.
            let at = |location: &SourceLocation| (location.line, location.column);
            let is_written =
                |it: &&Located<bool>| it.value && at(&it.location) != at(&dependency.location);
            if let Some(restart) = dependency.restart.as_ref().filter(is_written) {
                let message = format!("changes to `{other}` do not restart `{name}`");
                let hint = "make the service reconnect, or restart it with `smrctl restart`";
                self.warning(name, "depends_on", &restart.location, &message, hint);
            }
            items.push((Yaml::Map(map), Some(dependency.location.clone())));
        }
        if !items.is_empty() {
            spec.put("dependencies", items, &depends_on.location);
        }
    }

    pub(super) fn health(&mut self, name: &str, service: &Located<Service>, spec: &mut Map) {
        let mut checked: Option<SourceLocation> = None;
        if let Some(check) = &service.healthcheck {
            let test = check.test.as_ref().map(|it| it.0.as_slice()).unwrap_or_default();
            let is_off = check.disable.as_ref().is_some_and(|it| it.value)
                || test.first().is_some_and(|word| word == "NONE");
            if is_off {
                spec.put("healthcheck", Map::default(), &check.location);
            } else if test.len() > 1 {
                spec.put("healthcheck", healthcheck(check, test), &check.location);
                checked = Some(check.location.clone());
                let has_peers = explicit_replicas(service).is_some_and(|it| it.0 > 1);
                if has_peers && names_host(test, name) {
                    let message =
                        format!("asks `{name}`, so another replica may answer for a broken one");
                    self.warning(name, "healthcheck", &check.location, &message, "ask `localhost`");
                }
            } else if !healthcheck(check, &[]).is_empty() {
                // Without a `test`, these are the timings of the image's check.
                spec.put("healthcheck", healthcheck(check, &[]), &check.location);
            }
            if is_off && self.conditions.healthy.contains(name) {
                let message = "is disabled, but another service waits for this one to be healthy";
                let hint = "add a `test`, or use `condition: service_started`";
                self.error(name, "healthcheck", &check.location, message, hint);
                return;
            }
        }
        // The image may define a health check.
        if checked.is_none() && self.conditions.healthy.contains(name) {
            checked = Some(service.location.clone());
        }
        // A service that runs to completion gets no readiness check.
        let is_job = job_mode(service).is_some() && !self.conditions.healthy.contains(name);
        if let Some(location) =
            checked.filter(|_| !is_job && !self.conditions.completed.contains(name))
        {
            let check = Map::default().with("name", "healthy").with("healthcheck", true);
            spec.put("readiness", vec![(Yaml::Map(check), None)], &location);
        }
    }
}

/// Returns whether a command has `host` in a URL, before a port, or after `-h`.
fn names_host(command: &[String], host: &str) -> bool {
    let line = command.join(" ").replace(['"', '\''], " ") + " ";
    let forms = [("//", '/'), ("//", ':'), ("//", ' '), (" ", ':'), ("-h ", ' ')];
    forms.iter().any(|(before, after)| line.contains(&format!("{before}{host}{after}")))
}

fn healthcheck(check: &Located<Healthcheck>, test: &[String]) -> Map {
    let location = |at: Option<&SourceLocation>| at.unwrap_or(&check.location).clone();
    let mut map = Map::default();
    let at = location(check.test.as_ref().map(|it| &it.location));
    match test {
        [first, line] if first == "CMD-SHELL" => map.put("command", line.as_str(), &at),
        // The engine prepends the shell: the first word is the script, the rest its arguments.
        [first, words @ ..] if first == "CMD-SHELL" => {
            let shell = ["/bin/sh".to_owned(), "-c".to_owned()];
            map.put("command", [&shell, words].concat().as_slice(), &at);
        }
        [_, words @ ..] => map.put("command", words, &at),
        [] => {}
    }
    let periods = [
        ("interval", &check.interval),
        ("timeout", &check.timeout),
        ("startPeriod", &check.start_period),
        ("startInterval", &check.start_interval),
    ];
    for (field, period) in periods {
        if let Some(period) = period.as_ref().filter(|it| !it.0.0.is_zero()) {
            map.put(field, period.0.to_string(), &period.location);
        }
    }
    if let Some(retries) = check.retries.as_ref().filter(|it| it.0 > 0) {
        map.put("retries", retries.0, &retries.location);
    }
    map
}
