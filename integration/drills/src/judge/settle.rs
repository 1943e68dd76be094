//! The rules that hold once the cluster has finished an operation.

use std::{collections::BTreeSet, time::Duration};

use serde_json::json;
use smr_integration::{docker::encode, wait};

use super::{Judge, Rule, Seen, Violation, names, require, service_key};
use crate::{
    applications::Replicas,
    project::{Project, Service},
};

/// How long the cluster may take. It includes the 30 s after which a node without an engine is down.
const LIMIT: Duration = Duration::from_mins(1);

/// The state of the machines, as the operator knows it.
#[derive(Debug, Clone)]
pub(crate) struct Expectation {
    pub(crate) members: BTreeSet<u32>,
    /// A member that is drained or unreachable. Only replicas that can move are expected to run.
    pub(crate) absent: Option<u32>,
}

impl Expectation {
    fn replicas(&self, service: &Service) -> usize {
        match service.application.replicas {
            Replicas::OnEveryNode => self.members.len(),
            _ => service.release.replicas as usize,
        }
    }
}

impl Judge<'_> {
    /// Repeats a check until it passes, and returns its last violation if it never does.
    pub(crate) fn eventually<T>(
        &self,
        check: impl Fn() -> Result<T, Violation>,
    ) -> Result<T, Violation> {
        let mut last = None;
        let _ = wait("the cluster to settle", LIMIT, || {
            let result = last.insert(check().or_else(|it| self.verdict().and(Err(it))));
            (result.is_ok() || self.verdict().is_err()).then_some(()).ok_or_else(String::new)
        });
        self.verdict()?;
        last.unwrap_or_else(check)
    }

    /// Waits until the projects run as the operator expects, and notes which images they run.
    pub(crate) fn settle(
        &self,
        projects: &mut [Project],
        expectation: &Expectation,
    ) -> Result<(), Violation> {
        let images = self.eventually(|| self.check_settled(projects, expectation))?;
        for (service, image) in projects.iter_mut().flat_map(|it| &mut it.services).zip(images) {
            let Some(image) = image else { continue };
            if std::mem::take(&mut service.may_resolve) && image != service.release.image {
                (service.release.image, service.previous) = (image, None);
            }
        }
        Ok(())
    }

    /// Returns the image of each service that is expected to run.
    fn check_settled(
        &self,
        projects: &[Project],
        expectation: &Expectation,
    ) -> Result<Vec<Option<u32>>, Violation> {
        let mut running = self.containers();
        running.retain(|it| it.is_running && Some(it.host) != expectation.absent);
        for project in projects {
            // The containers of a failed release come and go beside the good ones.
            for service in project.services.iter().filter(|it| it.has_failed_release) {
                let key = service_key(&project.name, service.application.name);
                let is_good = |it: &Seen| {
                    self.ask(it, "answer").is_some_and(|it| service.answers().contains_key(&it))
                };
                running.retain(|it| it.service != key || is_good(it));
            }
        }
        let mut expected = Vec::new();
        for (project, service) in
            projects.iter().flat_map(|it| it.services.iter().map(move |own| (it, own)))
        {
            let key = service_key(&project.name, service.application.name);
            let own: Vec<&Seen> = running.iter().filter(|it| it.service == key).collect();
            let is_global = service.application.replicas == Replicas::OnEveryNode;
            // Without rollouts, a container stays on a drained node.
            let may_stay = is_global || project.is_pinned(service) || !project.way.has_rollouts();
            if !project.is_deployed || (expectation.absent.is_some() && may_stay) {
                expected.push(None);
                continue;
            }
            let count = expectation.replicas(service);
            require(
                own.len() == count && own.iter().all(|it| it.is_ready),
                Rule::WrongReplicas,
                || {
                    let ready = names(own.iter().copied().filter(|it| it.is_ready));
                    format!(
                        "{key} wants {count}, but {} run, of which {ready} are healthy",
                        names(own.clone())
                    )
                },
            )?;
            expected.push(Some((project, service, own)));
        }
        let mut images = Vec::new();
        for it in &expected {
            images.push(
                it.as_ref()
                    .map(|(_, service, own)| self.check_release(service, own))
                    .transpose()?,
            );
        }
        self.check_views(projects, &running, expectation)?;
        for (project, service, own) in expected.iter().flatten() {
            self.check_routes(project, service)?;
            own.iter().try_for_each(|container| self.write_row(container))?;
        }
        Ok(images)
    }

    /// Checks that all containers run the service's release, and returns their image.
    fn check_release(&self, service: &Service, containers: &[&Seen]) -> Result<u32, Violation> {
        let answers: BTreeSet<_> =
            containers.iter().map(|it| self.ask(it, "answer").unwrap_or_default()).collect();
        let right = service.answers();
        let image = answers.first().filter(|_| answers.len() == 1).and_then(|it| right.get(it));
        image.copied().ok_or_else(|| {
            let containers = names(containers.iter().copied());
            let detail = format!("{containers} answer {answers:?} instead of {:?}", right.keys());
            Violation::new(Rule::WrongRelease, detail)
        })
    }

    /// Checks what a command has claimed by waiting and exiting with 0: the release is ready.
    pub(crate) fn check_ready(
        &self,
        project: &Project,
        service: &Service,
        expectation: &Expectation,
    ) -> Result<(), Violation> {
        // Earlier releases return too soon, and only prepare the upgrade.
        if self.knowledge().is_before_upgrade {
            return Ok(());
        }
        let check = || self.check_ready_now(project, service, expectation);
        let result = check();
        // A new standby gets its first update at once, and a paused container answers nothing.
        if result.is_err() && project.protects_data && self.was_just_paused(project, service) {
            let resumed = wait("the end of a pause", LIMIT, || check().map_err(|_| String::new()));
            return resumed.or(result);
        }
        result
    }

    /// Returns whether an engine has paused a container of the service in the last ten seconds.
    fn was_just_paused(&self, project: &Project, service: &Service) -> bool {
        let key = service_key(&project.name, service.application.name);
        let now = jiff::Timestamp::now().as_second();
        self.containers().iter().filter(|container| container.service == key).any(|container| {
            let filters = json!({"container": [container.id], "event": ["pause"]}).to_string();
            let path = format!(
                "/events?since={}&until={}&filters={}",
                now - 10,
                now + 1,
                encode(&filters)
            );
            let events = self.rig[container.host].docker().connect().request("GET", &path, None);
            events.is_ok_and(|events| events.status == 200 && !events.body.is_empty())
        })
    }

    fn check_ready_now(
        &self,
        project: &Project,
        service: &Service,
        expectation: &Expectation,
    ) -> Result<(), Violation> {
        let (key, right) =
            (service_key(&project.name, service.application.name), service.answers());
        let mut ready = self.containers();
        ready.retain(|it| it.service == key && self.is_healthy(it));
        ready.retain(|it| self.ask(it, "answer").is_some_and(|answer| right.contains_key(&answer)));
        let count = expectation.replicas(service);
        require(ready.len() >= count, Rule::ExitCode, || {
            format!(
                "{key} wants {count} of {:?}, but only {} were ready",
                right.keys(),
                names(&ready)
            )
        })
    }

    /// Checks what a command has claimed by waiting and exiting with 0: no such container runs.
    pub(crate) fn check_stopped(&self, is_meant: impl Fn(&Seen) -> bool) -> Result<(), Violation> {
        let mut running = self.containers();
        running.retain(|it| it.is_running && is_meant(it));
        require(running.is_empty(), Rule::ExitCode, || format!("{} still ran", names(&running)))
    }

    /// Checks that these containers still run.
    pub(crate) fn check_untouched(&self, before: &[Seen]) -> Result<(), Violation> {
        let now = self.containers();
        let is_gone = |old: &&Seen| !now.iter().any(|it| it.id == old.id && it.is_running);
        let gone: Vec<&Seen> = before.iter().filter(is_gone).collect();
        require(gone.is_empty(), Rule::Bystander, || {
            format!("{} did not keep running", names(gone))
        })
    }
}
