//! Finds what would not survive the loss of a node.
//!
//! A service survives if one of its replicas runs elsewhere, if its standby takes over by itself, or
//! if it has one replica without visitors, and that is replaced. A set of members needs a majority.

mod summary;

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    COMPOSE_PROJECT_LABEL, CopyState, DataLayout, Definition, Exposure, Health, ReplicaKey,
    ServiceKey, Spec, VolumeCopy,
    docker_names::GROUP,
    spec::{ContainersSpec, VolumeType},
};
use smr_scheduler::{Cluster, Node, rehearse_losses};
use smr_wire::{ProjectSurvival, RiskCause, SurvivalRisk};

/// Two services with one image are often independent databases, and hardly ever a cluster.
const MIN_UNDECLARED_MEMBERS: usize = 3;

/// The state of the cluster.
#[derive(Debug)]
pub struct SurvivalFacts<'a> {
    /// The scheduler's input.
    pub cluster: &'a Cluster,
    /// The definitions of its workloads.
    pub definitions: BTreeMap<ServiceKey, &'a Definition>,
    /// The groups that were applied from a Compose file.
    pub compose_groups: BTreeSet<String>,
    /// The replicas that are stopped or have finished, each with its node.
    pub resting: BTreeSet<(ReplicaKey, u64)>,
    /// The copies of volumes, each after its node.
    pub copies: Vec<(u64, VolumeCopy)>,
    /// The nodes that vote.
    pub voters: Vec<u64>,
}

/// A service that has replicas at work.
struct Service<'a> {
    key: ServiceKey,
    spec: &'a ContainersSpec,
    layout: DataLayout,
    /// Its replicas on each node that is up.
    places: BTreeMap<u64, Vec<Fate>>,
}

/// What the loss of its node would do to a replica.
struct Fate {
    has_data: bool,
    standby: Option<Standby>,
    is_replaced: bool,
}

/// A standby that could take over now.
#[derive(Clone, Copy)]
struct Standby {
    node: u64,
    is_automatic: bool,
}

/// Returns the projects that the loss of one node would interrupt, sorted by name.
pub fn survival(facts: &SurvivalFacts<'_>) -> Vec<ProjectSurvival> {
    let nodes: BTreeMap<u64, &Node> = facts.cluster.nodes.iter().map(|it| (it.id, it)).collect();
    // Everybody knows what the loss of the only server means.
    if nodes.values().filter(|node| node.keeps_replicas()).count() < 2 {
        return Vec::new();
    }

    let is_up = |id: &&u64| nodes.get(id).is_some_and(|it| it.health != Health::Down);
    let is_quorum_tight = facts.voters.iter().filter(is_up).count() <= facts.voters.len() / 2 + 1;
    let loses_quorum = |node: u64| is_quorum_tight && facts.voters.contains(&node);

    let mut projects = BTreeMap::<&str, Vec<Service<'_>>>::new();
    for service in facts.services(&facts.standbys(&nodes)) {
        let label = service.spec.labels.get(COMPOSE_PROJECT_LABEL);
        let label = label.filter(|_| service.key.group == GROUP);
        let project = label.unwrap_or(&facts.definitions[&service.key].meta.group);
        projects.entry(project).or_default().push(service);
    }

    let judge = |(project, services): (&str, Vec<Service<'_>>)| {
        let mut risks = Vec::new();
        for service in &services {
            for (node, cause) in service.risks(&services, &loses_quorum) {
                let (replicas, node) = (service.places[&node].len(), nodes[&node].name.clone());
                risks.push(SurvivalRisk { node, service: service.key.clone(), replicas, cause });
            }
        }

        let is_compose = facts.compose_groups.contains(&risks.first()?.service.group);
        let summary = summary::line(&risks, is_compose, &|key| facts.display_name(key));
        Some(ProjectSurvival { project: project.to_owned(), summary, risks })
    };
    projects.into_iter().filter_map(judge).collect()
}

impl<'a> SurvivalFacts<'a> {
    /// Returns the specification of a service, unless it runs only once.
    fn lasting_spec(&self, key: &ServiceKey) -> Option<&'a ContainersSpec> {
        let definition: &'a Definition = self.definitions.get(key)?;
        let Spec::Containers(spec, _) = &definition.spec else { return None };
        let is_lasting = !spec.remove_when_done && !definition.is_temporary();
        (definition.step_of().is_none() && is_lasting).then_some(spec)
    }

    fn display_name(&self, key: &ServiceKey) -> String {
        match self.lasting_spec(key) {
            Some(it) if key.group == GROUP && !it.engine_name.is_empty() => it.engine_name.clone(),
            _ => key.to_string(),
        }
    }

    fn standbys(&self, nodes: &BTreeMap<u64, &Node>) -> BTreeMap<ReplicaKey, Standby> {
        let usable = self.copies.iter().filter(|(node, copy)| {
            copy.state == CopyState::Standby && nodes.get(node).is_some_and(|it| it.accepts())
        });

        let mut standbys = BTreeMap::new();
        for (node, copy) in usable {
            let members = || copy.set.members.iter().map(|it| &it.key);
            let mut specs = members().filter_map(|key| self.lasting_spec(&key.service()));
            let agrees = |spec: &ContainersSpec| {
                let standby = spec.standby.as_ref();
                spec.replica_count() == 0 || standby.is_some_and(|it| it.failover_after.is_some())
            };

            let is_automatic = copy.failover_after.is_some() && specs.all(agrees);
            let standby = Standby { node: *node, is_automatic };
            standbys.extend(members().map(|key| (key.clone(), standby)));
        }
        standbys
    }

    fn services(&self, standbys: &BTreeMap<ReplicaKey, Standby>) -> Vec<Service<'a>> {
        let mut with_data = BTreeSet::new();
        for workload in &self.cluster.workloads {
            let pinned = workload.replicas.iter().filter(|it| it.data_on.is_some());
            with_data.extend(pinned.map(|it| (&workload.group, &workload.name, it.index)));
        }

        // A failover by hand counts here too, so that the sidecars of its replicas are not blamed.
        let failovers = standbys.iter().map(|(key, it)| (key.clone(), it.node)).collect();
        let mut places = BTreeMap::<ServiceKey, BTreeMap<u64, Vec<Fate>>>::new();
        for (node, lost) in rehearse_losses(self.cluster, &failovers) {
            for replica in lost {
                let (key, service) = (&replica.key, replica.key.service());
                let fate = Fate {
                    has_data: with_data.contains(&(&key.group, &key.name, key.index)),
                    standby: standbys.get(key).copied(),
                    is_replaced: replica.is_replaced,
                };
                if !self.resting.contains(&(replica.key, node)) {
                    places.entry(service).or_default().entry(node).or_default().push(fate);
                }
            }
        }

        let services = places.into_iter().filter_map(|(key, places)| {
            let spec = self.lasting_spec(&key)?;
            Some(Service { key, spec, layout: DataLayout::new(spec), places })
        });
        services.collect()
    }
}

impl Service<'_> {
    /// Returns the nodes without which it would be down. `project` includes the service itself.
    fn risks(&self, project: &[Self], loses_quorum: &dyn Fn(u64) -> bool) -> Vec<(u64, RiskCause)> {
        if let Some(name) = self.member_set() {
            let set: Vec<&Self> =
                project.iter().filter(|it| it.member_set() == Some(name)).collect();
            // A set of one is an ordinary service.
            if set.iter().map(|it| it.count()).sum::<usize>() > 1 {
                return self.crowded_nodes(&set, RiskCause::MembersTogether);
            }
        }
        if self.layout.has_separate_volumes() && self.count() >= MIN_UNDECLARED_MEMBERS {
            return self.crowded_nodes(&[self], RiskCause::UndeclaredMembers);
        }

        let only_place = self.places.first_key_value().filter(|_| self.places.len() == 1);
        let risk = only_place.and_then(|(node, fates)| {
            let causes = fates.iter().map(|it| self.cause(it, project, loses_quorum(*node)));
            // The replica that returns first ends the outage.
            Some((*node, causes.collect::<Option<Vec<_>>>()?.into_iter().max()?))
        });
        Vec::from_iter(risk)
    }

    fn member_set(&self) -> Option<&str> {
        self.spec.member_set(&self.key.name)
    }

    fn count(&self) -> usize {
        self.places.values().map(Vec::len).sum()
    }

    /// Returns those of its nodes that have several members of `set`, and leave it no majority. Two
    /// members on two nodes pass, because they are usually a primary and its follower.
    fn crowded_nodes(&self, set: &[&Self], cause: RiskCause) -> Vec<(u64, RiskCause)> {
        let total: usize = set.iter().map(|it| it.count()).sum();
        let is_crowded = |node: &u64| {
            let there: usize = set.iter().filter_map(|it| it.places.get(node)).map(Vec::len).sum();
            there > 1 && there * 2 >= total
        };
        self.places.keys().copied().filter(is_crowded).map(|node| (node, cause)).collect()
    }

    /// Returns why a replica would be missed, if the service has none on another node.
    fn cause(&self, fate: &Fate, project: &[Self], loses_quorum: bool) -> Option<RiskCause> {
        Some(match fate.standby {
            None if fate.has_data => self.data_cause(project),
            // Replicas that are spread need no quorum.
            None if fate.is_replaced && self.count() > 1 => RiskCause::ReplicasTogether,
            _ if loses_quorum => RiskCause::NoQuorum,
            Some(standby) if !standby.is_automatic => RiskCause::ManualFailover,
            _ if !fate.is_replaced => RiskCause::NoOtherNode,
            Some(_) => return None,
            None if self.wants_second_replica() => RiskCause::OneReplica,
            None => return None,
        })
    }

    fn data_cause(&self, project: &[Self]) -> RiskCause {
        // No service looks like a member with itself.
        let mut peers = project.iter().filter(|it| self.layout.looks_like_member_with(&it.layout));
        if self.spec.standby.is_some() {
            RiskCause::StandbyMissing
        } else if self.count() > 1 {
            RiskCause::SharedData
        } else if self.spec.members.is_some() {
            RiskCause::OneMember
        } else if peers.nth(MIN_UNDECLARED_MEMBERS - 2).is_some() {
            RiskCause::UndeclaredMembers
        } else {
            RiskCause::Data
        }
    }

    /// Only visitors notice the seconds of a move, and a second writer could harm shared storage.
    fn wants_second_replica(&self) -> bool {
        let writes =
            self.spec.volumes.iter().any(|it| {
                !it.read_only && matches!(it.kind, VolumeType::Volume | VolumeType::Bind)
            });
        Exposure::from_spec(self.spec).is_some() && !writes && self.spec.engine_name.is_empty()
    }
}

#[cfg(test)]
mod tests;
