//! Answers a wait with the verdicts that the leader has stored, and with whether the replicas work now.

pub(crate) mod removals;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use smr_keyspace::{RELEASES, VERDICTS};
use smr_model::{
    Kind, ObjectKey, ProjectRelease, ReleaseState, ReleaseStatus, ReplicaKey, Serving, Spec,
};
use smr_planning::DecryptedObject;
use smr_wire::{ReleaseOutcome, ServiceVerdict, VerdictList, VerdictRequest};

use crate::{Error, Reflector, ReleasesHandle, now};

/// How long a request waits for a new verdict. Other changes are noticed by asking again.
const MAX_DELAY: Duration = Duration::from_millis(250);

/// The maximum number of services, replicas and releases in a request.
const MAX_TARGETS: usize = 20_000;

impl ReleasesHandle<'_> {
    /// Returns how far the generations, replicas and releases of a wait have got, and whether they work now.
    pub async fn verdicts(self, request: &VerdictRequest) -> Result<VerdictList, Error> {
        let mut list = self.stored_verdicts(request).await?;
        let mut items = std::mem::take(&mut list.items);
        for verdict in &mut items {
            let ObjectKey { group, name, .. } = &verdict.key;
            let views = if verdict.status.state.is_up() {
                self.control.replicas().replica_views(Some(group), Some(name))?.1
            } else {
                Vec::new()
            };

            self.add_surplus(&verdict.key, &views, &mut list)?;
            let wanted = views.iter().filter(|view| view.assignment.is_some());
            verdict.add_present_state(wanted.map(|view| &view.status), now());
            if let Some(member) = views.iter().find(|view| view.status.role.is_some()) {
                self.add_election(&member.status, verdict)?;
            }
        }
        list.items = items;

        let mut replicas = BTreeMap::<_, Vec<_>>::new();
        for replica in request.replicas.iter().collect::<BTreeSet<_>>() {
            replicas.entry(replica.object()).or_default().push(replica);
        }
        for (key, replicas) in replicas {
            list.items.extend(self.replica_verdicts(&key, &replicas)?);
        }
        Ok(list)
    }

    /// The set of a member may span several services.
    fn add_election(
        self,
        member: &smr_model::ReplicaStatus,
        verdict: &mut ServiceVerdict,
    ) -> Result<(), Error> {
        let (_, views) = self.control.replicas().replica_views(Some(&member.key.group), None)?;
        let statuses = views.iter().map(|view| &view.status);
        let set: Vec<_> = statuses.filter(|it| it.member_set == member.member_set).collect();
        let updated = self.control.stored_object(&verdict.key)?.map(|it| it.updated);
        verdict.add_election(&set, updated.unwrap_or_default(), now());
        Ok(())
    }

    /// Returns only whether the services and releases have become ready, by the leader's verdicts. This is for
    /// a caller that undoes a release, which a health check that never passes must not cause.
    pub async fn stored_verdicts(self, request: &VerdictRequest) -> Result<VerdictList, Error> {
        let count = request.services.len()
            + request.replicas.len()
            + request.releases.len()
            + request.removals.len();
        if count > MAX_TARGETS {
            let allowed =
                format!("at most {MAX_TARGETS} services, replicas, releases and removals");
            return Err(Error::Parameter { name: "services", value: count.to_string(), allowed });
        }

        if let Some(after) = request.after {
            let mut changes = Reflector::since(
                self.control.store(),
                VERDICTS.range(),
                after.min(self.control.revision()),
            );
            let _ = tokio::time::timeout(MAX_DELAY, changes.next()).await;
        }
        self.control.barrier().await?;

        let mut list = VerdictList {
            revision: self.control.revision(),
            is_judged: true,
            ..VerdictList::default()
        };
        self.add_leftovers(&request.removals, &mut list).await?;

        // Until the leader has seen a release, its verdicts are about the previous attempt.
        let mut unseen = BTreeSet::new();
        // Each release, service and replica is read once, however often the request names it.
        let awaited: BTreeSet<_> =
            request.releases.iter().map(|it| (&it.group, it.number)).collect();
        for group in awaited.iter().map(|(group, _)| *group).collect::<BTreeSet<_>>() {
            let Some(release) = self.control.row(&RELEASES.key(group))? else { continue };
            if !release.is_started {
                unseen.insert(group);
            }
            if awaited.contains(&(group, release.number)) {
                list.orphans.extend(release.orphans.into_iter().map(|orphan| orphan.key));
            }
        }

        let services: BTreeMap<_, _> = request.services.iter().map(|it| (&it.key, it)).collect();
        for awaited in services.into_values() {
            let mut verdict = self.service_verdict(&awaited.key, awaited.generation)?;
            match verdict.status.state {
                ReleaseState::Removed if awaited.is_required => {
                    verdict.status = ReleaseStatus::new(
                        ReleaseState::Superseded,
                        "it was removed during this apply",
                    );
                }
                ReleaseState::Removed => {}
                _ if unseen.contains(&awaited.key.group) => {
                    verdict.status = ReleaseStatus::default()
                }
                _ => {}
            }
            list.items.push(verdict);
        }
        Ok(list)
    }

    /// Returns the services whose current generation has failed or is paused, from the local copy.
    pub fn stopped_releases(self) -> Result<BTreeMap<ObjectKey, ReleaseStatus>, Error> {
        let has_stopped = |status: &ReleaseStatus| {
            matches!(status.state, ReleaseState::Failed | ReleaseState::Paused)
        };
        let rows = self.control.scan(VERDICTS.query())?.kvs;
        let mut stopped = BTreeMap::new();

        for (service, verdict, _) in VERDICTS.readable(&rows).filter(|it| has_stopped(&it.1.status))
        {
            // The verdict on a replaced generation stays until the next one has any.
            let key = service.object();
            let object = self.control.stored_object(&key).ok().flatten();

            if object.is_some_and(|it| it.uid == verdict.uid && it.generation == verdict.generation)
            {
                stopped.insert(key, verdict.status);
            }
        }
        Ok(stopped)
    }

    /// Judges the release that began with `generation`, or with 0 the current one.
    pub(crate) fn service_verdict(
        self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<ServiceVerdict, Error> {
        let stored =
            self.control.stored_object(key)?.filter(|object| object.generation >= generation);
        let Some(object) = stored else { return Ok(removed(key)) };
        let rollout = self.control.planner().stored_rollout(key)?.map(|(rollout, _)| rollout);

        let is_replaced = (1..object.generation).contains(&generation);
        let is_own = |rollout: &&smr_model::Rollout| is_replaced && rollout.to >= generation;
        let status = match rollout.as_ref().filter(is_own) {
            Some(rollout) if rollout.stopped_as() == Some(ReleaseState::RolledBack) => {
                ReleaseStatus::new(ReleaseState::RolledBack, &rollout.message)
            }
            _ if is_replaced && self.was_overtaken(key, generation)? => {
                let message = format!(
                    "generation {} has replaced generation {generation} before that was ready",
                    object.generation
                );
                ReleaseStatus::new(ReleaseState::Superseded, message)
            }
            _ => self.current_verdict(&object)?,
        };

        let rollout = rollout.map(|rollout| rollout.state);
        Ok(ServiceVerdict { rollout, ..verdict_of(&object, status) })
    }

    /// Returns the verdict on a rollback: that on its first service which is not ready. Of an earlier
    /// rollback, the history only tells whether it was replaced before that.
    pub(crate) fn rollback_verdict(
        self,
        group: &str,
        rollback: &ProjectRelease,
        is_newest: bool,
    ) -> Result<ReleaseStatus, Error> {
        for (name, generation) in
            rollback.services.iter().filter(|it| rollback.changed.contains(it.0))
        {
            let key = ObjectKey::new(Kind::Containers, group, name);
            let status = match self.control.stored_object(&key)? {
                Some(_) if is_newest => self.service_verdict(&key, *generation)?.status,
                Some(_) if self.was_overtaken(&key, *generation)? => {
                    ReleaseState::Superseded.into()
                }
                _ => continue,
            };
            if status.state != ReleaseState::Ready {
                return Ok(status);
            }
        }
        Ok(ReleaseState::Ready.into())
    }

    /// Returns the leader's verdict on the current generation of a service.
    pub(crate) fn current_verdict(self, object: &DecryptedObject) -> Result<ReleaseStatus, Error> {
        Ok(self.control.planner().generation_status(object)?.unwrap_or_default().status)
    }

    /// Returns whether another release replaced that of `generation` before it was ready. A scale
    /// or a restart continues a release.
    fn was_overtaken(self, key: &ObjectKey, generation: u64) -> Result<bool, Error> {
        let history = self.control.objects().history_entries(key)?;
        let mut earlier = history.split_inclusive(|entry| !entry.continues).skip(1);
        let own = earlier.find(|release| release.iter().any(|it| it.generation == generation));

        Ok(own.is_some_and(|release| {
            let mut since = release.iter().filter(|entry| entry.generation >= generation);
            since.all(|entry| entry.outcome.is_some_and(|it| it != ReleaseOutcome::Completed))
        }))
    }

    /// Judges replicas of one service at whichever generation they have, as after a restart or a restore.
    fn replica_verdicts(
        self,
        key: &ObjectKey,
        replicas: &[&ReplicaKey],
    ) -> Result<Vec<ServiceVerdict>, Error> {
        let Some(object) = self.control.stored_object(key)? else {
            return Ok(vec![removed(key); replicas.len()]);
        };

        let (_, views) =
            self.control.replicas().replica_views(Some(&key.group), Some(&key.name))?;
        let statuses: BTreeMap<_, _> =
            views.iter().map(|view| (&view.status.key, &view.status)).collect();

        let now = now();
        let verdict = |replica: &&ReplicaKey| {
            let status = statuses.get(replica).copied();
            let serving = status.map_or(Serving::Starting, |status| status.serving_state(now));

            let mut verdict = verdict_of(&object, stage_of(serving));
            verdict.restarts = status.map_or(0, |status| status.restarts);
            verdict.add_present_state(status, now);
            verdict
        };
        Ok(replicas.iter().map(verdict).collect())
    }
}

/// The leader stores no verdict on a single replica, and its client monitors it for as long as it runs.
fn stage_of(serving: Serving) -> ReleaseStatus {
    match serving {
        Serving::Starting | Serving::Retrying { .. } | Serving::Unknown => {
            ReleaseState::Progressing.into()
        }
        Serving::Yes | Serving::Impaired { .. } => ReleaseState::Monitoring.into(),
        Serving::Finished | Serving::Stopped => ReleaseState::Ready.into(),
        Serving::Failed { reason } => ReleaseStatus::new(ReleaseState::Failed, reason.message),
    }
}

fn removed(key: &ObjectKey) -> ServiceVerdict {
    let verdict = ServiceVerdict::new(key.clone(), ReleaseState::Removed.into());
    ServiceVerdict { broken: Some(Vec::new()), ..verdict }
}

fn verdict_of(object: &DecryptedObject, status: ReleaseStatus) -> ServiceVerdict {
    let monitor = match &object.definition.spec {
        Spec::Containers(spec, _) if spec.readiness.is_empty() => {
            Some(spec.update.clone().unwrap_or_default().monitor_time())
        }
        _ => None,
    };
    let monitor_millis = monitor.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));

    ServiceVerdict { monitor_millis, ..ServiceVerdict::new(object.key(), status) }
}
