//! Validation of readiness, liveness and engine health checks.

use super::{Problems, is_template};
use crate::spec::{ContainersSpec, Probe};

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (index, probe) in spec.readiness.iter().enumerate() {
        let path = format!("{root}.readiness[{index}]");
        check_probe(probe, &path, problems);
        for (name, is_set) in
            [("interval", probe.interval.is_some()), ("failures", probe.failures.is_some())]
        {
            if is_set {
                let message = "has no effect on readiness checks";
                problems.warning(
                    format!("{path}.{name}"),
                    message,
                    "it applies only to `liveness`",
                );
            }
        }
    }
    for (index, probe) in spec.liveness.iter().enumerate() {
        let path = format!("{root}.liveness[{index}]");
        check_probe(probe, &path, problems);
        if probe.healthcheck {
            let message = "applies only to `readiness`";
            let hint = "specify the health check's command here to restart replicas that fail it";
            problems.error(format!("{path}.healthcheck"), message, hint);
        }
        if probe.interval.is_some_and(|i| i.0.is_zero()) {
            problems.error(format!("{path}.interval"), "must be greater than 0", "");
        }
        if probe.failures == Some(0) {
            problems.error(format!("{path}.failures"), "must be at least 1", "");
        }
    }
    if let Some(check) = &spec.healthcheck {
        let path = format!("{root}.healthcheck");
        for (name, value) in [("interval", check.interval), ("timeout", check.timeout)] {
            if value.is_some_and(|v| v.0.as_millis() == 0) {
                problems.error(format!("{path}.{name}"), "must be at least 1ms", "");
            }
        }
    }
}

pub(super) fn check_probe(probe: &Probe, path: &str, problems: &mut Problems) {
    let checks = [
        ("command", !probe.command.is_empty()),
        ("url", !probe.url.is_empty()),
        ("tcp", !probe.tcp.is_empty()),
        ("healthcheck", probe.healthcheck),
    ];
    let checks: Vec<&str> =
        checks.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
    match checks.as_slice() {
        [_] => {}
        [] => problems.error(
            path,
            "defines no check",
            "set one of `command`, `url`, `tcp` or (for readiness) `healthcheck`",
        ),
        // A hazard, because stored definitions have it.
        ["command", "url"] => {}
        many => {
            let message = format!("has {}", many.join(" and "));
            problems.error(
                path,
                message,
                "set only one of `command`, `url`, `tcp` or (for readiness) `healthcheck`",
            );
        }
    }
    if !probe.url.is_empty() && !is_template(&probe.url) && !is_url(&probe.url) {
        let message = format!("`{}` is not an HTTP or HTTPS URL", probe.url);
        problems.error(
            format!("{path}.url"),
            message,
            "use a URL such as `http://localhost:8080/`",
        );
    }
    let port = probe.tcp.parse::<u16>();
    if !probe.tcp.is_empty() && !is_template(&probe.tcp) && !port.is_ok_and(|p| p > 0) {
        let message = format!("`{}` is not a port", probe.tcp);
        problems.error(format!("{path}.tcp"), message, "allowed: 1 to 65535");
    }
    if probe.url.is_empty() {
        for (name, checks) in [("method", probe.method.is_some()), ("body", !probe.body.is_empty())]
        {
            // Only a warning, because published examples set `method` together with `command`.
            if checks {
                let message = "has no effect without `url`";
                problems.warning(format!("{path}.{name}"), message, "");
            }
        }
    }
    if probe.timeout.is_some_and(|t| t.0.is_zero()) {
        problems.error(format!("{path}.timeout"), "must be greater than 0", "");
    }
}

fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    rest.is_some_and(|rest| {
        !rest.is_empty()
            && !rest.starts_with(['/', ':', '?'])
            && !text.contains(|c: char| c.is_whitespace() || c.is_control())
    })
}
