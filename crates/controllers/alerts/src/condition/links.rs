//! Conditions from the troubles that nodes report about their ports and about each other.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use smr_model::{Availability, ProblemSubject, ServiceKey, Trouble, TroubleSubject};
use smr_wire::NodeView;

use super::{ClusterView, Condition, Evaluation, Urgency, nodes::is_down, some_of};

/// A node that returns brings the troubles that it saw while it was away. They end within this time.
const SETTLING_TIME: SignedDuration = SignedDuration::from_secs(30);

/// A trouble between two nodes that are up.
struct BrokenLink<'a> {
    from: &'a NodeView,
    to: &'a NodeView,
    trouble: &'a Trouble,
}

impl ClusterView {
    pub(super) fn evaluate_links(&self, evaluation: &mut Evaluation, now: Timestamp) {
        let nodes = self.reporting_nodes(evaluation, now);
        let mut overlay = Vec::new();
        let mut connections = Vec::new();

        for (reporter, trouble) in self.troubles_of(&nodes) {
            let link = |from: u64, to: u64| {
                Some(BrokenLink { from: nodes.get(&from)?, to: nodes.get(&to)?, trouble })
            };

            match &trouble.subject {
                TroubleSubject::Overlay { peer } => overlay.extend(link(reporter.status.id, *peer)),
                TroubleSubject::Connection { from, to } => connections.extend(link(*from, *to)),
                TroubleSubject::Lag { node } => {
                    evaluation
                        .conditions
                        .extend(nodes.get(node).map(|node| lag_condition(node, trouble)));
                }
                TroubleSubject::Port { services, .. } => {
                    add_port(evaluation, reporter, trouble, services)
                }
                TroubleSubject::Host { .. } => add_host(evaluation, reporter, trouble),
                TroubleSubject::ControlPort { .. }
                | TroubleSubject::SecondWriter { .. }
                | TroubleSubject::ShadowedName { .. }
                | TroubleSubject::NoVisitors
                | TroubleSubject::JoinToken
                | TroubleSubject::Route { .. }
                | TroubleSubject::Unknown => {}
            }
        }

        // Neither a node's recent return nor its maintenance explains what its neighbours do.
        let running = self.nodes.iter().filter(|it| !is_down(it)).map(|it| (it.status.id, it));
        let running: BTreeMap<u64, &NodeView> = running.collect();
        for (reporter, trouble) in self.troubles_of(&running) {
            evaluation.conditions.extend(neighbour_condition(reporter, trouble));
            if trouble.subject == TroubleSubject::JoinToken {
                evaluation.conditions.extend([join_condition(reporter, trouble)]);
            }

            if let TroubleSubject::ControlPort { node } = &trouble.subject
                && let Some(&to) = running.get(node)
            {
                add_control_port(evaluation, &BrokenLink { from: reporter, to, trouble }, now);
            }
        }

        for (node, links) in by_culprit(overlay) {
            let name = &node.status.name;
            evaluation
                .conditions
                .insert(ProblemSubject::Link(name.clone()), self.overlay_condition(node, &links));
        }
        for (node, links) in by_culprit(connections) {
            let name = &node.status.name;
            evaluation.conditions.insert(
                ProblemSubject::Connection(name.clone()),
                connection_condition(node, &links),
            );
        }
    }

    /// Returns the nodes whose troubles count, by id. One that is down has its own problem, and a
    /// drained one is under maintenance.
    pub(super) fn reporting_nodes(
        &self,
        evaluation: &mut Evaluation,
        now: Timestamp,
    ) -> BTreeMap<u64, &NodeView> {
        let mut nodes = BTreeMap::new();
        if self.troubles.is_empty() {
            return nodes;
        }

        for node in
            self.nodes.iter().filter(|it| !is_down(it) && it.availability != Availability::Drain)
        {
            match node.health.as_ref().map(|health| health.since + SETTLING_TIME) {
                Some(settled_at) if now < settled_at => evaluation.expire_at(Some(settled_at)),
                _ => drop(nodes.insert(node.status.id, node)),
            }
        }
        nodes
    }

    pub(super) fn troubles_of<'a>(
        &'a self,
        nodes: &BTreeMap<u64, &'a NodeView>,
    ) -> impl Iterator<Item = (&'a NodeView, &'a Trouble)> {
        let reports =
            self.troubles.iter().filter_map(|(id, troubles)| Some((*nodes.get(id)?, troubles)));
        reports
            .flat_map(|(node, troubles)| troubles.items.iter().map(move |trouble| (node, trouble)))
    }

    fn overlay_condition(&self, node: &NodeView, links: &[BrokenLink<'_>]) -> Condition {
        let name = &node.status.name;
        let others = links.iter().flat_map(|link| [link.from, link.to]).map(|it| &it.status.name);
        let others: BTreeSet<_> = others.filter(|other| *other != name).collect();

        let first = &links[0];
        let reason = format!(
            "the overlay does not connect the containers on {name} with those on {}; {} reports that {}; a \
             firewall may block it",
            some_of(&others),
            first.from.status.name,
            first.trouble.message,
        );
        let mut condition =
            Condition::new("unreachable", reason, "smrctl net status", earliest(links)).on(name);

        // Requests enter at any node, so the services at both ends suffer.
        let at_an_end =
            self.replicas.iter().filter(|it| it.node == *name || others.contains(&it.node));
        condition.services.extend(at_an_end.filter(|it| it.ready).map(|it| it.key.service()));
        condition.cuts_traffic = true;
        condition
    }
}

/// Assigns each link to the end that has more broken ones, since that is where a firewall probably is.
fn by_culprit(
    links: Vec<BrokenLink<'_>>,
) -> impl Iterator<Item = (&NodeView, Vec<BrokenLink<'_>>)> {
    let mut partners = BTreeMap::<u64, BTreeSet<u64>>::new();
    for link in &links {
        partners.entry(link.from.status.id).or_default().insert(link.to.status.id);
        partners.entry(link.to.status.id).or_default().insert(link.from.status.id);
    }

    let mut culprits = BTreeMap::new();
    for link in links {
        let suspicion = |node: &&NodeView| (partners[&node.status.id].len(), node.status.id);
        let culprit = std::cmp::max_by_key(link.from, link.to, suspicion);
        culprits.entry(culprit.status.id).or_insert((culprit, Vec::new())).1.push(link);
    }
    culprits.into_values()
}

fn earliest(links: &[BrokenLink<'_>]) -> Timestamp {
    links.iter().map(|link| link.trouble.since).min().unwrap_or_default()
}

fn connection_condition(node: &NodeView, links: &[BrokenLink<'_>]) -> Condition {
    let describe = |link: &BrokenLink<'_>| {
        let address = link.to.member.as_ref().map_or("", |member| &member.peer);
        format!(
            "{} cannot connect to {} at {address} (TCP)",
            link.from.status.name, link.to.status.name
        )
    };
    let reason = format!(
        "{}; this stops changes and elections once another node leads; {}",
        some_of(links.iter().map(describe)),
        links[0].trouble.message,
    );

    let BrokenLink { from, to, .. } = &links[0];
    let address = to.member.as_ref().map_or("", |member| &member.peer);
    let help = format!("curl -v -m 3 telnet://{address}  # on {}", from.status.name);
    Condition::new("unreachable", reason, help, earliest(links)).on(&node.status.name)
}

fn add_control_port(evaluation: &mut Evaluation, link: &BrokenLink<'_>, now: Timestamp) {
    let BrokenLink { from, to, trouble } = link;
    if to.availability == Availability::Drain {
        return;
    }
    // A node that starts answers its peers before it opens this port.
    let settled_at = to.status.started_at + SETTLING_TIME;
    if trouble.since < to.status.started_at && now < settled_at {
        evaluation.expire_at(Some(settled_at));
        return;
    }

    let (name, reporter) = (&to.status.name, &from.status.name);
    let url = to.member.as_ref().map_or("", |member| &member.api);
    let reason = format!(
        "{reporter} cannot reach the control API of {name} at {url}, which `exec` and `logs` need; open its TCP \
         port in the firewall, and check `api.listen`; {}",
        trouble.message
    );
    let help = format!("curl -kv -m 3 {url}  # on {reporter}");

    let condition = Condition::new("unreachable", reason, help, trouble.since).on(name);
    let condition = Condition { urgency: Urgency::MayPass, ..condition.warning_if(true) };
    evaluation.conditions.entry(ProblemSubject::ControlPort(name.clone())).or_insert(condition);
}

fn neighbour_condition(node: &NodeView, trouble: &Trouble) -> Option<(ProblemSubject, Condition)> {
    let (service, state, next) = match &trouble.subject {
        TroubleSubject::SecondWriter { service } => (service, "second writer", "smrctl volume ls"),
        TroubleSubject::ShadowedName { service } => (service, "shadowed name", "smrctl ps"),
        _ => return None,
    };
    let (service, node) = (service.parse::<ServiceKey>().ok()?, &node.status.name);

    let condition = Condition::new(state, &trouble.message, next, trouble.since);
    let part = state.replace(' ', "-");
    let object = ProblemSubject::Data { service: service.clone(), node: node.clone(), part };
    Some((object, condition.on(node).of_service(service)))
}

fn join_condition(node: &NodeView, trouble: &Trouble) -> (ProblemSubject, Condition) {
    let name = &node.status.name;
    let reason = format!(
        "{}; to join that cluster, uninstall this node and install it with the token; to stay, delete the file",
        trouble.message
    );

    let condition = Condition::new("not joined", reason, "smrctl cluster status", trouble.since);
    (ProblemSubject::Join(name.clone()), condition.on(name).warning_if(true))
}

fn lag_condition(node: &NodeView, trouble: &Trouble) -> (ProblemSubject, Condition) {
    let name = &node.status.name;
    let condition =
        Condition::new("lagging", &trouble.message, "smrctl cluster status", trouble.since);
    (ProblemSubject::Lag(name.clone()), condition.on(name))
}

fn add_host(evaluation: &mut Evaluation, node: &NodeView, trouble: &Trouble) {
    let name = &node.status.name;
    let (reason, help) =
        (format!("on {name}, {}", trouble.message), format!("smrctl net status  # on {name}"));

    let condition = Condition::new("misconfigured", reason, help, trouble.since).on(name);
    evaluation.conditions.entry(ProblemSubject::Host(name.clone())).or_insert(condition);
}

/// Adds a port to the one problem of all ports that a node cannot serve.
fn add_port(evaluation: &mut Evaluation, node: &NodeView, trouble: &Trouble, services: &[String]) {
    let name = &node.status.name;
    let condition =
        evaluation.conditions.entry(ProblemSubject::Port(name.clone())).or_insert_with(|| {
            let reason = format!("clients of {name} are not served: {}", trouble.message);
            Condition::new("not served", reason, format!("ss -lntup  # on {name}"), trouble.since)
                .on(name)
        });
    condition.services.extend(services.iter().filter_map(|it| it.parse::<ServiceKey>().ok()));
}
