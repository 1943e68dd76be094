//! Validation of the fields that name a container and decide when it starts and ends.

use super::{Problems, is_container_name};
use crate::spec::{ContainersSpec, RestartPolicy};

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    let (name, path) = (&spec.engine_name, format!("{root}.engineName"));
    if !name.is_empty() && !is_container_name(name) {
        let hint =
            "allowed: 2 to 255 letters, digits, `_`, `.` and `-`, beginning with a letter or digit";
        problems.error(path, format!("`{name}` is not a valid container name"), hint);
    } else if !name.is_empty() && (spec.replica_count() > 1 || spec.is_global()) {
        problems.error(path, "requires a single replica", "two containers cannot have one name");
    }
    hooks(spec, root, problems);
    if let Some(network) = spec.engine.networks_with_fixed_address().next()
        && (spec.replica_count() > 1 || spec.is_global())
    {
        let message = format!("a fixed address on `{network}` requires a single replica");
        let hint = "two containers cannot have one address";
        problems.error(format!("{root}.networkOptions"), message, hint);
    }
    if spec.manual_start && !spec.keep_container {
        problems.error(format!("{root}.manualStart"), "requires `keepContainer: true`", "");
    }
    if spec.restart_attempts.is_some() && spec.restart == RestartPolicy::Never {
        let message = "requires `restart: always` or `on-failure`";
        problems.error(format!("{root}.restartAttempts"), message, "");
    }
    if spec.restart_window.is_some() && spec.restart_attempts.is_none() {
        problems.warning(
            format!("{root}.restartWindow"),
            "has no effect without `restartAttempts`",
            "",
        );
    }
    if spec.max_concurrent == Some(0) {
        problems.error(
            format!("{root}.maxConcurrent"),
            "must be at least 1",
            "omit it to run all replicas at once",
        );
    } else if spec.max_concurrent.is_some() && spec.restart == RestartPolicy::Always {
        let hint = "replicas that never finish would make the others wait forever";
        problems.error(
            format!("{root}.maxConcurrent"),
            "requires `restart: never` or `on-failure`",
            hint,
        );
    }
    if spec.remove_when_done && spec.restart == RestartPolicy::Always && !spec.complete_on_success {
        let hint = "set `restart` to `never` or `on-failure`";
        let message = "has no effect with `restart: always`";
        problems.warning(format!("{root}.removeWhenDone"), message, hint);
    }
}

fn hooks(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    for (field, hooks) in [("postStart", &spec.post_start), ("preStop", &spec.pre_stop)] {
        if !hooks.is_empty() && (spec.schedule.is_some() || spec.keep_container) {
            let message = "cannot be combined with `schedule` or `keepContainer`";
            problems.error(format!("{root}.{field}"), message, "make it part of the command");
        }
        for (index, _) in hooks.iter().enumerate().filter(|(_, hook)| hook.command.is_empty()) {
            let hint = "write a list, such as `[touch, /data/ready]`";
            problems.error(format!("{root}.{field}[{index}].command"), "is missing", hint);
        }
    }
}
