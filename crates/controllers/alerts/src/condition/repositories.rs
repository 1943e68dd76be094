//! Conditions of GitOps repositories.

use smr_model::ProblemSubject;
use smr_wire::{GitopsState, GitopsStatus, GitopsView};

use super::{ClusterView, Condition, Evaluation};

impl ClusterView {
    pub(super) fn evaluate_repositories(&self, evaluation: &mut Evaluation) {
        for view in &self.gitops {
            let object = ProblemSubject::Repository(view.key.clone());

            // A single failed fetch is not conclusive, however long the server asks to delay the
            // next one.
            if is_outage(&view.status) && view.status.failures < 2 {
                evaluation.unsettled.insert(object);
            } else {
                evaluation.conditions.extend(condition(view).map(|condition| (object, condition)));
            }
        }
    }
}

/// Returns whether the repository's server is busy, slow or unreachable.
fn is_outage(status: &GitopsStatus) -> bool {
    status.reason.as_ref().is_some_and(|reason| status.state.is_transient(reason))
}

fn condition(view: &GitopsView) -> Option<Condition> {
    let status = &view.status;
    let is_drifted = status.state == GitopsState::Drifted;
    if !is_drifted && !status.state.needs_attention() {
        return None;
    }

    let reason = match &status.reason {
        Some(reason) => reason.message.clone(),
        None if is_drifted => "the cluster differs from the repository".to_owned(),
        None => status.mistakes.first().cloned().unwrap_or_default(),
    };
    let command = if is_drifted { "diff" } else { "definitions" };
    let help = format!("smrctl gitops {command} {}", view.key);

    let condition = Condition::new(status.state.as_str(), reason, help, status.since);
    Some(condition.waiting_if(is_drifted || is_outage(status)).warning_if(is_drifted))
}
