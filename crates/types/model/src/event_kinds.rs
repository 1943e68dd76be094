//! What the types of events mean to a reader.

use crate::Event;

/// Intermediate states of replicas, and routine results of jobs.
const ROUTINE: &str = "created clean prepare depends_checking depends_solved init start readiness_check readiness_ready kill restarting job_completed job_skipped";
const TROUBLE: &str = "dead backoff daemon_failure out_of_memory node_down port_taken job_lost job_missed operation_lost operation_missed rollout_paused rollout_rolled_back volume_deleted volume_failover git_invalid definitions_invalid";

impl Event {
    /// Returns whether it would bury the others in a list.
    pub fn is_routine(&self) -> bool {
        ROUTINE.split(' ').any(|it| it == self.kind)
    }

    /// Returns whether it reports a failure.
    pub fn is_trouble(&self) -> bool {
        self.kind.ends_with("failed") || TROUBLE.split(' ').any(|it| it == self.kind)
    }
}
