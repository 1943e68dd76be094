//! The condition of `http.address_hook`: it keeps failing, or an election could end its calls.

use smr_model::{NodeRole, ProblemSubject};
use smr_wire::NodeView;

use super::{ClusterView, Condition, Urgency, some_of};

impl ClusterView {
    pub(super) fn address_hook_condition(&self) -> Option<(ProblemSubject, Condition)> {
        let condition = self.failing_address_hook().or_else(|| self.missing_address_hook())?;
        Some((ProblemSubject::AddressHook, condition))
    }

    fn failing_address_hook(&self) -> Option<Condition> {
        let failure = self.address_hook_failure.as_ref()?;
        let leader = self.nodes.iter().find(|it| it.leader && it.status.has_address_hook)?;

        let reason = format!("visitors may be led to nodes that do not serve: {}", failure.message);
        let help = format!("journalctl -u smr  # on {}", leader.status.name);
        Some(Condition::new("failing", reason, help, failure.since))
    }

    /// The hook matters most when the leader has died, so its absence must show before that.
    fn missing_address_hook(&self) -> Option<Condition> {
        let may_lead = |node: &&NodeView| {
            let is_manager = node.member.as_ref().is_some_and(|it| it.role == NodeRole::Voter);
            is_manager && !node.status.version.is_empty()
        };
        let (with, without): (Vec<_>, Vec<_>) =
            self.nodes.iter().filter(may_lead).partition(|it| it.status.has_address_hook);
        let since = with.iter().map(|it| it.status.started_at).min()?;
        let first = &without.first()?.status.name;

        let reason = format!(
            "`http.address_hook` is not set on {}, and only the leader runs it; set it on every manager",
            some_of(without.iter().map(|it| &it.status.name))
        );
        let help = format!("editor /etc/smr/smr.toml && systemctl restart smr  # on {first}");
        let condition = Condition::new("missing", reason, help, since).warning_if(true);
        Some(Condition { urgency: Urgency::MayPass, ..condition })
    }
}
