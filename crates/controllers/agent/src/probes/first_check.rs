//! Runs the health check of a new container before the engine does.
//!
//! The engine first runs a check after a whole interval, by default 30 s. Its `start_interval` is no
//! remedy: it needs Docker 25 and a start period, and a change of it would recreate the container.

use std::{collections::BTreeSet, time::Duration};

use smr_engine::{Container, ContainerEngine};
use smr_model::MountKind;
use smr_reconcile::{Outcome, Rendered};
use tokio::time::Instant;

use super::{MAX_RETRY_DELAY, MIN_RETRY_DELAY, connect};

/// The pause between two runs, as a share of the time so far. A slow start so gets few runs.
const PAUSE_DIVISOR: u32 = 4;

/// The schedule of the early runs. Their failures do not count against the container.
pub(super) struct FirstCheck {
    begun: Instant,
    /// `None` before the first run, and for a container that gets none.
    next: Option<Instant>,
}

impl FirstCheck {
    pub(super) fn new() -> Self {
        Self { begun: Instant::now(), next: None }
    }

    pub(super) fn next_run(&self) -> Option<Instant> {
        self.next
    }

    /// Runs the check if that is due, and returns whether it passed.
    pub(super) async fn passes(
        &mut self,
        engine: &dyn ContainerEngine,
        container: &Container,
        replica: &Rendered,
    ) -> bool {
        let Some(check) = container.health_check.as_ref().filter(|it| !it.has_start_interval)
        else {
            return false;
        };
        if Some(Instant::now()) < self.next || is_behind_traefik(container, replica) {
            return false;
        }

        let has_passed = has_finished_setup(engine, container, replica).await
            && engine
                .exec_check(&container.id, &check.command, check.timeout)
                .await
                .is_ok_and(|outcome| !outcome.timed_out && outcome.exit_code == 0);

        let pause: Duration = self.begun.elapsed() / PAUSE_DIVISOR;
        self.next = Some(Instant::now() + pause.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY));
        has_passed
    }
}

/// Traefik ignores a container until the engine calls it healthy, so the old one has to stay as long.
fn is_behind_traefik(container: &Container, replica: &Rendered) -> bool {
    replica.route_ports.is_empty() && container.labels.keys().any(|it| it.starts_with("traefik."))
}

/// While a database fills an empty volume, it runs a temporary server without a TCP port. A check
/// such as `pg_isready` passes then, and only the engine's long interval usually hides that.
async fn has_finished_setup(
    engine: &dyn ContainerEngine,
    container: &Container,
    replica: &Rendered,
) -> bool {
    let has_data = container.mounts.iter().any(|it| !it.read_only && it.kind != MountKind::Tmpfs);
    let exposed = container.ports.iter().filter(|it| it.protocol == "tcp").map(|it| it.container);
    let ports: BTreeSet<u16> = exposed.chain(replica.route_ports.values().copied()).collect();
    if !has_data || ports.is_empty() {
        return true;
    }

    matches!(
        connect(engine, &container.id, &ports, &ports).await,
        Outcome::Connected(answers, _) if answers.values().any(|is_open| *is_open)
    )
}
