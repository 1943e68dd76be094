//! The command that helps with each refusal.

use std::cmp::Reverse;

use smr_model::{ReplicaKey, shell_word};

use super::{
    Scheduler,
    evaluator::NodeEvaluator,
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::{reason::Refusal, rules::Rules};

impl Scheduler {
    /// Returns why no node takes a replica, and what to do next.
    pub(super) fn why_pending(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> String {
        let refusal = |node| Some((node, view.refusal(&self.nodes, entry, item, node, false)?));
        let refusals: Vec<(u32, Refusal)> = self.nodes.members().filter_map(refusal).collect();

        self.why_no_node(view, entry, item) + &self.next_step(entry, item, &refusals)
    }

    /// Returns the end of a reason: the command for the node that has passed the most filters.
    pub(super) fn next_step(
        &self,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        refusals: &[(u32, Refusal)],
    ) -> String {
        let closest =
            refusals.iter().max_by_key(|(node, refusal)| (*refusal, Reverse(self.nodes.id(*node))));
        let Some(&(node, refusal)) = closest else { return String::new() };

        let command = self.next_command(&entry.workload.rules, &entry.key(item), node, refusal);
        format!("; next: `{command}`")
    }

    /// Returns the command that removes the reason why `node` refuses a replica, or else shows its details.
    /// Only those about data name the replica, so replicas without data can share a reason.
    pub(super) fn next_command(
        &self,
        rules: &Rules,
        replica: &ReplicaKey,
        node: u32,
        refusal: Refusal,
    ) -> String {
        let name = self.nodes.info(node).map_or("", |info| info.name.as_str());
        let (name, on_node) = (shell_word(name), format!("  # on {name}"));

        match refusal {
            Refusal::NotAllowed | Refusal::Removed => "smrctl node ls".to_owned(),
            Refusal::Drained | Refusal::Paused => format!("smrctl node uncordon {name}"),
            Refusal::Down
            | Refusal::EngineDown
            | Refusal::Constraint(_)
            | Refusal::Platform
            | Refusal::ImagePlatform
            | Refusal::Cpu { .. }
            | Refusal::Memory { .. } => format!("smrctl node inspect {name}"),
            Refusal::DiskFull | Refusal::DiskLow => format!("docker system df{on_node}"),
            Refusal::NoOverlay => format!("smrctl net status{on_node}"),
            Refusal::StartFailed => "smrctl events".to_owned(),
            Refusal::BackupTarget => {
                let target = rules.withheld_target.as_deref().unwrap_or_default();
                format!("smrctl get {}", shell_word(&format!("backuptarget/{target}")))
            }
            Refusal::Affinity(_)
            | Refusal::AntiAffinity
            | Refusal::MaxPerNode
            | Refusal::Port(..) => "smrctl ps".to_owned(),
            Refusal::ForeignPort if rules.avoids_copies || rules.lacks_share => {
                "smrctl volume ls".to_owned()
            }
            Refusal::ForeignPort => format!("ss -lntup{on_node}"),

            Refusal::DataElsewhere(holder) => {
                let replica = format!("{}/{}", replica.group, replica.generated_name());
                match self.nodes.find(holder).filter(|at| self.nodes.info(*at).is_some()) {
                    Some(holder) if self.nodes.is_up(holder) => {
                        format!("smrctl volume move {replica} {name}")
                    }
                    // The node may return, and there may be a standby or a backup.
                    Some(_) => "smrctl volume ls".to_owned(),
                    None => format!("smrctl volume forget {replica}  # starts it without its data"),
                }
            }
        }
    }
}
