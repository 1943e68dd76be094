//! Stands in for verdicts, which no leader stores while a member is `5864003` or older. This code is frozen.

use smr_keyspace::{ROLLOUTS, service_object};
use smr_model::{ObjectKey, ReleaseStatus, Rollout, RolloutState};
use smr_wire::ReleaseOutcome;

use crate::{Control, DecryptedObject, Error};

impl Control {
    /// Returns what the rollouts say about the services that they have stopped.
    pub(crate) fn unjudged_stops(&self) -> Result<Vec<(ObjectKey, ReleaseStatus)>, Error> {
        let rows = self.scan(ROLLOUTS.query())?.kvs;
        let stops = ROLLOUTS.readable(&rows).filter_map(|(service, rollout, _)| {
            Some((
                service_object(service),
                ReleaseStatus::new(rollout.stopped_as()?, rollout.message),
            ))
        });
        Ok(stops.collect())
    }

    /// Infers the outcome of a service that has no verdict from its rollout and its replicas.
    pub(crate) fn unjudged_outcome(
        &self,
        object: &DecryptedObject,
    ) -> Result<ReleaseOutcome, Error> {
        let key = object.key();
        // An unreadable rollout must not prevent the change that repairs it.
        let rollout = self.stored_rollout(&key).ok().flatten().map(|(it, _)| it);
        let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
        let is_up = replicas.iter().map(|it| {
            it.is_reported && it.status.generation == object.generation && it.status.state.is_done()
        });
        let rollout = rollout.filter(|it| it.uid == object.uid);
        Ok(outcome(object.generation, rollout.as_ref(), &is_up.collect::<Vec<_>>()))
    }
}

/// Returns the outcome that `generation` has if it is replaced now. `is_up` says for each replica
/// whether it is ready, finished or stopped at that generation.
fn outcome(generation: u64, rollout: Option<&Rollout>, is_up: &[bool]) -> ReleaseOutcome {
    use {ReleaseOutcome as O, RolloutState as S};
    let any_is_up = is_up.is_empty() || is_up.contains(&true);
    match rollout {
        Some(it) if it.restored == Some(generation) && it.state != S::Paused => O::Completed,
        Some(it) if it.to == generation => match it.state {
            S::RollingBack | S::RolledBack => O::Failed,
            S::Paused if !it.failed.is_empty() => O::Failed,
            // With `onFailure: continue`, a rollout completes even if no replica works.
            S::Completed if !it.failed.is_empty() && !any_is_up => O::Failed,
            S::Completed => O::Completed,
            // Only the monitor time was left.
            _ if !is_up.contains(&false) => O::Completed,
            _ => O::Superseded,
        },
        // A first generation has no rollout. If it is down, it may still have worked for months.
        _ if any_is_up => O::Completed,
        _ => O::Superseded,
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn the_outcome_follows_the_rollout_and_otherwise_the_replicas() {
        use {ReleaseOutcome as O, RolloutState as S};
        let record = |state: S, failed: &[u32]| {
            let at = Timestamp::UNIX_EPOCH;
            let record = serde_json::json!({
                "uid": "u", "from": 1, "to": 2, "state": state, "failed": failed, "started": at, "since": at,
            });
            serde_json::from_value::<Rollout>(record).unwrap()
        };
        for (state, failed, is_up, expected) in [
            (S::Completed, &[][..], &[false][..], O::Completed),
            (S::Completed, &[1], &[false, true], O::Completed),
            (S::Completed, &[1], &[false], O::Failed),
            (S::Paused, &[1], &[false, true], O::Failed),
            (S::Paused, &[], &[false, true], O::Superseded),
            (S::Updating, &[], &[true, true], O::Completed),
            (S::RollingBack, &[1], &[true], O::Failed),
        ] {
            assert_eq!(outcome(2, Some(&record(state, failed)), is_up), expected, "{state:?}");
        }
        let restored = Rollout { restored: Some(3), ..record(S::RollingBack, &[1]) };
        assert_eq!(outcome(3, Some(&restored), &[false]), O::Completed);
        assert_eq!(outcome(1, None, &[false, true]), O::Completed);
        assert_eq!(outcome(1, None, &[false]), O::Superseded);
    }
}
