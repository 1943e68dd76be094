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
    if spec.manual_start && !spec.keep_container {
        problems.error(format!("{root}.manualStart"), "requires `keepContainer: true`", "");
    }
    if spec.restart_attempts.is_some() && spec.restart != RestartPolicy::OnFailure {
        problems.error(format!("{root}.restartAttempts"), "requires `restart: on-failure`", "");
    }
    if spec.remove_when_done && spec.restart == RestartPolicy::Always && !spec.complete_on_success {
        let hint = "set `restart` to `never` or `on-failure`";
        let message = "has no effect with `restart: always`";
        problems.warning(format!("{root}.removeWhenDone"), message, hint);
    }
}
