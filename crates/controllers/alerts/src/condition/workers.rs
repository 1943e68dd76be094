//! Conditions of workers that can still act as managers.

use jiff::Timestamp;
use smr_cluster_admin::{Exposure, Obstacle};
use smr_model::ProblemSubject;

use super::{Condition, Urgency, some_of};

/// Returns the subject of the alert, and its condition.
pub(super) fn exposure_condition(
    exposure: &Exposure,
    now: Timestamp,
) -> (ProblemSubject, Condition) {
    let (name, condition) = match exposure {
        Exposure::Trusted { node, obstacle } => {
            (ProblemSubject::Trust(node.clone()), trusted_condition(node, obstacle.as_ref(), now))
        }
        Exposure::Authority { nodes, certificates } => {
            let ended = if certificates.is_empty() {
                String::new()
            } else {
                format!(
                    ". The rotation ends the certificates that were made there ({}), also in exported contexts",
                    some_of(certificates)
                )
            };
            let reason = format!(
                "the cluster's keys and secrets were on nodes that are now workers ({}); replace the CA, and then \
                 the secrets that matter{ended}",
                some_of(nodes)
            );
            let condition = Condition::new("exposed", reason, "smrctl cert rotate-ca", now);
            (ProblemSubject::ExposedAuthority, condition)
        }
    };
    (name, Condition { urgency: Urgency::MayPass, ..condition.warning_if(true) })
}

fn trusted_condition(node: &str, obstacle: Option<&Obstacle>, now: Timestamp) -> Condition {
    let (until, help) = match obstacle {
        Some(Obstacle::OlderMember(older)) => {
            (format!("{older} is upgraded"), "smrctl upgrade".to_owned())
        }
        Some(Obstacle::Vote) => {
            ("a manager has taken its vote".to_owned(), "smrctl cluster status".to_owned())
        }
        Some(Obstacle::Leaving) => {
            ("it has left, or is demoted again".to_owned(), format!("smrctl node demote {node}"))
        }
        Some(Obstacle::ManagerKeys(keys)) => (
            format!("it is promoted, or restarted without {} in its `smr.toml`", some_of(keys)),
            format!("smrctl node promote {node}"),
        ),
        None => ("the managers have copied its images".to_owned(), "smrctl image ls".to_owned()),
    };
    let reason = format!("this worker can read every secret and control the cluster until {until}");
    Condition::new("not restricted", reason, help, now).on(node)
}
