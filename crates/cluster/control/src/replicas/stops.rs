//! Stopping and starting replicas without changing their definition.

use smr_keyspace::{OBJECTS, ROLLOUTS, RowKey, STOPS};
use smr_model::{Kind, ObjectKey, StoppedReplicas};
use smr_planning::Actor;
use smr_state::Op;
use smr_wire::StopResponse;

use crate::{Error, ReplicasHandle};

const MAX_MESSAGE_LEN: usize = 1024;

impl ReplicasHandle<'_> {
    /// Returns what the routes of a stopped object show.
    pub fn maintenance_message(self, group: &str, name: &str) -> Result<Option<String>, Error> {
        Ok(self.control.row(&STOPS.key((group, name)))?.and_then(StoppedReplicas::into_message))
    }

    /// Stops a replica or an object. With a `message`, the object's routes show that until it is started.
    pub async fn stop(
        self,
        group: &str,
        name: &str,
        message: Option<&str>,
        actor: &Actor,
    ) -> Result<StopResponse, Error> {
        self.change_stops(group, name, true, message, actor).await
    }

    fn maintenance(
        key: &ObjectKey,
        is_whole: bool,
        message: &str,
    ) -> Result<StoppedReplicas, Error> {
        let (problem, hint) = if message.trim().is_empty() || message.len() > MAX_MESSAGE_LEN {
            ("must have 1 to 1024 bytes", "write a sentence for visitors")
        } else if !is_whole {
            ("applies to all replicas", "stop the whole object")
        } else {
            return Ok(StoppedReplicas::Maintenance(message.to_owned()));
        };
        Err(Error::invalid(key, "message".to_owned(), problem.to_owned(), hint))
    }

    /// The stop has removed the containers that served in place of a failed release, so a start would end in an outage.
    fn check_release_works(self, key: &ObjectKey, generation: u64) -> Result<(), Error> {
        let rollout = self.control.row(&ROLLOUTS.key((&key.group, &key.name)))?;
        if !rollout.is_some_and(|it| it.to == generation && it.has_failed()) {
            return Ok(());
        }
        let hint = format!(
            "first run `smrctl rollback {0}`, apply a fix, or try it again with `smrctl rollout resume {0}`",
            key.short()
        );
        Err(Error::invalid(
            key,
            format!("generation {generation}"),
            "has failed, so the maintenance page stays".to_owned(),
            &hint,
        ))
    }

    /// Stops or starts the replica with this generated name, or all replicas of the `containers` object of that name.
    pub async fn set_stopped(
        self,
        group: &str,
        name: &str,
        is_stopped: bool,
        actor: &Actor,
    ) -> Result<StopResponse, Error> {
        self.change_stops(group, name, is_stopped, None, actor).await
    }

    async fn change_stops(
        self,
        group: &str,
        name: &str,
        is_stopped: bool,
        message: Option<&str>,
        actor: &Actor,
    ) -> Result<StopResponse, Error> {
        self.control
            .update(&format!("{}/{group}/{name}", Kind::Containers), async |tx| {
                let replica = self.find_replica(group, name).await.map(|status| status.key);
                let requested = ObjectKey::new(Kind::Containers, group, name);
                let key =
                    replica.as_ref().map_or_else(|_| requested.clone(), |replica| replica.object());
                // A record that outlived its object would stop the next object of that name.
                let Some(object) = tx.get_raw(&OBJECTS.key(&key))? else {
                    return Err(replica.err().unwrap_or(Error::NoObject { key }));
                };
                let (index, replicas) = match replica {
                    Ok(replica) => (Some(replica.index), vec![replica]),
                    Err(_) => (
                        None,
                        self.replicas_of(&key, &self.control.decode(&object)?.definition.spec)?,
                    ),
                };

                let path = STOPS.key((&key.group, &key.name));
                let before = tx.get(&path)?.unwrap_or_default();
                let mut after = before.clone();
                after.set(index, is_stopped);
                if let Some(message) = message {
                    let is_whole = index.is_none()
                        || self
                            .replicas_of(&key, &self.control.decode(&object)?.definition.spec)?
                            .len()
                            == 1;
                    after = Self::maintenance(&key, is_whole, message)?;
                }

                if !is_stopped && matches!(before, StoppedReplicas::Maintenance(_)) {
                    self.check_release_works(&key, self.control.decode(&object)?.generation)?;
                }
                if !is_stopped && self.control.decode(&object).is_ok_and(|object| object.is_kept())
                {
                    self.start_kept(tx, &replicas, &before)?;
                }

                if after == before && !tx.has_writes() {
                    return Ok(StopResponse {
                        revision: self.control.revision(),
                        replicas,
                        changed: false,
                    });
                }

                tx.push(write_stops(&path, &after));
                let verb = if is_stopped { "stop" } else { "start" };
                let (kind, message) = (format!("{verb}_requested"), format!("{verb} requested"));
                tx.event(self.control.event(&kind, requested, &message, actor));
                Ok(StopResponse { revision: tx.commit().await?, replicas, changed: true })
            })
            .await
    }
}

/// Returns the operation that stores the record, or deletes it if nothing is stopped.
pub(crate) fn write_stops(path: &RowKey<StoppedReplicas>, stops: &StoppedReplicas) -> Op {
    if *stops == StoppedReplicas::default() { path.delete() } else { path.put(stops) }
}
