//! Creates the runs of scheduled jobs, and looks after the copies of volumes, as `smr-operations` decides.
//! An idle schedule costs one timer entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use jiff::Timestamp;
use serde::{Deserialize, de::IgnoredAny};
use smr_control::{Change, Control, Error, Reflector};
use smr_keyspace::{
    ASIDE_COPIES, ASSIGNMENTS, COPIES, JOB_RUNS, LOCATIONS, OBJECTS, RUNS, SCHEDULES, STOPS,
    VOLUME_DATA, service_of,
};
use smr_model::{Health, Kind, ServiceKey};
use smr_store::{KeyValue, Store};

use crate::{error::ControllerError, term::Term};

/// The longest sleep while there are jobs. Timers do not notice when the clock is set.
const MAX_SLEEP: Duration = Duration::from_secs(10);
/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The number of objects whose writes are in flight at a time.
const BATCH: usize = 64;

/// Runs until the term is over.
pub(crate) async fn run(term: Term) -> Result<(), ControllerError> {
    let Some(mut nodes) = term.wait_for_nodes().await else { return Ok(()) };
    let ranges = [
        OBJECTS.range(),
        SCHEDULES.range(),
        JOB_RUNS.range(),
        ASSIGNMENTS.range(),
        STOPS.range(),
        RUNS.range(),
        COPIES.range(),
        ASIDE_COPIES.range(),
        LOCATIONS.range(),
        VOLUME_DATA.range(),
    ];
    let mut changes = Reflector::new(term.store(), ranges);
    // By object with jobs, when to look at it again.
    let mut known = BTreeMap::<ServiceKey, Timestamp>::new();
    let mut down = BTreeSet::new();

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
            add_concerned(&mut due, next, term.store(), &known)?;
            change = changes.try_next();
        }

        let before = std::mem::replace(&mut down, {
            let nodes = nodes.borrow_and_update();
            let unhealthy = nodes.health.iter().filter(|(_, (it, _))| it.state == Health::Down);
            unhealthy.map(|(id, _)| *id).chain(nodes.removed.iter().copied()).collect()
        });
        let now = Timestamp::now();
        let has_lost_node = !down.is_subset(&before);
        due.extend(
            known
                .iter()
                .filter(|(_, at)| has_lost_node || **at <= now)
                .map(|(service, _)| service.clone()),
        );

        for batch in due.into_iter().collect::<Vec<_>>().chunks(BATCH) {
            let updates =
                join_all(batch.iter().map(|service| update(term.control(), service))).await;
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

/// Adds the objects whose jobs a change may concern to `due`.
fn add_concerned(
    due: &mut BTreeSet<ServiceKey>,
    change: Change,
    store: &Store,
    known: &BTreeMap<ServiceKey, Timestamp>,
) -> Result<(), smr_store::Error> {
    match change {
        Change::One(batch) => {
            due.extend(batch.events.iter().filter_map(|event| concerned(&event.kv, known)));
            let mut objects = batch.events.iter().filter_map(|event| OBJECTS.key_of(&event.kv));
            let concerns_all = objects
                .any(|object| matches!(object.kind, Kind::Backuptarget | Kind::Secret))
                || batch.events.iter().any(|event| is_lost_data(&event.kv));
            if concerns_all {
                due.extend(known.keys().cloned());
            }
        }
        Change::Everything => {
            for query in [OBJECTS.query(), SCHEDULES.query(), COPIES.query(), LOCATIONS.query()] {
                due.extend(store.range(&query)?.kvs.iter().filter_map(|kv| concerned(kv, known)));
            }
        }
    }
    Ok(())
}

/// Returns the object whose jobs a changed row may concern.
fn concerned(kv: &KeyValue, known: &BTreeMap<ServiceKey, Timestamp>) -> Option<ServiceKey> {
    let of_replica = |replica: smr_model::ReplicaKey| replica.service();
    if let Some(object) = OBJECTS.key_of(kv) {
        let service = service_of(&object).map(|(group, name)| ServiceKey::new(group, name))?;
        return (known.contains_key(&service) || (!kv.value.is_empty() && has_jobs(kv)))
            .then_some(service);
    }
    let own =
        SCHEDULES.key_of(kv).map(|it| it.0).or_else(|| Some(of_replica(JOB_RUNS.key_of(kv)?.0)));
    let own = own.or_else(|| Some(of_replica(COPIES.key_of(kv)?.0)));
    let aside = || ASIDE_COPIES.key_of(kv).and_then(|_| ASIDE_COPIES.decode(kv).ok());
    let own = own.or_else(|| Some(of_replica(aside()?.first)));
    let own = own.or_else(|| LOCATIONS.key_of(kv).map(of_replica));
    let other = || {
        ASSIGNMENTS
            .key_of(kv)
            .or_else(|| RUNS.key_of(kv))
            .map(of_replica)
            .or_else(|| STOPS.key_of(kv))
    };
    own.or_else(|| other().filter(|service| known.contains_key(service)))
}

/// Returns whether a row reports a loss that may lead to a failover, or change what a standby has.
fn is_lost_data(row: &KeyValue) -> bool {
    VOLUME_DATA.contains(&row.key)
        && !row.value.is_empty()
        && VOLUME_DATA.decode(row).is_ok_and(|data| data.has_copy && data.suspect_since().is_some())
}

/// Returns whether a stored object may have jobs. Most have none, and need not be decrypted.
fn has_jobs(object: &KeyValue) -> bool {
    #[derive(Deserialize)]
    struct Record {
        definition: Definition,
    }
    #[derive(Deserialize)]
    struct Definition {
        spec: BTreeMap<String, Option<IgnoredAny>>,
    }
    smr_keyspace::decode(object).is_ok_and(|Record { definition }| {
        ["schedule", "jobs", "backup", "standby", "autoUpdate"]
            .iter()
            .any(|field| definition.spec.contains_key(*field))
    })
}

/// Brings the jobs of an object up to date. Returns when to look again, or `None` if it has none.
async fn update(
    control: &Control,
    ServiceKey { group, name }: &ServiceKey,
) -> Result<Option<Timestamp>, Error> {
    let duties = control.data().data_plan().duties_of_object(group, name)?;
    control.data().perform(duties).await
}
