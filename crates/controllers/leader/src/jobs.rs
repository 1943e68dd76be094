//! Creates the runs of scheduled jobs, as `smr-jobs` decides, and looks after the copies of volumes. An
//! idle schedule costs one timer entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use jiff::Timestamp;
use smr_control::{Change, Control, Error, Reflector, Transaction, job_run_key, job_state_key};
use smr_keyspace::{
    ASSIGNMENTS, COPIES, JOB_RUNS, LOCATIONS, OBJECTS, SCHEDULES, STOPS, service_object, service_of,
};
use smr_model::{
    DataJob, Health, JobKey, JobProgress, JobRun, JobState, Kind, OWN_JOB, Spec,
    spec::ContainersSpec,
};
use smr_store::KeyValue;

use crate::{error::ControllerError, term::Term};

/// The longest sleep while there are jobs. Timers do not notice when the clock is set.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The number of objects whose writes are in flight at a time.
const BATCH: usize = 64;
/// The most runs that one transaction forgets. The others follow in the next.
const MAX_DELETIONS: usize = 200;

type Service = (String, String);

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let ranges = [
        OBJECTS.range(),
        SCHEDULES.range(),
        JOB_RUNS.range(),
        ASSIGNMENTS.range(),
        STOPS.range(),
        COPIES.range(),
        LOCATIONS.range(),
    ];
    let mut changes = Reflector::new(term.store(), ranges);
    // By object with jobs, when to look at it again.
    let (mut known, mut down) = (BTreeMap::<Service, Timestamp>::new(), BTreeSet::new());
    loop {
        let sleep = known
            .values()
            .min()
            .map(|at| at.duration_since(Timestamp::now()).try_into().unwrap_or(Duration::ZERO));
        let mut change = tokio::select! {
            change = changes.next() => Some(change),
            Ok(()) = nodes.changed() => None,
            () = tokio::time::sleep(sleep.unwrap_or_default().min(MAX_SLEEP)), if sleep.is_some() => None,
        };
        let mut due = BTreeSet::new();
        while let Some(next) = change {
            match next {
                Change::One(batch) => {
                    due.extend(batch.events.iter().filter_map(|it| concerned(&it.kv, &known)));
                    let mut objects = batch.events.iter().filter_map(|it| OBJECTS.key_of(&it.kv));
                    if objects.any(|it| matches!(it.kind, Kind::Backuptarget | Kind::Secret)) {
                        due.extend(known.keys().cloned());
                    }
                }
                Change::Everything => {
                    for query in [OBJECTS.query(), SCHEDULES.query(), COPIES.query()] {
                        due.extend(
                            term.store()
                                .range(&query)?
                                .kvs
                                .iter()
                                .filter_map(|kv| concerned(kv, &known)),
                        );
                    }
                }
            }
            change = changes.try_next();
        }
        let before = std::mem::replace(&mut down, {
            let nodes = nodes.borrow_and_update();
            let unhealthy = nodes.health.iter().filter(|(_, (it, _))| it.state == Health::Down);
            unhealthy.map(|(id, _)| *id).chain(nodes.removed.iter().copied()).collect()
        });
        let (now, has_lost_node) = (Timestamp::now(), !down.is_subset(&before));
        due.extend(
            known
                .iter()
                .filter(|(_, at)| has_lost_node || **at <= now)
                .map(|(service, _)| service.clone()),
        );
        for batch in due.into_iter().collect::<Vec<_>>().chunks(BATCH) {
            let updates = join_all(batch.iter().map(|service| update(&term, service, &down))).await;
            for (service, result) in batch.iter().zip(updates) {
                let wake_at = result.unwrap_or_else(|error| {
                    tracing::debug!(?service, %error, "cannot update the jobs of an object");
                    let is_lasting =
                        matches!(error, Error::Damaged { .. } | Error::Encryption { .. });
                    Some(Timestamp::now() + if is_lasting { MAX_SLEEP } else { RETRY_DELAY })
                });
                known.remove(service);
                known.extend(wake_at.map(|at| (service.clone(), at)));
            }
        }
    }
}

/// Returns the object whose jobs a changed row may concern.
fn concerned(kv: &KeyValue, known: &BTreeMap<Service, Timestamp>) -> Option<Service> {
    let of_replica = |it: smr_model::ReplicaKey| (it.group, it.name);
    if let Some(object) = OBJECTS.key_of(kv) {
        let service =
            service_of(&object).map(|(group, name)| (group.to_owned(), name.to_owned()))?;
        // Most objects have no jobs, and need not be decrypted.
        let has_jobs = || {
            str::from_utf8(&kv.value).is_ok_and(|it| {
                ["\"cron\":", "\"backup\":", "\"standby\":"].iter().any(|field| it.contains(field))
            })
        };
        return (known.contains_key(&service) || has_jobs()).then_some(service);
    }
    let own =
        SCHEDULES.key_of(kv).map(|it| it.0).or_else(|| Some(of_replica(JOB_RUNS.key_of(kv)?.0)));
    let own = own.or_else(|| Some(of_replica(COPIES.key_of(kv)?.0)));
    let other = || {
        ASSIGNMENTS
            .key_of(kv)
            .or_else(|| LOCATIONS.key_of(kv))
            .map(of_replica)
            .or_else(|| STOPS.key_of(kv))
    };
    own.or_else(|| other().filter(|it| known.contains_key(it)))
}

/// Brings the jobs of an object up to date. Returns when to look again, or `None` if it has none.
async fn update(
    term: &Term,
    service: &Service,
    down: &BTreeSet<u64>,
) -> Result<Option<Timestamp>, Error> {
    let (control, (group, name)) = (term.control(), service);
    let stored = control.scan(SCHEDULES.of_service(group, name).query())?.kvs;
    let mut jobs: BTreeSet<String> =
        stored.iter().filter_map(|kv| Some(SCHEDULES.key_of(kv)?.1)).collect();
    let row = control.raw_row(&OBJECTS.key(service_object(service.clone())))?;
    if let Some(Spec::Containers(spec, _)) =
        row.map(|kv| control.decode(&kv)).transpose()?.map(|it| it.definition.spec)
    {
        jobs.extend(smr_jobs::schedules(name, &spec).into_iter().map(|(job, _)| job.to_owned()));
    }
    let mut times = Vec::new();
    let copies_data = [DataJob::Move, DataJob::Standby].iter().any(|it| jobs.contains(it.name()));
    if copies_data
        || !control.scan(COPIES.of_service(group, name).query().keys_only())?.kvs.is_empty()
    {
        times.extend(control.tend_copies(group, name).await?);
    }
    for job in jobs {
        let job = JobKey { group: group.clone(), name: name.clone(), job };
        times.extend(
            control.update_optimistically("job", async |tx| decide(term, &job, down, tx)).await?,
        );
    }
    Ok(times.into_iter().min())
}

/// Writes a job's state together with its runs, and only if it is unchanged: whichever leader gets
/// there first creates the run of a due time.
fn decide(
    term: &Term,
    job: &JobKey,
    down: &BTreeSet<u64>,
    tx: &mut Transaction,
) -> Result<Option<Timestamp>, Error> {
    let (control, JobKey { group, name, .. }) = (term.control(), job);
    let (object, path) = (service_object((group.clone(), name.clone())), job_state_key(job));
    let spec = tx.get_raw(&OBJECTS.key(&object))?.map(|kv| control.decode(&kv)).transpose()?;
    let (state, runs) = (tx.get(&path)?.unwrap_or_default(), control.job_runs(job)?);
    let found = match spec.as_ref().map(|it| &it.definition.spec) {
        Some(Spec::Containers(spec, _)) => {
            smr_jobs::schedule_of(name, spec, &job.job).map(|it| (it, spec))
        }
        _ => None,
    };
    let Some((schedule, spec)) = found else {
        tx.extend(runs.iter().take(MAX_DELETIONS).map(|(run, _)| job_run_key(job, run).delete()));
        // The deletions bring another call.
        tx.extend((runs.len() <= MAX_DELETIONS).then(|| path.delete()));
        return Ok(None);
    };
    let stops = control.row(&STOPS.key((group, name)))?.unwrap_or_default();
    let assigned = control.scan(ASSIGNMENTS.of_service(group, name).query())?.kvs;
    let nodes: BTreeMap<u32, Option<u64>> =
        ASSIGNMENTS.readable(&assigned).map(|(replica, it, _)| (replica.index, it.node)).collect();
    let data_job = DataJob::named(&job.job);
    // The data of a stopped replica is still worth a backup.
    let mut replicas: BTreeSet<u32> = nodes
        .keys()
        .copied()
        .filter(|index| data_job.is_some() || !stops.contains(*index))
        .collect();
    let mut wanted = state.clone();
    if data_job == Some(DataJob::Snapshots) {
        try_target(control, spec, &mut wanted)?;
    }
    if data_job == Some(DataJob::Standby) {
        wanted.max_age = spec.standby.as_ref().map(|it| smr_model::GoDuration(it.loss_limit()));
    }
    if job.job != OWN_JOB && data_job.is_none() {
        replicas = replicas.pop_first().into_iter().collect();
    }
    let is_stranded = |run: &JobRun| {
        let node = run.task.as_ref().map(|it| it.node).or_else(|| *nodes.get(&run.index)?);
        // A new replica has yet to get its node when its target is tried.
        node.map_or(data_job != Some(DataJob::Snapshots), |node| down.contains(&node))
    };
    let input = smr_jobs::Job {
        schedule: &schedule,
        replicas: &replicas,
        is_down: &|node| down.contains(&node),
        is_stranded: data_job.map(|_| &is_stranded as &dyn Fn(&JobRun) -> bool),
    };
    let kept = runs.iter().map(|(run, _)| run.clone()).collect();
    let decision = smr_jobs::decide(Timestamp::now(), input, wanted, kept);
    let mut old: BTreeMap<_, _> =
        runs.iter().map(|(run, seen)| ((run.index, run.number), (run, *seen))).collect();
    for run in &decision.runs {
        let (before, seen) = old.remove(&(run.index, run.number)).unzip();
        if before != Some(run) {
            let row = job_run_key(job, run);
            // A node may have claimed it in the meantime.
            if let Some(seen) = seen {
                tx.require(row.unchanged(seen));
            }
            tx.put(&row, run);
        }
    }
    tx.extend(old.values().take(MAX_DELETIONS).map(|(run, _)| job_run_key(job, run).delete()));
    if tx.has_writes() || decision.state != state {
        tx.put(&path, &decision.state);
    }
    for run in &decision.ended {
        let (state, JobProgress { message, step, .. }) =
            (run.progress.state.as_str(), &run.progress);
        let (kind, message) = match data_job {
            None => (format!("job_{state}"), format!("job `{job}`: {}", run.outcome())),
            Some(DataJob::Snapshots | DataJob::Standby) if !run.is_problem() => continue,
            Some(_) => {
                let details = if message.is_empty() { step } else { message };
                (
                    format!("operation_{state}"),
                    format!("{}: {details}", job.operation_id(run.number)),
                )
            }
        };
        tx.event(term.event(&kind, object.clone(), message));
    }
    Ok(Some(decision.wake_at.unwrap_or(Timestamp::MAX)))
}

/// Asks for a run whenever the target has changed, so that a mistake shows now and not at night.
fn try_target(control: &Control, spec: &ContainersSpec, state: &mut JobState) -> Result<(), Error> {
    let Some(key) = spec.backup_target() else { return Ok(()) };
    let mut revision = 0;
    for used in control.backup_target(&key).1 {
        revision = control
            .raw_row(&OBJECTS.key(used))?
            .map_or(revision, |kv| revision.max(kv.mod_revision));
    }
    let version = format!("{}/{}@{revision}", key.group, key.name);
    if state.tried_target != version {
        (state.tried_target, state.last_number) = (version, state.last_number + 1);
        state.requested.push(state.last_number);
    }
    Ok(())
}
