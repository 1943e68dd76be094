//! Planned maintenance of a node.

use anyhow::Result;

use super::{Action, Impact, NodeStep, Operation};
use crate::ways::WAIT;

pub(super) const DRAIN: Operation = Operation {
    name: "drain",
    action: Action::OnNode(drain),
    impact: Impact::Replaces,
    may_overlap: true,
};

pub(super) const REBOOT: Operation = Operation {
    name: "reboot",
    action: Action::OnNode(reboot),
    impact: Impact::Replaces,
    may_overlap: true,
};

fn drain(step: &mut NodeStep) -> Result<()> {
    let (operator, host) = (step.hosts.operator, step.host);
    operator.must(&format!("smrctl node drain n{host} {WAIT}"))?;
    (step.while_absent)()?;
    operator.must(&format!("smrctl node activate n{host}"))
}

fn reboot(step: &mut NodeStep) -> Result<()> {
    let (operator, host) = (step.hosts.operator, step.host);
    operator.must(&format!("smrctl node drain n{host} --stop {WAIT}"))?;
    operator.by_hand(&format!("Shut down n{host}"));
    step.hosts.node(host)?.stop()?;
    step.hosts.stop_engine(host)?;
    (step.while_absent)()?;
    operator.by_hand(&format!("Boot n{host}"));
    step.hosts.boot(host)?;
    operator.must(&format!("smrctl node activate n{host}"))
}
