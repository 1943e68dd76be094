//! The overlay's configuration, subnet leases and link reports.

use smr_keyspace::{LINK_REPORTS, NETWORK_CONFIG, SUBNETS, flannel_range};
use smr_mesh::{Lease, Leases, LinkReport, NetworkConfig, Reports, SubnetKey};
use smr_state::{RangeQuery, Revision};

use crate::{Error, Planner};

/// A snapshot of the overlay's state at one revision.
#[derive(Debug, Clone, Default)]
pub struct NetworkState {
    /// Revision this was read at.
    pub revision: Revision,
    /// The network configuration; `None` until a node has created it.
    pub config: Option<NetworkConfig>,
    /// All leases.
    pub leases: Leases,
    /// Link reports of all nodes.
    pub reports: Reports,
    /// One error message per unreadable record.
    pub problems: Vec<String>,
}

impl Planner<'_> {
    /// Reads the overlay's state from the local copy.
    pub fn network_state(&self) -> Result<NetworkState, Error> {
        let found = self.scan(RangeQuery::new(flannel_range()))?;
        let mut state = NetworkState { revision: found.revision, ..NetworkState::default() };
        for kv in &found.kvs {
            if kv.key == NETWORK_CONFIG.as_str() {
                match NetworkConfig::parse(&kv.value) {
                    Ok(config) => state.config = Some(config),
                    Err(error) => state.problems.push(error.to_string()),
                }
            } else if SUBNETS.contains(&kv.key) {
                match (SubnetKey::parse(&kv.key), Lease::parse(&kv.key, &kv.value)) {
                    (Ok(subnet), Ok(lease)) => drop(state.leases.insert(subnet, lease)),
                    (Err(error), _) | (_, Err(error)) => state.problems.push(error.to_string()),
                }
            }
        }
        let reports = LINK_REPORTS.query().at(found.revision);
        for kv in self.scan(reports)?.kvs {
            let Some(id) = LINK_REPORTS.key_of(&kv) else { continue };
            match LinkReport::parse(&kv.key, &kv.value) {
                Ok(report) => drop(state.reports.insert(id, report)),
                Err(error) => state.problems.push(error.to_string()),
            }
        }
        Ok(state)
    }
}
