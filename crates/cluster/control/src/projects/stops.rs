//! Stops and starts the services of a project in the order of their dependencies.

use std::time::Duration;

use smr_keyspace::STOPS;
use smr_model::{ReplicaState, ReplicaStatus, ServiceKey, Spec, StoppedReplicas};
use smr_planning::Actor;
use smr_wire::{ProjectPlan, dependency_name, in_start_order};

use crate::{Error, ProjectsHandle};

/// How long a service waits for those that depend on it. A container that hangs must not keep the others running.
const MAX_WAIT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl ProjectsHandle<'_> {
    fn statuses(self, group: &str) -> Result<Vec<ReplicaStatus>, Error> {
        let (_, views) = self.control.replicas().replica_views(Some(group), None)?;
        Ok(views.into_iter().map(|view| view.status).collect())
    }

    fn stops(self, service: &ServiceKey) -> Result<StoppedReplicas, Error> {
        Ok(self.control.row(&STOPS.key((&service.group, &service.name)))?.unwrap_or_default())
    }

    /// Returns the replicas that a stop would end, or with `is_stopped` those that a start would start.
    fn replicas_to_change(
        self,
        group: &str,
        is_stopped: bool,
    ) -> Result<Vec<ReplicaStatus>, Error> {
        let mut found = Vec::new();
        for status in self.statuses(group)? {
            // A step or job that has ended would run again after a stop and a start.
            let has_ended = matches!(status.state, ReplicaState::Completed | ReplicaState::Failed);
            if (is_stopped || !has_ended)
                && self.stops(&status.key.service())?.contains(status.key.index) == is_stopped
                && self.control.stored_object(&status.key.object())?.is_some()
            {
                found.push(status);
            }
        }
        Ok(found)
    }

    pub(super) fn plan_stop(self, group: &str) -> Result<ProjectPlan, Error> {
        let replicas = self.replicas_to_change(group, false)?;
        let mut plan = ProjectPlan::default();
        for service in in_start_order(&replicas).iter().rev() {
            let name = &service.name;
            plan.steps.push(format!("`{name}` stops{}", counted(service, &replicas)));

            let stored = self.control.stored_object(&service.object())?;
            let Some(Spec::Containers(spec, _)) = stored.map(|it| it.definition.spec) else {
                continue;
            };
            let hosts = spec.routes.iter().map(|it| format!("`{}`", it.host));
            let ports = spec.ports.iter().filter(|it| !it.host.is_empty());
            let mut entrances: Vec<_> =
                hosts.chain(ports.map(|it| format!("port {}", it.host))).collect();
            entrances.dedup();
            if !entrances.is_empty() {
                plan.losses.push(format!("`{name}` no longer serves {}", entrances.join(", ")));
            }
            if spec.schedule.is_some() || !spec.jobs.is_empty() {
                plan.losses.push(format!("`{name}` skips its scheduled runs"));
            }
        }

        for status in replicas.iter().filter(|it| it.node_down) {
            let (node, name) = (&status.node, status.key.generated_name());
            plan.notes.push(format!("{node} is down, and stops `{name}` when it returns"));
        }
        if !plan.steps.is_empty() {
            plan.notes.push("volumes and their data are kept".to_owned());
        }
        Ok(plan)
    }

    pub(super) fn plan_start(self, group: &str) -> Result<ProjectPlan, Error> {
        let replicas = self.replicas_to_change(group, true)?;
        let mut plan = ProjectPlan::default();
        for service in in_start_order(&replicas) {
            plan.steps.push(format!("`{}` starts{}", service.name, counted(&service, &replicas)));
            if self.stops(&service)?.into_message().is_some() {
                plan.losses.push(format!("`{}` ends its maintenance page", service.name));
            }
        }
        Ok(plan)
    }

    /// Their nodes make the replicas wait for their dependencies.
    pub(super) async fn start_services(self, group: &str, actor: &Actor) -> Result<(), Error> {
        for service in in_start_order(&self.replicas_to_change(group, true)?) {
            self.control.replicas().set_stopped(group, &service.name, false, actor).await?;
        }
        Ok(())
    }

    /// Containers may take longer to end than a request may last, so only the first stop is awaited.
    pub(super) async fn stop_services(self, group: &str, actor: &Actor) -> Result<(), Error> {
        let mut services = in_start_order(&self.replicas_to_change(group, false)?);
        services.reverse();
        let Some(first) = services.first() else { return Ok(()) };
        self.control.replicas().set_stopped(group, &first.name, true, actor).await?;

        let (control, actor) = (self.control.clone(), actor.clone());
        tokio::spawn(async move {
            if let Err(error) = control.projects().stop_in_turn(&services, &actor).await {
                tracing::warn!(%error, project = services[0].group, "cannot stop all services");
            }
        });
        Ok(())
    }

    /// Stops all services but the first. Gives up if somebody starts one again.
    async fn stop_in_turn(self, services: &[ServiceKey], actor: &Actor) -> Result<(), Error> {
        for (at, service) in services.iter().enumerate().skip(1) {
            let (earlier, name) = (&services[..at], dependency_name(service));
            let needs_it = |it: &ReplicaStatus| {
                it.dependencies.contains(&name)
                    && earlier.contains(&it.key.service())
                    && !it.state.is_inactive()
                    && !it.node_down
            };

            let deadline = tokio::time::Instant::now() + MAX_WAIT;
            loop {
                for other in earlier {
                    if self.stops(other)? == StoppedReplicas::default() {
                        return Ok(());
                    }
                }
                let is_needed = self.statuses(&service.group)?.iter().any(needs_it);
                if !is_needed || tokio::time::Instant::now() > deadline {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.control.replicas().set_stopped(&service.group, &service.name, true, actor).await?;
        }
        Ok(())
    }
}

/// Returns the number of a service's replicas, to follow a sentence, if it has several.
fn counted(service: &ServiceKey, replicas: &[ReplicaStatus]) -> String {
    match replicas.iter().filter(|it| it.key.name == service.name).count() {
        0 | 1 => String::new(),
        count => format!(" ({count} replicas)"),
    }
}
