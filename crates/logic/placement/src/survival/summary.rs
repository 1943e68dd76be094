//! Puts the risks of a project and their remedies into one line.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::ServiceKey;
use smr_wire::{RiskCause, SurvivalRisk};

/// How many nodes or services a sentence names.
const MAX_NAMED: usize = 3;

/// Returns a sentence for each cause. Only a Compose file knows the fields that begin with `x-`.
pub(super) fn line(
    risks: &[SurvivalRisk],
    is_compose: bool,
    name_of: &dyn Fn(&ServiceKey) -> String,
) -> String {
    let mut causes = BTreeMap::<RiskCause, (BTreeSet<String>, BTreeSet<String>)>::new();
    for risk in risks {
        let (nodes, services) = causes.entry(risk.cause).or_default();
        nodes.insert(risk.node.clone());
        services.insert(name_of(&risk.service));
    }

    let sentences = causes.iter().map(|(cause, (nodes, services))| {
        let effect = effect(*cause, services.len() == 1);
        let (nodes, services) = (list(nodes, "or"), list(services, "and"));
        format!("{nodes}, {services} {effect}; {}", remedy(*cause, is_compose))
    });
    format!("without {}", sentences.collect::<Vec<_>>().join(". Without "))
}

fn effect(cause: RiskCause, is_one: bool) -> &'static str {
    let (of_one, of_several) = match cause {
        RiskCause::Data
        | RiskCause::UndeclaredMembers
        | RiskCause::OneMember
        | RiskCause::Unknown => ("waits for its node", "wait for their node"),
        RiskCause::SharedData => (
            "waits for the one node that has its replicas and their data",
            "wait for the one node that has their replicas and data",
        ),
        RiskCause::MembersTogether => {
            ("loses the majority of its members", "lose the majority of their members")
        }
        RiskCause::StandbyMissing => {
            ("has no standby that could take over", "have no standby that could take over")
        }
        RiskCause::ManualFailover => {
            ("waits for `smrctl volume failover`", "wait for `smrctl volume failover`")
        }
        RiskCause::NoQuorum => {
            ("is not replaced for lack of a quorum", "are not replaced for lack of a quorum")
        }
        RiskCause::NoOtherNode => ("has no other node to run on", "have no other node to run on"),
        RiskCause::ReplicasTogether => ("loses all replicas at once", "lose all replicas at once"),
        RiskCause::OneReplica => ("is down until it has moved", "are down until they have moved"),
    };
    if is_one { of_one } else { of_several }
}

fn remedy(cause: RiskCause, is_compose: bool) -> &'static str {
    match cause {
        RiskCause::Data if is_compose => "add `x-standby` or `x-members`",
        RiskCause::SharedData if is_compose => "add `x-standby`, or use shared storage",
        RiskCause::UndeclaredMembers if is_compose => {
            "add `x-members` if they form one cluster, or else `x-standby`"
        }
        RiskCause::Data | RiskCause::Unknown => "add a standby",
        RiskCause::SharedData => "add a standby, or use shared storage",
        RiskCause::UndeclaredMembers => {
            "declare them as members if they form one cluster, or else add a standby"
        }
        RiskCause::OneMember => "add more members",
        RiskCause::MembersTogether => "give each member its own node, with `smrctl volume move`",
        RiskCause::StandbyMissing => "see `smrctl volume ls`",
        RiskCause::ManualFailover => "add `failoverAfter`",
        RiskCause::NoQuorum => "keep three managers up",
        RiskCause::NoOtherNode => "add a node that fits, or change the placement",
        RiskCause::ReplicasTogether if is_compose => {
            "spread them with `smrctl cluster settings rebalance=continuous`"
        }
        RiskCause::ReplicasTogether => {
            "spread them with a placement and `smrctl cluster settings rebalance=continuous`"
        }
        RiskCause::OneReplica => "add a second replica",
    }
}

/// Returns `a, b and c`, or `a, b, c and 2 more`.
fn list(names: &BTreeSet<String>, conjunction: &str) -> String {
    let mut parts: Vec<String> = names.iter().take(MAX_NAMED).cloned().collect();
    if names.len() > MAX_NAMED {
        parts.push(format!("{} more", names.len() - MAX_NAMED));
    }

    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() { last } else { format!("{} {conjunction} {last}", parts.join(", ")) }
}
