//! Validation of `members`.

use super::{Problems, probes::check_probe};
use crate::spec::{ContainersSpec, Probe};

/// The name of a set is a label in DNS.
const MAX_SET_BYTES: usize = 63;

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let Some(members) = &spec.members else { return };
    let path = format!("{root}.members");

    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if members.set.len() > MAX_SET_BYTES || !members.set.chars().all(is_allowed) {
        let hint = "use up to 63 letters, digits, `-` and `_`";
        problems.error(format!("{path}.set"), "is not a valid name", hint);
    }
    if spec.is_global() {
        let hint = "give the number of members as `replicas`; each gets its own node";
        problems.error(&path, "a global service cannot have members", hint);
    }
    if spec.schedule.is_some() {
        problems.error(
            &path,
            "a job with a `schedule` cannot have members",
            "remove one of the two",
        );
    }
    if spec.keep_container {
        problems.error(&path, "a kept container cannot be a member", "remove `keepContainer`");
    }
    if let Some(check) = &members.primary {
        primary(check, &format!("{path}.primary"), problems);
    }

    let is_shared = |volume| spec.is_pinned_by(volume) && spec.replica_count() > 1;
    for (index, _) in spec.volumes.iter().enumerate().filter(|(_, it)| it.shared && is_shared(it)) {
        let path = format!("{root}.volumes[{index}].shared");
        problems.error(path, "each member needs its own volume", "remove `shared`, or `members`");
    }
}

fn primary(check: &Probe, path: &str, problems: &mut Problems) {
    check_probe(check, path, problems);

    if check.healthcheck {
        let hint = "followers are healthy too; use a URL or a command that only the primary passes";
        problems.error(format!("{path}.healthcheck"), "applies only to `readiness`", hint);
    }
    if check.failures.is_some() {
        let hint = "a member stops being the primary at its first failure";
        problems.error(format!("{path}.failures"), "applies only to `liveness`", hint);
    }
    for (name, time) in [("interval", check.interval), ("timeout", check.timeout)] {
        if time.is_some_and(|it| it.0.as_millis() < 100) {
            problems.error(format!("{path}.{name}"), "must be at least 100ms", "");
        }
    }
}
