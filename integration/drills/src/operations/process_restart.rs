//! `smr` or the engine of a node restarts.

use anyhow::Result;

use super::{Action, Impact, NodeStep, Operation};

pub(super) const SMR: Operation = Operation {
    name: "restart-smr",
    action: Action::OnNode(restart_smr),
    impact: Impact::None,
    may_overlap: true,
};

pub(super) const ENGINE: Operation = Operation {
    name: "restart-engine",
    action: Action::OnNode(restart_engine),
    impact: Impact::Interrupts,
    may_overlap: true,
};

fn restart_smr(step: &mut NodeStep) -> Result<()> {
    step.hosts.operator.by_hand(&format!("Restart smr on n{}", step.host));
    step.hosts.node(step.host)?.restart()
}

fn restart_engine(step: &mut NodeStep) -> Result<()> {
    step.hosts.operator.by_hand(&format!("Restart Docker on n{}", step.host));
    step.hosts.stop_engine(step.host)?;
    step.hosts.start_engine(step.host)
}
