//! Converts `pre_start` entries to jobs. Each depends on the previous job, and the service on all of them.

use std::{borrow::Cow, collections::BTreeMap};

use smr_model::VolumeScope;

use super::{
    objects::volume_scope,
    unsupported::{Refusal, is_ignored},
};
use crate::{
    budget::MAX_SERVICES,
    deploy::{Deploy, UpdateRules},
    location::Located,
    model::Project,
    reader::Read as _,
    report::Report,
    service::{Dependency, Healthcheck, Service},
    step::Step,
};

const MAX_STEPS: usize = 8;
/// The name in `ignore` for volumes that steps do not see.
const UNPREPARED_VOLUMES: &str = "unprepared_volumes";
/// The labels that concern mounts. Others would give a step the routes and schedules of its service.
const INHERITED_LABELS: [&str; 3] =
    [smr_model::MOVABLE_LABEL, smr_model::SOCKET_LABEL, "io.smr.shared-volumes"];

/// Returns the project with the jobs, and the service of each. They come last, so that they neither
/// name a volume nor choose the node of a service.
pub(super) fn expand<'p>(
    project: &'p Project,
    report: &mut Report,
) -> (Cow<'p, Project>, BTreeMap<String, &'p str>) {
    let (mut expanded, mut owners) = (Cow::Borrowed(project), BTreeMap::new());
    for (name, service) in &project.services.entries {
        refuse_unprepared_volumes(project, name, service, report);
        for (index, step) in service.pre_start.iter().flat_map(|it| &it.0).enumerate() {
            let job_name = smr_model::vocabulary::step_name(name, index + 1);
            if let Some((message, hint)) = problem(&expanded, step, index, &job_name) {
                report.error(
                    &step.location,
                    &format!("services.{name}.pre_start[{index}]"),
                    &message,
                    hint,
                );
                break;
            }
            let named = step
                .environment
                .iter()
                .flat_map(|it| it.0.keys())
                .filter_map(|it| project.variables.get(it));
            if !report.charge(
                &step.location,
                size_of::<Service>() + service.weight() + named.map(String::len).sum::<usize>(),
            ) {
                return (expanded, owners);
            }
            let services = &mut expanded.to_mut().services;
            let job = job(project, name, &services.entries[name], step);
            services.add(&job_name, step.with(job));
            let condition = Some(step.with("service_completed_successfully".to_owned()));
            let awaited = services.entries[name]
                .depends_on
                .get_or_insert_with(|| step.with(Default::default()));
            awaited.add(&job_name, step.with(Dependency { condition, ..Dependency::default() }));
            owners.insert(job_name, name.as_str());
        }
    }
    (expanded, owners)
}

/// A step runs once, in a container of its own, so it cannot prepare every volume of its service.
fn refuse_unprepared_volumes(
    project: &Project,
    name: &str,
    service: &Service,
    report: &mut Report,
) {
    let Some(steps) = service.pre_start.as_ref().filter(|it| !it.0.is_empty()) else { return };
    let mode = service.deploy.as_ref().and_then(|it| it.mode.as_ref());
    let is_global = mode.is_some_and(|mode| mode.value == "global");
    let is_local =
        |key| project.volumes.get(key).is_none_or(|it| volume_scope(it) == VolumeScope::Local);

    let mounts = service.volumes.iter().flat_map(|it| &it.0);
    for mount in mounts.filter(|it| it.kind() == "volume" && !it.is_read_only()) {
        let target = mount.target();
        let (message, remedy) = match mount.volume_name() {
            Some(volume) if is_global && is_local(volume) => (
                format!("a step runs on one node, but each node has its own volume `{volume}`"),
                "prepare the volume at the start of the service's command",
            ),
            Some(_) => continue,
            None => (
                format!(
                    "what a step writes to `{target}` would not reach the service's anonymous volume"
                ),
                "name the volume",
            ),
        };

        let (owner, at) = (&format!("services.{name}"), &steps.location);
        let refusal = Refusal { owner, path: "pre_start", name: UNPREPARED_VOLUMES, at };
        refusal.report(report, service.x_smr.as_ref(), &message, remedy);
    }
}

/// Returns whether a service accepts volumes that its steps do not see.
pub(super) fn accepts_unprepared_volumes(service: &Service) -> bool {
    is_ignored(service.x_smr.as_ref(), UNPREPARED_VOLUMES)
}

fn problem(
    project: &Project,
    step: &Step,
    index: usize,
    job: &str,
) -> Option<(String, &'static str)> {
    Some(if index == MAX_STEPS {
        (format!("a service has at most {MAX_STEPS} steps"), "combine them in a script")
    } else if project.services.entries.len() >= MAX_SERVICES {
        (
            format!("the project has more than {MAX_SERVICES} services and steps"),
            "split it into several projects",
        )
    } else if project.services.get(job).is_some() || project.inactive.iter().any(|it| it == job) {
        (format!("becomes the job `{job}`, but a service has that name"), "rename that service")
    } else if step.per_replica.as_ref().is_some_and(|it| it.value) {
        (
            "`per_replica` is not supported: a step runs once per release".to_owned(),
            "run it at the start of the service's command",
        )
    } else if step.image.is_none()
        && [&step.command, &step.entrypoint].into_iter().flatten().all(|it| it.0.is_empty())
    {
        ("`command` is missing".to_owned(), "write `- command: [./manage.py, migrate]`")
    } else {
        return None;
    })
}

fn job(project: &Project, name: &str, service: &Service, step: &Located<Step>) -> Service {
    let text = |it: &str| Some(step.with(it.to_owned()));
    let deploy = service.deploy.clone().map(|it| it.value).unwrap_or_default();
    let deploy = Deploy {
        labels: deploy.labels,
        placement: deploy.placement,
        resources: deploy.resources,
        // Two runs must not overlap.
        update_config: Some(
            step.with(UpdateRules { order: text("stop-first"), ..UpdateRules::default() }),
        ),
        ..Deploy::default()
    };

    // Another image has its own user, who typically prepares what the service may not touch.
    let has_own_image =
        step.image.as_ref().is_some_and(|it| it.value != project.image_of(name, service));
    let service = &if has_own_image { service.without_user_limits() } else { service.clone() };

    let mut job = Service {
        command: step.command.clone(),
        entrypoint: step.entrypoint.clone(),
        image: step.image.clone().or_else(|| text(&project.image_of(name, service))),
        privileged: step.privileged.clone().or_else(|| service.privileged.clone()),
        user: step.user.clone().or_else(|| service.user.clone()),
        working_dir: step.working_dir.clone().or_else(|| service.working_dir.clone()),
        pull_policy: service
            .pull_policy
            .clone()
            .filter(|_| step.image.is_none() && (service.build.is_none() || service.always_pulls()))
            .or_else(|| text("missing")),
        deploy: Some(step.with(deploy)),
        healthcheck: Some(
            step.with(Healthcheck { disable: Some(step.with(true)), ..Healthcheck::default() }),
        ),
        restart: text("no"),
        build: None,
        container_name: None,
        expose: None,
        hostname: None,
        mac_address: None,
        mem_reservation: None,
        ports: None,
        post_start: None,
        pre_start: None,
        pre_stop: None,
        scale: None,
        x_auto_update: None,
        x_backup: None,
        x_canary: None,
        x_jobs: None,
        x_ports: None,
        x_routes: None,
        x_schedule: None,
        x_smr: None,
        x_standby: None,
        x_members: None,
        ..service.clone()
    };

    for (key, value) in step.environment.iter().flat_map(|it| &it.0) {
        let text = value.value.clone().or_else(|| project.variables.get(key).cloned());
        job.environment
            .get_or_insert_with(|| step.with(Default::default()))
            .put(key.clone(), value.with(text));
    }

    strip_inherited_settings(&mut job);
    job
}

/// Removes the labels, reservations, network settings and anonymous volumes that only the service needs.
fn strip_inherited_settings(job: &mut Service) {
    for labels in job.labels.iter_mut().chain(job.deploy.iter_mut().flat_map(|it| &mut it.labels)) {
        labels.0.0.retain(|key, _| INHERITED_LABELS.contains(&key.as_str()));
    }
    // A finished job would hold its reservation.
    for reserved in
        job.deploy.iter_mut().flat_map(|it| &mut it.resources).flat_map(|it| &mut it.reservations)
    {
        (reserved.cpus, reserved.memory) = (None, None);
    }
    for attachment in job.networks.iter_mut().flat_map(|it| it.entries.values_mut()) {
        attachment.value = Default::default();
    }
    if let Some(mounts) = &mut job.volumes {
        mounts.0.retain(|it| it.kind() != "volume" || it.volume_name().is_some());
    }
}
