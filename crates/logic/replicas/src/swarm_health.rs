//! Swarm's health check behavior for services of Swarm clients. Definitions have no field for it.

use std::time::Duration;

use smr_model::{Definition, annotations::SWARM_ID};
use smr_reconcile::{Probe, ProbeCheck, Rendered};

/// The interval for polling the result of the engine's health check.
const INTERVAL: Duration = Duration::from_secs(5);

/// If a Swarm service uses the engine's health check for readiness, uses it for liveness too. Swarm
/// replaces an unhealthy task, whether the check comes from the service or from its image.
pub(crate) fn supervise(rendered: &mut Rendered, definition: &Definition) {
    let check = rendered.readiness.iter().find(|probe| probe.check == ProbeCheck::Healthcheck);
    if let Some(check) = check.filter(|_| definition.meta.annotations.contains_key(SWARM_ID)) {
        // The engine has already counted the retries.
        let probe = Probe { interval: INTERVAL, timeout: INTERVAL, failures: 1, ..check.clone() };
        rendered.liveness.push(probe);
    }
}
