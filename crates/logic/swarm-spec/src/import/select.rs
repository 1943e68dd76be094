//! Narrows an import to some stacks.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Swarm, items, text};
use crate::identity::STACK_LABEL;

/// Returns the ids, or for networks perhaps names, of what a service uses.
fn references(service: &Value) -> impl Iterator<Item = &str> {
    let task = &service["Spec"]["TaskTemplate"];
    let of = |list, field: &'static str| items(list).iter().map(move |item| text(&item[field]));

    of(&task["Networks"], "Target")
        .chain(of(&task["ContainerSpec"]["Secrets"], "SecretID"))
        .chain(of(&task["ContainerSpec"]["Configs"], "ConfigID"))
}

impl Swarm {
    /// Keeps only the services of these stacks, and what they have or use. No name selects everything.
    ///
    /// # Errors
    /// A message and a hint, if a stack does not exist or another service shares one of the networks.
    pub fn select_stacks(&mut self, stacks: &[String]) -> Result<(), (String, String)> {
        if stacks.is_empty() {
            return Ok(());
        }
        let is_selected =
            |labels: &Value| stacks.iter().any(|stack| labels[STACK_LABEL] == **stack);

        let (services, others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.services)
            .into_iter()
            .partition(|it| is_selected(&it["Spec"]["Labels"]));
        if let Some(stack) = stacks
            .iter()
            .find(|stack| services.iter().all(|it| it["Spec"]["Labels"][STACK_LABEL] != **stack))
        {
            return Err((
                format!("the Swarm has no stack `{stack}`"),
                "`docker stack ls` lists them".to_owned(),
            ));
        }

        let used: BTreeSet<&str> = services.iter().flat_map(references).collect();
        for list in [&mut self.secrets, &mut self.configs] {
            list.retain(|it| used.contains(text(&it["ID"])) || is_selected(&it["Spec"]["Labels"]));
        }
        self.networks.retain(|it| {
            used.contains(text(&it["Id"]))
                || used.contains(text(&it["Name"]))
                || is_selected(&it["Labels"])
        });

        for network in self.networks.iter().filter(|it| it["Driver"] == "overlay") {
            let is_user = |service: &&Value| {
                references(service).any(|it| network["Id"] == it || network["Name"] == it)
            };
            if let Some(other) = others.iter().find(is_user) {
                let message = format!(
                    "`{}` uses the network `{}` too",
                    text(&other["Spec"]["Name"]),
                    text(&network["Name"])
                );
                return Err((
                    message,
                    "add its stack with another `--stack`, or leave `--stack` out".to_owned(),
                ));
            }
        }

        self.tasks.retain(|task| services.iter().any(|service| service["ID"] == task["ServiceID"]));
        self.services = services;
        Ok(())
    }
}
