//! The rules about what the cluster shows its users.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{
    Expectation, Judge, Rule, Seen, Violation, elements, names, require, service_key, text,
};
use crate::{project::Project, ways::Way};

impl Judge<'_> {
    fn output(&self, line: &str) -> Result<String, Violation> {
        match self.operator.look(line) {
            Ok(output) if output.code == 0 => Ok(output.stdout),
            other => Err(Violation::new(Rule::WrongView, format!("`{line}` gave {other:?}"))),
        }
    }

    /// Compares the cluster's lists with the containers that run on the nodes that are present.
    pub(super) fn check_views(
        &self,
        projects: &[Project],
        running: &[Seen],
        expectation: &Expectation,
    ) -> Result<(), Violation> {
        let list: Value =
            serde_json::from_str(&self.output("smrctl ps -o json")?).unwrap_or_default();
        let absent = expectation.absent.map(|host| format!("n{host}"));
        let mut ready = BTreeSet::new();
        for replica in elements(&list["items"]).chain(elements(&list)) {
            let describe = || {
                format!(
                    "{} on `{}` is {} with the reason {}",
                    replica["key"],
                    text(&replica["node"]),
                    replica["state"],
                    replica["reason"]
                )
            };
            if replica["ready"] != true {
                require(absent.is_some(), Rule::WrongView, describe)?;
                let is_explained = replica["state"] == "stopped"
                    || !text(&replica["reason"]["message"]).is_empty();
                require(is_explained, Rule::NoReason, describe)?;
            } else if replica["node"].as_str() != absent.as_deref() {
                let container = running.iter().find(|it| replica["containerId"] == it.id);
                require(container.is_some(), Rule::WrongView, || {
                    describe() + ", but does not run"
                })?;
                ready.extend(container.map(|it| &it.id));
            }
        }
        let hidden: Vec<&Seen> = running.iter().filter(|it| !ready.contains(&it.id)).collect();
        require(hidden.is_empty(), Rule::WrongView, || format!("`ps` lacks {}", names(hidden)))?;
        if absent.is_none() {
            self.output("smrctl health")?;
            let mut stacks = projects.iter().filter(|it| it.way == Way::Stack && it.is_deployed);
            stacks.try_for_each(|stack| self.check_services(stack, running))?;
        }
        Ok(())
    }

    /// Checks the counts that `docker service ls` shows.
    fn check_services(&self, stack: &Project, running: &[Seen]) -> Result<(), Violation> {
        let list = self
            .operator
            .cluster_api()
            .call("GET", "/services?status=true", None)
            .unwrap_or_default();
        for service in &stack.services {
            let name = format!("{}_{}", stack.name, service.name);
            let key = service_key(&stack.name, service.application.name);
            let count = running.iter().filter(|it| it.service == key).count();
            let status = elements(&list)
                .find(|it| it["Spec"]["Name"] == name)
                .map(|it| &it["ServiceStatus"]);
            let is_right =
                status.is_some_and(|it| it["RunningTasks"] == count && it["DesiredTasks"] == count);
            require(is_right, Rule::WrongView, || {
                format!("{name} has {count} tasks, but is listed with {status:?}")
            })?;
        }
        Ok(())
    }

    /// Checks that a removed project has no containers, networks or objects.
    pub(crate) fn check_removed(&self, project: &str) -> Result<(), Violation> {
        let containers = self.containers().into_iter().filter(|it| it.project == project);
        let mut left: Vec<String> = containers.map(|it| it.name).collect();
        for host in self.rig.hosts() {
            let networks = host.docker().call("GET", "/networks", None).unwrap_or_default();
            let own = elements(&networks)
                .map(|it| text(&it["Name"]))
                .filter(|it| it.starts_with(project));
            left.extend(own.map(|name| format!("network {name} on n{}", host.number())));
        }
        if left.is_empty() {
            let objects = self.output("for kind in containers network secret resource; do smrctl list $kind -o name; done")?;
            left.extend(
                objects.lines().filter(|it| it.contains(&format!("/{project}"))).map(str::to_owned),
            );
        }
        require(left.is_empty(), Rule::Leftover, || format!("{project} has left {left:?}"))
    }
}
