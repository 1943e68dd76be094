//! A node joins or is removed. The cluster never has fewer members than it began with.

use anyhow::Result;

use super::{Action, Impact, NodeStep, Operation};
use crate::{hosts::HOSTS, ways::WAIT};

pub(super) const JOIN: Operation = Operation {
    name: "join",
    action: Action::OnNode(join),
    impact: Impact::Replaces,
    may_overlap: false,
};

pub(super) const REMOVAL: Operation = Operation {
    name: "removal",
    action: Action::OnNode(remove),
    impact: Impact::Replaces,
    may_overlap: false,
};

fn join(step: &mut NodeStep) -> Result<()> {
    if step.hosts.members().len() == HOSTS as usize {
        remove(step)?;
    }
    let members = step.hosts.members();
    let Some(host) = (1..=HOSTS).find(|host| !members.contains(host)) else { return Ok(()) };
    step.hosts.operator.by_hand(&format!("Join a new node as n{host}"));
    step.hosts.add(host, step.hosts.binary)?;
    step.hosts.wait_voters()
}

/// Removes a node without data; the step's own, if possible.
fn remove(step: &mut NodeStep) -> Result<()> {
    if step.hosts.members().len() < HOSTS as usize {
        join(step)?;
    }
    let operator = step.hosts.operator;
    let is_free = |host: &u32| {
        !step.pinned.contains(host) && *host != operator.entry() && Some(*host) != step.hosts.spared
    };
    let Some(host) = [step.host].into_iter().chain(step.hosts.members()).find(is_free) else {
        return Ok(());
    };
    operator.must(&format!("smrctl node drain n{host} --stop {WAIT}"))?;
    operator.by_hand(&format!("Stop smr on n{host}, and erase its data directory"));
    step.hosts.erase(host)?;
    operator.must(&format!("smrctl node rm n{host} --force"))?;
    step.hosts.wait_voters()
}
