//! Conditions of projects that an earlier release has taken over.

use smr_control::OpenedPorts;
use smr_model::ProblemSubject;

use super::{ClusterView, Condition, Evaluation, argument, some_of};

impl ClusterView {
    pub(super) fn evaluate_take_overs(&self, evaluation: &mut Evaluation) {
        // A single server has opened nothing yet.
        if self.nodes.len() > 1 {
            evaluation.conditions.extend(self.opened_ports.iter().map(condition));
        }
    }
}

fn condition(OpenedPorts { service, ports, since }: &OpenedPorts) -> (ProblemSubject, Condition) {
    let (group, name) = (&service.group, &service.name);
    let reason = format!(
        "its take-over has opened {} on every node, where the firewall of its server does not apply; give each \
         port `mode: host` or `mode: ingress` in the Compose file, and apply that",
        some_of(ports.iter().map(|port| format!("port {port}")))
    );

    let help = format!("smrctl ps {}", argument(group, name));
    let condition = Condition::new("open port", reason, help, *since).warning_if(true);
    (ProblemSubject::OpenedPorts(service.service()), condition.of_service(service.service()))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Kind, ObjectKey, ServiceKey};

    use super::*;

    #[test]
    fn the_problem_names_the_ports_and_both_modes() {
        let service = ObjectKey::new(Kind::Containers, "shop", "db");
        let ports = vec!["5432".to_owned()];
        let (_, found) = condition(&OpenedPorts { service, ports, since: Timestamp::UNIX_EPOCH });

        assert!(found.services.contains(&ServiceKey::new("shop", "db")));
        for part in ["port 5432", "`mode: host`", "`mode: ingress`"] {
            assert!(found.reason.contains(part), "{}", found.reason);
        }
    }
}
