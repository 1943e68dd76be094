//! Refuses new [hazards](smr_model::Hazard).

use std::collections::BTreeSet;

use smr_keyspace::OBJECTS;
use smr_model::{Hazard, Kind, ObjectKey, login_hazards, new_hazard};

use crate::{DecryptedObject, Error, Planner, Replacement};

impl Planner<'_> {
    /// Refuses a change that adds a hazard. One that is already stored may stay, so that its object can
    /// still be scaled or get a new image.
    pub(crate) fn refuse_new_hazards(&self, changes: &[Replacement<'_>]) -> Result<(), Error> {
        for Replacement { wanted, stored } in changes {
            if let Some(hazard) = new_hazard(wanted, *stored) {
                return Err(refusal(&wanted.key(), hazard));
            }
        }
        self.refuse_new_logins_without_password(changes)
    }

    /// That hazard takes a route and an `httpauth` object, and the request may change either.
    fn refuse_new_logins_without_password(&self, changes: &[Replacement<'_>]) -> Result<(), Error> {
        let before = self.logins_without_password()?;
        let mut after = before.clone();
        for Replacement { wanted, .. } in changes {
            after.remove(&wanted.key());
            after.extend(wanted.lacks_password().then(|| wanted.key()));
        }

        let mut others = Vec::new();
        if !after.is_subset(&before) {
            others = self.readable_objects(Kind::Containers)?;
            others.retain(|object| {
                let key = object.key();
                changes.iter().all(|change| change.wanted.key() != key)
            });
        }
        let unchanged = others
            .iter()
            .map(|it| Replacement { wanted: &it.definition, stored: Some(&it.definition) });

        for Replacement { wanted, stored } in changes.iter().copied().chain(unchanged) {
            let known = stored.map(|it| login_hazards(it, &before)).unwrap_or_default();
            if let Some(hazard) =
                login_hazards(wanted, &after).into_iter().find(|it| it.is_new(&known))
            {
                return Err(refusal(&wanted.key(), hazard));
            }
        }
        Ok(())
    }

    /// Returns the `httpauth` objects whose user has an empty password.
    pub fn logins_without_password(&self) -> Result<BTreeSet<ObjectKey>, Error> {
        let logins = self.readable_objects(Kind::Httpauth)?.into_iter();
        Ok(logins.filter(|it| it.definition.lacks_password()).map(|it| it.key()).collect())
    }

    /// Leaves out the unreadable ones, which their readers report.
    fn readable_objects(&self, kind: Kind) -> Result<Vec<DecryptedObject>, Error> {
        let rows = self.scan(OBJECTS.of_kind(kind).query())?.kvs;
        Ok(rows.iter().filter_map(|kv| self.decode(kv).ok()).filter(|it| !it.is_outline).collect())
    }
}

fn refusal(key: &ObjectKey, hazard: Hazard) -> Error {
    Error::invalid(key, hazard.path, hazard.message, hazard.hint)
}
