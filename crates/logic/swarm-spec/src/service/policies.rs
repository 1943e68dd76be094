//! The mode of a service, and its placement, restart and update policies.

use std::time::Duration;

use serde_json::Value;
use smr_docker_spec::request::excerpt;
use smr_model::{
    GoDuration,
    constraint::Attribute,
    spec::{
        FailureAction, Placement, Reschedule, RestartPolicy, Strategy, UpdateOrder, UpdatePolicy,
    },
};

use super::{
    Conversion, amount,
    container::is_gpu_count,
    items, saturated,
    shape::{FIVE_SECONDS, is_job, mode},
    text,
};

/// One more than the rules of a kind that a definition may have, so that too many are still refused.
const MAX_RULES: usize = 65;

pub(super) fn duration(nanos: u64) -> GoDuration {
    GoDuration(Duration::from_nanos(nanos))
}

impl Conversion<'_> {
    pub(super) fn read_policies(&mut self) {
        let request = self.request;
        let (replicated, job) = (&request["Mode"]["Replicated"], &request["Mode"]["ReplicatedJob"]);
        self.spec.replicas =
            replicated["Replicas"].as_u64().or(job["TotalCompletions"].as_u64()).map(saturated);
        self.spec.max_concurrent = job["MaxConcurrent"].as_u64().map(|it| saturated(it.max(1)));
        self.read_restart_policy(&self.task()["RestartPolicy"]);
        self.read_placement(&self.task()["Placement"]);
        if is_job(request) {
            if !request["UpdateConfig"].is_null() {
                self.refuse("jobs may not have an update config");
            }
            // An update restarts the whole job at once, and continues even if tasks fail.
            self.spec.update = Some(UpdatePolicy {
                parallelism: Some(0),
                order: Some(UpdateOrder::StopFirst),
                on_failure: Some(FailureAction::Continue),
                ..UpdatePolicy::default()
            });
            return;
        }
        // Swarm moves a task whose node no longer meets the constraints.
        if !items(&self.task()["Placement"]["Constraints"]).is_empty() {
            self.spec.reschedule = Reschedule::Always;
        }
        self.spec.update = Some(self.update_policy(&request["UpdateConfig"]));
        self.spec.rollback = Some(self.update_policy(&request["RollbackConfig"]));
        if request["RollbackConfig"]["FailureAction"] == "rollback" {
            self.refuse("the failure action of a rollback must be pause or continue");
        }
    }

    fn read_restart_policy(&mut self, policy: &Value) {
        self.spec.restart = match text(&policy["Condition"]) {
            "none" => RestartPolicy::Never,
            "" | "any" if !is_job(self.request) => RestartPolicy::Always,
            "" | "any" | "on-failure" => RestartPolicy::OnFailure,
            other => return self.refuse(format!("invalid RestartCondition: {other:?}")),
        };
        if self.spec.restart != RestartPolicy::Never {
            self.spec.restart_delay =
                Some(duration(policy["Delay"].as_u64().unwrap_or(FIVE_SECONDS)));
            self.spec.restart_attempts = amount(&policy["MaxAttempts"]).map(saturated);
            self.spec.restart_window =
                self.spec.restart_attempts.and(amount(&policy["Window"])).map(duration);
        }
    }

    fn update_policy(&mut self, config: &Value) -> UpdatePolicy {
        let order = match text(&config["Order"]) {
            "" | "stop-first" => Some(UpdateOrder::StopFirst),
            "start-first" => Some(UpdateOrder::StartFirst),
            other => {
                self.refuse(format!("unrecognized update order {other}"));
                None
            }
        };
        let on_failure = match text(&config["FailureAction"]) {
            "" | "pause" => None,
            "continue" => Some(FailureAction::Continue),
            "rollback" => Some(FailureAction::Rollback),
            other => {
                self.refuse(format!("unrecognized update failure action {other}"));
                None
            }
        };
        UpdatePolicy {
            parallelism: config["Parallelism"].as_u64().filter(|it| *it != 1).map(saturated),
            delay: amount(&config["Delay"]).map(duration),
            order,
            // Clients send the default whenever any other update option is set. Treat it as unset,
            // because an explicit `monitor` makes each step of a rollout wait.
            monitor: amount(&config["Monitor"]).filter(|it| *it != FIVE_SECONDS).map(duration),
            max_failure_ratio: config["MaxFailureRatio"].as_f64().filter(|it| *it != 0.0),
            on_failure,
            canary: None,
        }
    }

    fn read_placement(&mut self, rules: &Value) {
        let is_global = mode(self.request).starts_with("global");
        let mut placement = Placement {
            strategy: Some(if is_global { Strategy::Global } else { Strategy::Spread }),
            max_per_node: amount(&rules["MaxReplicas"]).filter(|_| !is_global).map(saturated),
            ..Placement::default()
        };
        for constraint in items(&rules["Constraints"]) {
            placement.constraints.push(self.constraint(text(constraint)));
        }
        let generic = items(&self.task()["Resources"]["Reservations"]["GenericResources"]);
        for resource in generic.iter().filter(|it| !is_gpu_count(it)).take(MAX_RULES) {
            placement.constraints.push(self.resource_constraint(resource));
        }
        for preference in items(&rules["Preferences"]).iter().take(MAX_RULES) {
            let descriptor = text(&preference["Spread"]["SpreadDescriptor"]);
            if Attribute::parse(descriptor).is_ok() {
                placement.spread_over.push(descriptor.to_owned());
            } else {
                let descriptor = excerpt(descriptor);
                self.warnings.push(format!(
                    "spread={descriptor} has no effect, as in Swarm; write spread=node.labels.{descriptor}"
                ));
            }
        }
        // Clients list every manifest of the image, including attestations, whose platform is
        // `unknown`.
        for platform in items(&rules["Platforms"]).iter().filter(|it| it["OS"] != "unknown") {
            let parts = [text(&platform["OS"]), text(&platform["Architecture"])];
            placement.platforms.push(parts.join("/").trim_matches('/').to_owned());
        }
        placement.platforms.sort_unstable();
        placement.platforms.dedup();
        if placement.platforms.first().is_some_and(String::is_empty) {
            placement.platforms.clear();
        }
        self.spec.placement = Some(placement);
    }

    /// Nodes advertise no generic resources, so a node label stands for each.
    fn resource_constraint(&mut self, resource: &Value) -> String {
        let named = &resource["NamedResourceSpec"];
        let kind = text(if named.is_object() {
            &named["Kind"]
        } else {
            &resource["DiscreteResourceSpec"]["Kind"]
        });
        self.warnings.push(format!(
            "the generic resource {0} is not counted: tasks run on the nodes with the label {0}; limit them with \
             --replicas-max-per-node",
            excerpt(kind)
        ));
        match named["Value"].as_str() {
            Some(value) => self.constraint(&format!("node.labels.{kind}=={value}")),
            None => format!("node.labels.{kind}==*"),
        }
    }

    fn constraint(&mut self, rule: &str) -> String {
        let split = |operator| {
            rule.split_once(operator).map(|(key, value)| (key.trim(), operator, value.trim()))
        };
        let Some((key, operator, value)) = split("==").or_else(|| split("!=")) else {
            self.refuse(format!("constraint expected one operator from ==, !=: {rule}"));
            return rule.to_owned();
        };
        if key.eq_ignore_ascii_case("node.id") {
            // An unknown id is used as the name. It matches no node either way.
            let name = self.names.node(&value.to_ascii_lowercase());
            return format!("node.name{operator}{}", name.as_deref().unwrap_or(value));
        }
        if !value.contains('*') && !value.starts_with('/') {
            return format!("{key}{operator}{value}");
        }
        // Swarm has no wildcards or regular expressions, so escape the value to match it literally.
        let escape = |c: char| {
            if c.is_ascii_punctuation() { format!("\\x{:02x}", c as u8) } else { c.into() }
        };
        format!("{key}{operator}/(?i)^{}$/", value.chars().map(escape).collect::<String>())
    }
}
