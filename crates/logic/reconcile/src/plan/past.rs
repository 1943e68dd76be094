//! Records how a replica's containers ended.
//!
//! The status describes only the current container, so the cause of an exit is lost as soon as the
//! next container starts. Each container therefore has a draft record, which is added to the status
//! when the container is removed.

use smr_model::{ContainerEnd, EngineState, PastContainer, ReplicaState};

use super::{replica::Replica, steps::Planner};

/// The maximum length of a recorded message, in characters.
const MAX_MESSAGE_LEN: usize = 300;

impl Planner<'_> {
    pub(super) fn note_past_containers(&mut self) {
        let Replica { wanted, main, previous, status, memory, engine_down, .. } =
            &mut *self.replica;
        // A kept container is never replaced.
        let Some(desired) = wanted.as_ref().filter(|it| it.kept.is_none() && engine_down.is_none())
        else {
            return;
        };
        let present = || main.iter().chain(previous.iter());
        let is_removed =
            |draft: &mut PastContainer| present().all(|it| it.id != draft.container_id);
        for mut record in memory.drafts.extract_if(.., is_removed) {
            record.number = status.past.last().map_or(1, |last| last.number.saturating_add(1));
            if record.end == ContainerEnd::Stopped {
                record.ended_at = self.now;
            }
            status.past.push(record);
        }
        status.past.drain(..status.past.len().saturating_sub(PastContainer::KEPT));

        for container in present() {
            if memory.drafts.iter().all(|draft| draft.container_id != container.id) {
                let is_outdated =
                    desired.target.as_ref().is_ok_and(|it| it.main_hash != container.spec_hash);
                let generation = desired.generation.saturating_sub(u64::from(is_outdated));
                let container_id = container.id.clone();
                memory.drafts.push(PastContainer {
                    container_id,
                    generation,
                    ..PastContainer::default()
                });
            }
        }

        let Some(main) = main else { return };
        let end = match status.state {
            ReplicaState::DaemonFailure if main.state == EngineState::Created => {
                ContainerEnd::Rejected
            }
            state if !state.is_attempt_outcome() || !main.has_exited() => return,
            _ if main.exit_code == Some(0) => ContainerEnd::Completed,
            _ => ContainerEnd::Failed,
        };
        let Some(draft) = memory.drafts.iter_mut().find(|it| it.container_id == main.id) else {
            return;
        };
        if draft.end != end {
            let reason = status.reason.as_ref().filter(|_| end != ContainerEnd::Completed);
            draft.message = reason
                .map(|it| it.message.chars().take(MAX_MESSAGE_LEN).collect())
                .unwrap_or_default();
            (draft.end, draft.exit_code, draft.ended_at) = (end, main.exit_code, status.since);
        }
    }
}
