//! Compares what an old container runs with its service in the file.
//!
//! The file is often not the one that Compose ran: a laptop lacks the server's `.env`, or a second `-f` is forgotten.

use std::collections::BTreeSet;

use serde_json::Value;
use smr_compose::escape_template;
use smr_model::{full_image_name, published_ports, spec::PullPolicy};

use super::{ComposeProject, MATCH_FIRST, Replacement, service_of};
use crate::{Plan, Refusal};

/// Returns the texts of a list, spelled as in a definition.
fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(escape_template).collect()
}

fn variable_name(variable: &str) -> &str {
    variable.split('=').next().unwrap_or_default()
}

fn specific_address(address: &str) -> Option<&str> {
    Some(address).filter(|it| !matches!(*it, "" | "0.0.0.0"))
}

impl ComposeProject<'_> {
    /// Keeps the image that runs, names what would differ in the new container, and refuses what it would lose.
    pub(super) fn match_process(self, replacement: &Replacement<'_>, plan: &mut Plan) {
        let Replacement { old, object, .. } = replacement;
        self.match_image(replacement, plan);

        if !old.is_running {
            plan.lines.push(format!("{object}: is stopped now, and will start"));
        }
        plan.lines
            .extend(self.differences(replacement).into_iter().map(|it| format!("{object}: {it}")));

        let losses = self.losses(replacement);
        if !losses.is_empty() {
            let files = &self.inspection(old)["Config"]["Labels"]["com.docker.compose.project.config_files"];
            let files =
                files.as_str().map(|it| format!("; it has read {}", it.replace(',', " and ")));

            plan.refusals.push(Refusal::new(
                format!(
                    "container `{}` has {}, which the file does not give it",
                    old.name,
                    losses.join(" and ")
                ),
                format!("{MATCH_FIRST}{}", files.unwrap_or_default()),
            ));
        }
    }

    fn match_image(self, Replacement { old, object, spec, .. }: &Replacement<'_>, plan: &mut Plan) {
        let before = self.inspection(old)["Config"]["Image"].as_str().unwrap_or_default();
        let after = spec.image_reference();
        let kept = plan.record.kept.services.entry((*object).to_owned()).or_default();

        if full_image_name(before) != full_image_name(&after) {
            plan.lines.push(format!("{object}: its image changes from `{before}` to `{after}`"));
        } else if !after.contains('@')
            && (self.image_ids.get(&after) != Some(&old.image_id)
                || spec.pull_policy == PullPolicy::Always)
        {
            kept.image_id = Some(old.image_id.clone());
            plan.lines.push(format!(
                "{object}: keeps the image that it runs, whatever `{after}` means by now"
            ));
        }
    }

    /// Names what changes. The values of variables and commands may be secret.
    fn differences(self, Replacement { old, spec, .. }: &Replacement<'_>) -> Vec<String> {
        let config = &self.inspection(old)["Config"];
        let variables = texts(&config["Env"]);

        let changed = spec.envs.iter().filter(|it| !variables.contains(it));
        let mut found: Vec<_> = changed
            .map(|it| format!("`{}` differs from the running container's", variable_name(it)))
            .collect();

        let count = self.containers().filter(|it| service_of(it) == service_of(old)).count();
        if !spec.is_global() && count != spec.replica_count() as usize {
            found.push(format!(
                "has {count} containers now, and the file asks for {}",
                spec.replica_count()
            ));
        }

        if let Some(name) = config["Hostname"]
            .as_str()
            .filter(|_| spec.network_mode == "host" && spec.engine.hostname.is_empty())
        {
            found.push(format!(
                "its host name is no longer the server's; `hostname: {name}` keeps it"
            ));
        }

        // A container's description also has what its image sets.
        let Some(image) = self.inspections.get(&old.image_id).map(|it| &it["Config"]) else {
            return found;
        };
        let of_image = texts(&image["Env"]);
        let of_file: BTreeSet<_> = spec.envs.iter().map(|it| variable_name(it)).collect();

        let own = variables.iter().filter(|it| it.contains('=') && !of_image.contains(it));
        let lost = own.map(|it| variable_name(it)).filter(|name| !of_file.contains(name));
        found.extend(
            lost.map(|name| {
                format!("`{name}` is set in the running container, and not in the file")
            }),
        );

        let has_own_command = !spec.args.is_empty() || !spec.entrypoint.is_empty();
        let command = if has_own_command { spec.args.clone() } else { texts(&image["Cmd"]) };
        if command != texts(&config["Cmd"]) {
            found.push("its command differs from the running container's".to_owned());
        }
        found
    }

    /// Names the published ports and the protections that the new container would not have.
    fn losses(self, Replacement { old, spec, .. }: &Replacement<'_>) -> Vec<String> {
        let inspection = self.inspection(old);
        let mut losses = Vec::new();

        let wanted: Vec<_> = published_ports(&spec.ports).collect();
        let by_port = inspection["HostConfig"]["PortBindings"].as_object().into_iter().flatten();
        for binding in by_port.filter_map(|(_, bindings)| bindings.as_array()).flatten() {
            let port = binding["HostPort"].as_str().and_then(|it| it.parse::<u16>().ok());
            let Some(port) = port.filter(|port| *port != 0) else { continue };
            let address = specific_address(binding["HostIp"].as_str().unwrap_or_default());

            if !wanted
                .iter()
                .any(|it| it.host == Some(port) && specific_address(&it.host_ip) == address)
            {
                let place = address.map(|it| format!(" on {it} only")).unwrap_or_default();
                losses.push(format!("the port {port}{place}"));
            }
        }

        let user = inspection["Config"]["User"].as_str().unwrap_or_default();
        let image = self.inspections.get(&old.image_id);
        let is_own_user =
            image.is_some_and(|it| it["Config"]["User"].as_str().unwrap_or_default() != user);
        if is_own_user && spec.user != user {
            losses.push(format!("the user `{user}`"));
        }

        if inspection["HostConfig"]["ReadonlyRootfs"] == true && !spec.read_only {
            losses.push("`read_only`".to_owned());
        }
        losses
    }
}
