//! The identity of a job's run, in the keyspace and on its container.

use smr_engine::{Ownership, Role};
use smr_keyspace::{JOB_RUNS, RowKey};
use smr_model::{JobRun, ReplicaKey};
use smr_store::KeyValue;

/// Identifies a run.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunKey {
    pub(crate) replica: ReplicaKey,
    pub(crate) number: u64,
    pub(crate) job: String,
}

impl RunKey {
    pub(crate) fn of_row(kv: &KeyValue) -> Option<Self> {
        JOB_RUNS.key_of(kv).map(|(replica, (number, job))| Self { replica, number, job })
    }

    pub(crate) fn of_container(owner: &Ownership) -> Option<Self> {
        let (number, job) = owner.spec_hash.strip_prefix("job/")?.split_once('/')?;
        let key = Self {
            replica: owner.replica.clone(),
            number: number.parse().ok()?,
            job: job.to_owned(),
        };
        (owner.role == Role::OneOff).then_some(key)
    }

    /// Returns what takes the place of the digest in the labels of its container.
    pub(crate) fn token(&self) -> String {
        format!("job/{}/{}", self.number, self.job)
    }

    pub(crate) fn row(&self) -> RowKey<JobRun> {
        JOB_RUNS.key((&self.replica, (self.number, &self.job)))
    }

    /// Returns the name of its container and of its log. A user's names have no dots.
    pub(crate) fn container_name(&self) -> String {
        let job =
            if self.job == smr_model::OWN_JOB { String::new() } else { format!(".{}", self.job) };
        format!("{}{job}.job-{}", self.replica.generated_name(), self.number)
    }
}
