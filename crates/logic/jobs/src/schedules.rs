//! The jobs that a definition has.

use smr_model::{
    DataJob, OWN_JOB, ObjectKey, UPDATE_JOB,
    docker_names::is_container_key,
    spec::{ContainersSpec, Schedule},
};

/// Returns the schedules of an object, by the names of their jobs.
pub fn schedules<'a>(object: &ObjectKey, spec: &'a ContainersSpec) -> Vec<(&'a str, Schedule)> {
    let own = spec.schedule.iter().map(|schedule| (OWN_JOB, schedule.clone()));
    let commands = spec.jobs.iter().map(|job| (job.name.as_str(), job.schedule.clone()));
    // Backups that are due together are of one moment. Checks need space, so they stay apart.
    let name = |job: DataJob| match job {
        DataJob::Backup if !is_container_key(object) => object.group.as_str(),
        _ => object.name.as_str(),
    };
    let data = spec.backup.iter().flat_map(|backup| {
        DataJob::OF_BACKUP.map(|job| (job.name(), backup.schedule_of(job, name(job))))
    });
    let standby = spec.standby.iter().map(|standby| (DataJob::Standby.name(), standby.schedule()));
    let update = spec.auto_update.iter().map(|update| (UPDATE_JOB, update.schedule()));
    own.chain(commands).chain(data).chain(standby).chain(update).collect()
}

/// Returns the schedule of one job. Any object can be moved, so the move job needs no declaration.
pub fn schedule_of(object: &ObjectKey, spec: &ContainersSpec, job: &str) -> Option<Schedule> {
    let declared = schedules(object, spec)
        .into_iter()
        .find_map(|(name, schedule)| (name == job).then_some(schedule));
    declared.or_else(|| (job == DataJob::Move.name()).then(Schedule::default))
}

/// Returns whether the job with this name sends data to other nodes.
pub fn copies_data(job: &str) -> bool {
    matches!(DataJob::named(job), Some(DataJob::Move | DataJob::Standby))
}
