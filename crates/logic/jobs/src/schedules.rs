//! The jobs that a definition has.

use smr_model::{
    DataJob, OWN_JOB,
    spec::{ContainersSpec, Schedule},
};

/// Returns the schedules of the object `name`, by the names of their jobs.
pub fn schedules<'a>(name: &str, spec: &'a ContainersSpec) -> Vec<(&'a str, Schedule)> {
    let own = spec.schedule.iter().map(|it| (OWN_JOB, it.clone()));
    let commands = spec.jobs.iter().map(|it| (it.name.as_str(), it.schedule.clone()));
    let data = spec
        .backup
        .iter()
        .flat_map(|it| DataJob::ALL.map(|job| (job.name(), it.schedule_of(job, name))));
    own.chain(commands).chain(data).collect()
}
