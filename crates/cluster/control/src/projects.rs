//! The names and object lists of Compose projects.
//!
//! An apply sees only what is still in the file, so a service removed from a Compose file would
//! keep running unnoticed. Each apply of a project therefore stores its list of objects for the
//! next one to compare against.

mod names;

use std::collections::BTreeSet;

use smr_model::{Kind, ObjectKey};
use smr_state::{Op, Txn};

use crate::{
    Control, Error,
    cluster::{MAX_ATTEMPTS, encode, unchanged},
    keyspace,
};

impl Control {
    /// Records a project's objects, which must all be in one group. Returns the orphans: previous
    /// objects that still exist, except volumes. They stay on the list until they are deleted.
    pub(crate) async fn record_project(
        &self,
        applied: &[&ObjectKey],
        dry_run: bool,
    ) -> Result<Vec<ObjectKey>, Error> {
        let Some(group) = applied.first().map(|key| &key.group) else { return Ok(Vec::new()) };
        let path = keyspace::project(group);
        for _ in 0..MAX_ATTEMPTS {
            let (known, seen) = self.record::<BTreeSet<ObjectKey>>(&path)?.unwrap_or_default();
            let mut orphans = BTreeSet::new();
            for key in known.iter().filter(|key| !applied.contains(key)) {
                if self.inner.store.get(&keyspace::object(key))?.is_some() {
                    orphans.insert(key.clone());
                }
            }
            let all: BTreeSet<ObjectKey> =
                applied.iter().map(|key| (*key).clone()).chain(orphans.iter().cloned()).collect();
            if !dry_run && all != known {
                let txn = Txn::new()
                    .when(unchanged(path.clone(), seen))
                    .then(Op::put(path.clone(), encode(&all)));
                if !self.inner.store.txn(txn).await?.succeeded {
                    self.strict_barrier().await?;
                    continue;
                }
            }
            // Do not suggest removing volumes, which would delete their data.
            orphans.retain(|key| key.kind != Kind::Volume);
            return Ok(orphans.into_iter().collect());
        }
        Err(Error::Contended { key: path })
    }
}
