//! The workers that can still act as managers: those that are not restricted yet, and those that have
//! had the key of a CA which is still trusted.

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_control::Error;
use smr_keyspace::{NODE_SETTINGS, NODES};
use smr_model::{Feature, Member, TrustedFor};
use smr_wire::WorkerTrust;

use crate::ClusterAdmin;

/// What keeps a worker from being restricted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// This member runs an older version.
    OlderMember(String),
    /// It has yet to hand its vote over.
    Vote,
    /// It has begun to leave the cluster.
    Leaving,
    /// Its configuration has these keys, which only a manager follows.
    ManagerKeys(Vec<String>),
}

/// A way in which root on a worker is still root on the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exposure {
    /// A worker has a manager's state. Without an obstacle, it waits at most for copies of its images.
    Trusted {
        /// The worker's name.
        node: String,
        /// What it waits for.
        obstacle: Option<Obstacle>,
    },
    /// Restricted workers have had the key of a CA that is still trusted.
    Authority {
        /// Their names.
        nodes: Vec<String>,
        /// The names of the valid administrator certificates that they have issued.
        certificates: BTreeSet<String>,
    },
}

impl ClusterAdmin<'_> {
    /// Returns the exposures, from the local copy.
    pub fn exposures(self, now: Timestamp) -> Result<Vec<Exposure>, Error> {
        let members = self.control.nodes().members()?;
        let mut exposures = Vec::new();
        for worker in members.iter().filter(|it| it.is_trusted_worker()) {
            let obstacle = self.obstacle(worker)?;
            exposures.push(Exposure::Trusted { node: worker.name.clone(), obstacle });
        }

        let trusted = self.trusted_authorities()?.map(|it| it.hashes()).unwrap_or_default();
        let former = self.data_key_record()?.former_managers;
        let has_had_key = |worker: &&Member| {
            let mut holders = trusted.iter().filter_map(|hash| former.get(hash));
            worker.restricted && holders.any(|names| names.contains(&worker.name))
        };
        let holders: Vec<&Member> = members.iter().filter(has_had_key).collect();
        if holders.is_empty() {
            return Ok(exposures);
        }

        let revoked = self.revoked_serials()?;
        let mut records = self.certificate_records()?;
        records.retain(|record| {
            holders.iter().any(|holder| record.local == Some(holder.id))
                && record.not_after >= now
                && trusted.contains(&record.authority)
                && !revoked.contains(&record.serial)
        });
        exposures.push(Exposure::Authority {
            nodes: holders.iter().map(|it| it.name.clone()).collect(),
            certificates: records.into_iter().map(|record| record.name).collect(),
        });
        Ok(exposures)
    }

    /// Returns what keeps a trusted worker from being restricted now.
    pub(super) fn obstacle(self, worker: &Member) -> Result<Option<Obstacle>, Error> {
        if self.control.nodes().settings()?.workers == WorkerTrust::Trusted
            && let Some(node) = self.control.nodes().older_node(Feature::SafeDefaults)?
        {
            return Ok(Some(Obstacle::OlderMember(node)));
        }
        if self.control.store().status().voters.contains(&worker.id) {
            return Ok(Some(Obstacle::Vote));
        }

        let settings = self.control.row(&NODE_SETTINGS.key(worker.id))?.unwrap_or_default();
        Ok(match settings.trusted_for {
            Some(TrustedFor::Leaving) => Some(Obstacle::Leaving),
            Some(TrustedFor::Upgrade) => {
                let keys = self.control.row(&NODES.key(worker.id))?.map(|it| it.manager_keys);
                keys.filter(|keys| !keys.is_empty()).map(Obstacle::ManagerKeys)
            }
            // A node that an administrator demotes has no say in it.
            None => None,
        })
    }
}
