//! A node is lost without warning, and returns.

use anyhow::Result;

use super::{Action, Impact, NodeStep, Operation};

pub(super) const POWER_CUT: Operation = Operation {
    name: "power-cut",
    action: Action::OnNode(cut_power),
    impact: Impact::LosesNode,
    may_overlap: true,
};

pub(super) const PARTITION: Operation = Operation {
    name: "partition",
    action: Action::OnNode(partition),
    impact: Impact::LosesNode,
    may_overlap: true,
};

fn cut_power(step: &mut NodeStep) -> Result<()> {
    let (operator, host) = (step.hosts.operator, step.host);
    operator.by_hand(&format!("Cut the power of n{host}"));
    step.hosts.cut_power(host)?;
    (step.while_absent)()?;
    operator.by_hand(&format!("Boot n{host}"));
    step.hosts.rig.join(host)?;
    step.hosts.boot(host)
}

fn partition(step: &mut NodeStep) -> Result<()> {
    let (operator, host) = (step.hosts.operator, step.host);
    operator.by_hand(&format!("Disconnect n{host}"));
    step.hosts.rig.cut(host)?;
    (step.while_absent)()?;
    operator.by_hand(&format!("Connect n{host}"));
    step.hosts.rig.join(host)
}
