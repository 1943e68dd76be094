//! Stopping and starting replicas without changing their definition.

use smr_model::{Feature, Kind, ObjectKey, StoppedReplicas};
use smr_state::{Op, Txn};
use smr_wire::StopResponse;

use crate::{
    Actor, Control, Error,
    cluster::{MAX_ATTEMPTS, encode, unchanged},
    keyspace,
    runs::is_kept,
};

impl Control {
    /// Stops or starts the replica with this generated name, or all replicas of the `containers` object of that name.
    pub async fn set_stopped(
        &self,
        group: &str,
        name: &str,
        is_stopped: bool,
        actor: &Actor,
    ) -> Result<StopResponse, Error> {
        for _ in 0..MAX_ATTEMPTS {
            self.strict_barrier().await?;
            let replica = self.find_replica(group, name).await.map(|status| status.key);
            let requested = ObjectKey::new(Kind::Containers, group, name);
            let key =
                replica.as_ref().map_or_else(|_| requested.clone(), |replica| replica.object());
            let object_path = keyspace::object(&key);
            let Some(object) = self.inner.store.get(&object_path)? else {
                return Err(replica.err().unwrap_or(Error::NoObject { key }));
            };
            let (index, replicas) = match replica {
                Ok(replica) => (Some(replica.index), vec![replica]),
                Err(_) => (None, self.replicas_of(&key, &self.decode(&object)?.definition.spec)?),
            };
            let path = keyspace::stop(&key.group, &key.name);
            let (before, seen) = self.record::<StoppedReplicas>(&path)?.unwrap_or_default();
            let mut after = before.clone();
            after.set(index, is_stopped);
            let mut txn = Txn::new();
            if !is_stopped && self.decode(&object).is_ok_and(|object| is_kept(&object)) {
                txn = self.start_kept(txn, &replicas, &before)?;
            }
            if after == before && txn.then.is_empty() {
                return Ok(StopResponse { revision: self.revision(), replicas, changed: false });
            }
            if is_stopped && let Some(node) = self.older_node(Feature::StoppedReplicas)? {
                return Err(Error::OlderNodeCannotStop { key: Box::new(key), node });
            }
            let write = write_stops(path.clone(), &after);
            let verb = if is_stopped { "stop" } else { "start" };
            let event = self.event(
                &format!("{verb}_requested"),
                requested,
                &format!("{verb} requested"),
                actor,
            );
            let txn = txn
                .when(unchanged(path, seen))
                // A record that outlived its object would stop the next object of that name.
                .when(unchanged(object_path, object.mod_revision))
                .then(write)
                .then(self.event_op(&[event]).await?);
            let outcome = self.inner.store.txn(txn).await?;
            if outcome.succeeded {
                return Ok(StopResponse { revision: outcome.revision, replicas, changed: true });
            }
        }
        Err(Error::Contended { key: format!("{}/{group}/{name}", Kind::Containers) })
    }
}

/// Returns the operation that stores the record, or deletes it if nothing is stopped.
pub(crate) fn write_stops(path: String, stops: &StoppedReplicas) -> Op {
    if *stops == StoppedReplicas::default() {
        Op::delete(path)
    } else {
        Op::put(path, encode(stops))
    }
}
