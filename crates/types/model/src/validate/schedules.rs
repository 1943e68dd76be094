//! Validation of `schedule`, `jobs`, `backup`, `standby` and backup targets.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::{Problems, names};
use crate::DataJob;
use crate::spec::{
    Backup, BackupTargetSpec, CalendarError, ContainersSpec, JobPlace, Overlap, RestartPolicy,
    Schedule, is_emptied,
};

/// The runs of one due time are created in one transaction.
const MAX_REPLICAS: u32 = 100;
const MAX_JOBS: usize = 32;
const MAX_CRON_BYTES: usize = 256;
const MAX_RETRIES: u32 = 10;
const MAX_HISTORY: u32 = 100;

pub(super) fn all(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if let Some(backup) = &spec.backup {
        backup_settings(backup, root, problems);
    }
    for (field, message, hint) in spec.standby.iter().flat_map(|it| it.mistakes()) {
        problems.error(format!("{root}.standby.{field}"), message, hint);
    }
    if let Some(update) = &spec.auto_update {
        let path = format!("{root}.autoUpdate");
        for (field, message, hint) in update.mistakes(spec) {
            problems.error(format!("{path}.{field}"), message, hint);
        }
        schedule(&update.schedule(), &path, "cron", problems);
    }

    let has_runs = spec.schedule.is_some() || spec.backup.is_some() || spec.standby.is_some();
    if has_runs && spec.replica_count() > MAX_REPLICAS {
        let hint = format!("allowed: 0 to {MAX_REPLICAS}");
        problems.error(
            format!("{root}.replicas"),
            "is too many with `schedule`, `backup` or `standby`",
            &hint,
        );
    }

    if let Some(own) = &spec.schedule {
        schedule(own, &format!("{root}.schedule"), "cron", problems);
        conflicts_with_schedule(spec, own, root, problems);
    }
    jobs(spec, root, problems);
}

fn backup_settings(backup: &Backup, root: &str, problems: &mut Problems) {
    let path = format!("{root}.backup");
    for (field, message, hint) in backup.mistakes() {
        problems.error(format!("{path}.{field}"), message, hint);
    }
    for (field, message, hint) in backup.risks() {
        problems.warning(format!("{path}.{field}"), message, hint);
    }

    schedule(&backup.schedule_of(DataJob::Backup, ""), &path, "schedule", problems);
    let check = Schedule { time_zone: String::new(), ..backup.schedule_of(DataJob::Check, "") };
    if !check.cron.is_empty() {
        schedule(&check, &path, "check.schedule", problems);
    }
}

fn conflicts_with_schedule(
    spec: &ContainersSpec,
    own: &Schedule,
    root: &str,
    problems: &mut Problems,
) {
    for (field, is_set, hint) in [
        ("ports", spec.ports.iter().any(|it| !it.host.is_empty()), "a job receives no connections"),
        ("routes", !spec.routes.is_empty(), "a job receives no connections"),
        ("jobs", !spec.jobs.is_empty(), "`jobs` are commands of a service that keeps running"),
        (
            "keepContainer",
            spec.keep_container,
            "each run has a new container; use a service or `smrctl apply`",
        ),
        ("removeWhenDone", spec.remove_when_done, "a schedule is never done"),
        ("maxConcurrent", spec.max_concurrent.is_some(), "all replicas run at each due time"),
    ] {
        if is_set {
            problems.error(format!("{root}.{field}"), "cannot be combined with `schedule`", hint);
        }
    }

    if spec.restart == RestartPolicy::OnFailure && own.retries == 0 {
        let hint = "`retries` in `schedule` repeats a failed run";
        problems.warning(format!("{root}.restart"), "has no effect with `schedule`", hint);
    }
}

fn jobs(spec: &ContainersSpec, root: &str, problems: &mut Problems) {
    if spec.jobs.len() > MAX_JOBS {
        return problems.error(
            format!("{root}.jobs"),
            format!("has more than {MAX_JOBS} jobs"),
            "",
        );
    }

    let mut seen = BTreeSet::new();
    for (index, job) in spec.jobs.iter().enumerate() {
        let path = format!("{root}.jobs[{index}]");
        names::name(&job.name, &format!("{path}.name"), true, problems);
        if !seen.insert(&job.name) {
            problems.error(format!("{path}.name"), format!("`{}` is used twice", job.name), "");
        }
        if job.command.is_empty() {
            problems.error(format!("{path}.command"), "is empty", "");
        }

        if job.place == JobPlace::Replica && job.schedule.overlap == Overlap::Replace {
            let message =
                "cannot be `replace` with `in: replica`, because Docker cannot stop such a command";
            problems.error(format!("{path}.overlap"), message, "use `in: new`");
        }
        let has_entrypoint = !spec.entrypoint.is_empty() && !is_emptied(&spec.entrypoint);
        match (job.place, job.entrypoint.is_empty()) {
            (JobPlace::New, true) if has_entrypoint => problems.warning(
                format!("{path}.command"),
                "becomes arguments of the service's `entrypoint`, which may start a second server instead",
                "add `entrypoint: []` to the job, or repeat the service's if that runs its arguments",
            ),
            (JobPlace::Replica, false) => problems.error(
                format!("{path}.entrypoint"),
                "has no effect with `in: replica`",
                "put the whole command into `command`",
            ),
            _ => {}
        }
        schedule(&job.schedule, &path, "cron", problems);
    }
}

pub(super) fn backup_target(spec: &BackupTargetSpec, problems: &mut Problems) {
    for (field, message, hint) in spec.mistakes() {
        problems.error(format!("spec.{field}"), message, hint);
    }
    if spec.is_directory() {
        let hint = "its backups are lost with that node, unless it is a mounted share";
        problems.warning("spec.url", "is a directory on the node of each replica", hint);
    }
}

fn schedule(schedule: &Schedule, path: &str, field: &str, problems: &mut Problems) {
    let Schedule { cron, time_zone, .. } = schedule;
    let (at, form) = (
        format!("{path}.{field}"),
        "write minute, hour, day, month and weekday, such as `30 2 * * 1-5`, or `@daily`",
    );
    match (cron.len() <= MAX_CRON_BYTES).then(|| schedule.calendar()) {
        None => problems.error(at, format!("is longer than {MAX_CRON_BYTES} bytes"), form),
        Some(Err(CalendarError::Cron(_))) if cron.split_whitespace().count() == 6 => {
            problems.error(at, format!("`{cron}` has six fields"), "leave out the seconds");
        }
        Some(Err(CalendarError::Cron(why))) => {
            problems.error(at, format!("`{cron}` is not a schedule: {why}"), form)
        }
        Some(Err(CalendarError::TimeZone)) => {
            let hint = "use a name such as `Europe/Berlin` or `UTC`";
            problems.error(
                format!("{path}.timeZone"),
                format!("unknown time zone `{time_zone}`"),
                hint,
            );
        }
        Some(Ok(calendar)) if calendar.next_after(Timestamp::UNIX_EPOCH).is_none() => {
            problems.error(at, format!("`{cron}` is never due"), "check the day and the month");
        }
        Some(Ok(_)) => {}
    }
    if schedule.retries > MAX_RETRIES {
        problems.error(
            format!("{path}.retries"),
            "is too large",
            &format!("allowed: 0 to {MAX_RETRIES}"),
        );
    }
    if schedule.history.is_some_and(|it| !(1..=MAX_HISTORY).contains(&it)) {
        problems.error(
            format!("{path}.history"),
            "is out of range",
            &format!("allowed: 1 to {MAX_HISTORY}"),
        );
    }
    if schedule.timeout.is_some_and(|it| it.0.is_zero()) {
        problems.error(format!("{path}.timeout"), "must not be 0", "omit it for no limit");
    }
}
