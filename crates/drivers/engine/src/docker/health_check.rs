//! Reads the health check of a container as the engine runs it.

use std::time::Duration;

use bollard::models::HealthConfig;

use crate::types::HealthCheck;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns `None` if the check is disabled. `shell` is the `SHELL` of the image.
pub(super) fn read(config: HealthConfig, shell: Option<Vec<String>>) -> Option<HealthCheck> {
    let mut test = config.test?.into_iter();
    let mut command = match test.next()?.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => {
            shell.filter(|it| !it.is_empty()).unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()])
        }
        _ => return None,
    };
    command.extend(test);

    let nanoseconds = config.timeout.and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0);
    Some(HealthCheck {
        command,
        timeout: nanoseconds.map_or(DEFAULT_TIMEOUT, Duration::from_nanos),
        has_start_interval: config.start_interval.is_some_and(|it| it > 0),
    })
}
