//! Checking and changing the address range of the cluster network.

use ipnet::Ipv4Net;
use smr_keyspace::{MEMBERS, NETWORK_CONFIG, OBJECTS, SUBNETS};
use smr_mesh::{ChangeRejected, FixedRange, NetworkConfig, RangeUsers, check_change};
use smr_model::{Kind, Spec};
use smr_planning::Actor;
use smr_state::{Revision, Txn};

use crate::{ClusterError, Error, NetworkHandle};

/// Group and name of the cluster network's object.
const CLUSTER_NETWORK: (&str, &str) = ("internal", "cluster");

/// Driver of networks that are part of the overlay.
const OVERLAY_DRIVER: &str = "overlay";

/// A proposed range change, checked against the keyspace.
#[derive(Debug, Clone)]
pub struct RangeChangePlan {
    /// The current configuration.
    pub current: NetworkConfig,
    /// The desired configuration.
    pub wanted: NetworkConfig,
    /// Names of the nodes that get another subnet.
    pub moved_nodes: Vec<String>,
    /// Number of services whose virtual addresses change.
    pub services: usize,
    /// Conflicts that block the change, each with a suggested fix.
    pub reasons: Vec<String>,
    /// Revision of the configuration.
    config_revision: Revision,
    /// Revision at which the other inputs were read.
    revision: Revision,
}

impl NetworkHandle<'_> {
    /// Checks a new range against the keyspace. The subnet length is kept unless one is given.
    ///
    /// # Errors
    /// [`ClusterError::NoNetwork`].
    pub async fn plan_range_change(
        self,
        range: Ipv4Net,
        subnet_len: Option<u8>,
    ) -> Result<RangeChangePlan, Error> {
        self.control.strict_barrier().await?;
        let state = self.state()?;
        let seen = self.control.revision_of(&NETWORK_CONFIG)?;
        let Some(current) = state.config else { return Err(ClusterError::NoNetwork.into()) };
        let mut wanted = current.clone();
        wanted.network = range;
        wanted.subnet_len = subnet_len.unwrap_or(current.subnet_len());
        // The subnet bounds applied to the previous range.
        (wanted.subnet_min, wanted.subnet_max) = (None, None);
        let containers = self.containers_on_cluster().await?;
        let fixed = self.fixed_networks().await?;
        let users = RangeUsers { leases: &state.leases, containers: &containers, fixed: &fixed };
        let (found, reasons) = match check_change(&current, &wanted, &users) {
            Ok(moves) => (moves, Vec::new()),
            Err(rejection) => (Default::default(), rejection.reasons),
        };
        let services =
            if found.services { self.control.network().service_addresses()?.len() } else { 0 };
        let members = self.control.nodes().members()?.into_iter();
        let moves = members.filter(|it| found.nodes.contains(&it.id)).map(|it| it.name).collect();
        Ok(RangeChangePlan {
            current,
            wanted,
            moved_nodes: moves,
            services,
            reasons,
            config_revision: seen,
            revision: state.revision,
        })
    }

    /// Commits a checked range change. The nodes reconfigure themselves when they see it.
    ///
    /// # Errors
    /// [`ClusterError::RangeChangeRejected`]; [`Error::Contended`] if the configuration, leases, networks
    /// or members changed since the check.
    pub async fn change_network(
        self,
        plan: &RangeChangePlan,
        actor: &Actor,
    ) -> Result<Revision, Error> {
        let RangeChangePlan { current, wanted, reasons, config_revision: seen, revision, .. } =
            plan;
        if !reasons.is_empty() {
            let rejection = ChangeRejected { network: current.network, reasons: reasons.clone() };
            return Err(ClusterError::from(rejection).into());
        }
        // Fail if a lease, network or member has appeared that the check did not cover.
        let txn = Txn::new()
            .when(NETWORK_CONFIG.unchanged(*seen))
            .when(SUBNETS.unchanged_since(*revision))
            .when(OBJECTS.of_kind(Kind::Network).unchanged_since(*revision))
            .when(MEMBERS.unchanged_since(*revision))
            .then(NETWORK_CONFIG.put_raw(wanted.to_json()));
        let what = format!(
            "range changed from {} (/{} subnets) to {} (/{} subnets)",
            current.network,
            current.subnet_len(),
            wanted.network,
            wanted.subnet_len()
        );
        let event = self.control.cluster_event(
            "network_changed",
            "network",
            CLUSTER_NETWORK.1,
            &what,
            actor,
        );
        match self.control.commit_with_event(txn, event).await? {
            Some(revision) => Ok(revision),
            None => Err(Error::Contended { key: NETWORK_CONFIG.to_string() }),
        }
    }

    /// Describes the objects that have containers on the cluster network.
    async fn containers_on_cluster(self) -> Result<Vec<String>, Error> {
        let mut found = Vec::new();
        for object in self.control.objects().snapshot().await?.objects {
            let definition = &object.definition;
            let Spec::Containers(spec, _) = &definition.spec else { continue };
            let is_attached = spec
                .networks
                .iter()
                .any(|it| (it.group.as_str(), it.name.as_str()) == CLUSTER_NETWORK);
            if !is_attached {
                continue;
            }
            let (group, name) = (&definition.meta.group, &definition.meta.name);
            let (_, views) = self.control.replicas().replica_views(Some(group), Some(name))?;
            let with_container = views.iter().filter(|view| !view.status.container_id.is_empty());
            match with_container.count() {
                0 => {}
                1 => found.push(format!("`{group}/{name}` (1 container)")),
                count => found.push(format!("`{group}/{name}` ({count} containers)")),
            }
        }
        Ok(found)
    }

    /// Returns the networks with an explicit address range.
    async fn fixed_networks(self) -> Result<Vec<FixedRange>, Error> {
        let mut found = Vec::new();
        for object in self.control.objects().snapshot().await?.objects {
            let definition = &object.definition;
            let Spec::Network(spec) = &definition.spec else { continue };
            let Ok(range) = spec.ipv4_address_pool.parse::<Ipv4Net>() else { continue };
            let key = definition.key();
            if key.kind == Kind::Network
                && (key.group.as_str(), key.name.as_str()) != CLUSTER_NETWORK
            {
                let is_inside = spec.driver == OVERLAY_DRIVER;
                found.push(FixedRange { name: key.name, range, is_inside });
            }
        }
        Ok(found)
    }
}
