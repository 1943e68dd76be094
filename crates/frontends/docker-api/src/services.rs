//! `docker service`: lists and inspects services. Changes are in [`changes`].

mod changes;
mod lookups;
mod port_claim;

use std::collections::BTreeMap;

use http::StatusCode;
use jiff::Timestamp;
use serde_json::Value;
use smr_control::{Control, DecryptedObject, RelayBody, RollbackCause};
use smr_keyspace::{ROLLOUTS, SERVICE_ADDRESSES, UNCHANGED_UPDATES};
use smr_model::{Kind, ReplicaState, Rollout};
use smr_swarm_spec::{
    identity,
    service::{self, ReplicaCounts, current_spec},
};

use self::lookups::Lookups;
use crate::{
    call::Call,
    reply::{Failure, Reply, json},
    route::{Route, route},
    swarm_objects::SwarmObject,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/services", Viewer, list),
    route!(GET "/services/{}", Viewer, inspect),
    route!(POST "/services/create", Operator, port_claim::create),
    route!(POST "/services/{}/update", Operator, port_claim::update),
    route!(DELETE "/services/{}", Operator, changes::remove),
];

/// Annotates the first change after an automatic rollback that was not stored, as `GENERATION:RESTORED`. The generation
/// before that change is the failed definition, so a later rollback must return to the restored
/// generation instead.
const REPLACES: &str = "io.smr.swarm.replaces";

/// The generations of a service that clients see.
struct Generations {
    rollout: Option<Rollout>,
    /// The generation that an automatic rollback has returned to, until that is stored.
    restored: Option<DecryptedObject>,
    /// The most recent generation with another definition, image, secret or config. `None` after an automatic rollback.
    previous: Option<DecryptedObject>,
    /// Whether the stored generation needed no rollout.
    is_scaled: bool,
    /// The revision and time of the last update, if that changed nothing. Swarm counts it like any
    /// other. Here it is no generation, or periodic updates would push the last real change out of
    /// the history.
    unchanged_update: Option<(u64, Timestamp)>,
}

impl Generations {
    /// Returns the version that clients see, and when it was written.
    fn version(&self, stored: &DecryptedObject) -> (u64, Timestamp) {
        self.unchanged_update.unwrap_or((stored.revision, stored.updated))
    }

    async fn load(control: &Control, stored: &DecryptedObject) -> Result<Self, Failure> {
        let key = stored.key();
        let rollout = control.row(&ROLLOUTS.key((&key.group, &key.name)))?;
        let rollout = rollout.filter(|it| it.uid == stored.uid);
        let running =
            service::running_generation(&stored.definition, stored.generation, rollout.as_ref());
        let unchanged_update = control
            .row_with_revision(&UNCHANGED_UPDATES.key((&key.group, &key.name)))?
            .and_then(|((of, time), revision)| (of == stored.revision).then_some((revision, time)));
        let mut found =
            Self { rollout, restored: None, previous: None, is_scaled: false, unchanged_update };
        if running != stored.generation {
            found.restored = control.objects().object_at(&key, running).await?;
            return Ok(found);
        }
        // The generation before an automatic rollback is the one that failed.
        let automatic = stored.lineage.rollback.filter(|it| it.cause == RollbackCause::Failure);
        for generation in (automatic.map_or(1, |it| it.generation)..stored.generation).rev() {
            let Some(earlier) = control.objects().object_at(&key, generation).await? else { break };
            found.is_scaled |= generation + 1 == stored.generation
                && earlier.inputs.changed_at == stored.inputs.changed_at
                && service::is_equivalent(&earlier.definition, &stored.definition);
            if earlier.definition != stored.definition || !stored.continues(&earlier) {
                let note = stored.definition.meta.annotations.get(REPLACES);
                let restored = note
                    .and_then(|it| it.strip_prefix(&format!("{}:", generation + 1))?.parse().ok());
                found.previous = match restored {
                    Some(restored) => control.objects().object_at(&key, restored).await?,
                    None => Some(earlier),
                };
                break;
            }
        }
        Ok(found)
    }
}

async fn list(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(&["id", "label", "mode", "name", "runtime"])?;
    call.api.catch_up().await;
    let mut services = call.api.swarm_objects(Kind::Containers).await?;
    services.retain(|it| {
        filters.matches("id", |prefix| it.id.starts_with(prefix))
            && filters.matches("name", |prefix| it.name.starts_with(prefix))
            && filters.matches("runtime", |runtime| runtime == "container")
            && (filters.values("label").is_empty()
                || filters.matches_labels(&identity::labels(&it.object.definition)))
    });
    let counts =
        call.query.flag("status").then(|| replica_counts(call.control(), &services)).transpose()?;
    let (names, mut rows) = (Lookups::networks(&call).await?, Vec::new());
    for (index, found) in services.iter().enumerate() {
        let mut row = describe(&call, found, &names).await?;
        if let Some(counts) = &counts {
            row["ServiceStatus"] = service::service_status(&row["Spec"], counts[index]);
        }
        if filters.matches("mode", |mode| mode == service::mode(&row["Spec"])) {
            rows.push(row);
        }
    }
    Ok(json(StatusCode::OK, &Value::from(rows)))
}

/// Counts the replicas of each service.
fn replica_counts(
    control: &Control,
    services: &[SwarmObject],
) -> Result<Vec<ReplicaCounts>, Failure> {
    let positions: BTreeMap<_, _> =
        services.iter().enumerate().map(|(at, it)| (it.object.key(), at)).collect();
    let mut counts = vec![ReplicaCounts::default(); services.len()];
    for view in control.replicas().replica_views(None, None)?.1 {
        let status = &view.status;
        let Some(&at) = positions.get(&status.key.object()) else { continue };
        let object = &services[at].object;
        if view.assignment.as_ref().is_none_or(|it| it.uid != object.uid) {
            continue;
        }
        let is_completed =
            status.state == ReplicaState::Completed && status.generation == object.generation;
        // A previous container may be serving while its successor starts.
        let is_running = status.ready || !status.serving.is_empty();
        counts[at].assigned += u64::from(!status.node_down);
        counts[at].running += u64::from(is_running && !status.node_down);
        counts[at].completed += u64::from(is_completed);
    }
    Ok(counts)
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let found = call.api.find_swarm_object(Kind::Containers, "service", &call.name).await?;
    let mut shown = describe(&call, &found, &Lookups::networks(&call).await?).await?;
    if call.query.flag("insertDefaults") {
        service::insert_defaults(&mut shown["Spec"]);
    }
    Ok(json(StatusCode::OK, &shown))
}

async fn describe(call: &Call, found: &SwarmObject, names: &Lookups) -> Result<Value, Failure> {
    let stored = &*found.object;
    let generations = Generations::load(call.control(), stored).await?;
    let running = &generations.restored.as_ref().unwrap_or(stored).definition;
    let spec = current_spec(running);
    let key = SERVICE_ADDRESSES.key((&running.meta.group, &running.meta.name));
    let addresses = call.control().row(&key)?.unwrap_or_default().addresses;
    let mut shown = Value::Null;
    shown["ID"] = found.id.as_str().into();
    let (version, updated) = generations.version(stored);
    shown["Version"]["Index"] = version.into();
    shown["CreatedAt"] = stored.created.to_string().into();
    shown["UpdatedAt"] = updated.to_string().into();
    let (endpoint, is_job) =
        (service::endpoint(running, &spec, &addresses, names), service::is_job(&spec));
    shown["Spec"] = spec;
    if generations.unchanged_update.is_some() {
        shown["PreviousSpec"] = shown["Spec"].clone();
    } else if let Some(previous) = &generations.previous {
        shown["PreviousSpec"] = current_spec(&previous.definition);
    }
    shown["Endpoint"] = endpoint;
    if is_job {
        shown["JobStatus"]["JobIteration"]["Index"] = service::job_iteration(running).into();
        shown["JobStatus"]["LastExecution"] = stored.updated.to_string().into();
        return Ok(shown);
    }
    let status = service::update_status(
        &stored.definition,
        stored.generation,
        stored.updated,
        generations.is_scaled,
        stored.rollback().is_some_and(|it| it.cause != RollbackCause::Failure),
        generations.rollout.as_ref(),
        Timestamp::now(),
    );
    if !status.is_null() {
        shown["UpdateStatus"] = status;
    }
    Ok(shown)
}
