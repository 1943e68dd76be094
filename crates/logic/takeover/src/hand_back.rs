//! Finds where Compose would look elsewhere for a project's data than its replicas do.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_compose::service_object_name;
use smr_model::{is_same_path, is_system_path, project_group};

use crate::Refusal;

/// A volume or a path that a replica mounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedMount {
    /// The name of its `containers` object.
    pub object: String,
    /// The name of a volume, or an absolute path on the host.
    pub source: String,
    /// The path in the container.
    pub target: String,
    /// Whether the replica only reads it.
    pub is_read_only: bool,
}

/// A project as Compose would run it.
#[derive(Debug, Clone, Copy)]
pub struct HandBack<'a> {
    /// The output of `docker compose config --format json`.
    pub config: &'a Value,
}

impl<'a> HandBack<'a> {
    /// Returns the project's name.
    pub fn project(self) -> &'a str {
        self.config["name"].as_str().unwrap_or_default()
    }

    /// Returns the name and the description of the service that has become this object.
    pub fn service(self, object: &str) -> Option<(&'a String, &'a Value)> {
        let group = project_group(self.project());
        self.config["services"]
            .as_object()?
            .iter()
            .find(|(name, _)| service_object_name(&group, name) == object)
    }

    /// Returns the reference by which Compose finds the image of this object's service.
    pub fn image(self, object: &str) -> Option<String> {
        let (name, service) = self.service(object)?;
        Some(
            service["image"]
                .as_str()
                .map_or_else(|| format!("{}-{name}", self.project()), str::to_owned),
        )
    }

    /// Returns a line for each variable that Compose would give another value than this container has.
    ///
    /// # Errors
    /// Refuses one that would become empty, as when the apply had an `--env-file` that is now forgotten.
    pub fn changed_variables(
        self,
        object: &str,
        inspection: &Value,
    ) -> Result<Vec<String>, Refusal> {
        let running = inspection["Config"]["Env"].as_array().into_iter().flatten();
        let mut lines = Vec::new();

        for (name, before) in running.filter_map(|variable| variable.as_str()?.split_once('=')) {
            let Some(after) = self.service(object).and_then(|it| it.1["environment"].get(name))
            else {
                continue;
            };
            let after = after.as_str().unwrap_or_default();

            if after.is_empty() && !before.is_empty() {
                return Err(Refusal::new(
                    format!("Compose would start `{object}` with an empty `{name}`"),
                    "put the project's variables into `.env`, or give the `--env-file` and `--set` of its apply",
                ));
            }
            // Some versions of Compose print a `$` doubled.
            if after != before && after.replace("$$", "$") != before {
                lines.push(format!("{object}: `{name}` differs from the running container's"));
            }
        }
        Ok(lines)
    }

    /// Returns the volume or path that Compose would mount, unless that is a new anonymous volume.
    fn source(self, service: &'a Value, target: &str) -> Option<&'a str> {
        let is_here =
            |mount: &&Value| mount["target"].as_str().is_some_and(|it| is_same_path(it, target));
        let mount = service["volumes"].as_array()?.iter().find(is_here)?;

        let source = mount["source"].as_str()?;
        if mount["type"] == "volume" {
            self.config["volumes"][source]["name"].as_str()
        } else {
            Some(source)
        }
    }

    /// Returns the text of an override file that gives Compose the data of these mounts, if it needs one.
    ///
    /// # Errors
    /// Refuses a service whose replicas have different data at one path, which Compose cannot express.
    pub fn override_file(self, used: &[UsedMount]) -> Result<Option<String>, Refusal> {
        let mut by_service = BTreeMap::<&String, BTreeMap<&str, &UsedMount>>::new();

        for mount in used.iter().filter(|it| !is_system_path(&it.source, it.is_read_only)) {
            let Some((name, service)) = self.service(&mount.object) else { continue };
            if self.source(service, &mount.target).is_some_and(|it| is_same_path(it, &mount.source))
            {
                continue;
            }

            let earlier = by_service.entry(name).or_default().insert(&mount.target, mount);
            if earlier.is_some_and(|earlier| earlier.source != mount.source) {
                let service = format!("{}/{}", project_group(self.project()), mount.object);
                return Err(Refusal::new(
                    format!(
                        "each replica of `{service}` has its own volume at `{}`, which Compose cannot mount",
                        mount.target
                    ),
                    "apply the project with one replica of it first; the other volumes are kept",
                ));
            }
        }
        Ok((!by_service.is_empty()).then(|| override_text(&by_service)))
    }
}

/// Writes every value as JSON, which is YAML too, so that a path stays text.
fn override_text(by_service: &BTreeMap<&String, BTreeMap<&str, &UsedMount>>) -> String {
    let literal = |text: &str| json!(text.replace('$', "$$"));
    let mut lines = vec![
        "# Where the data was when smr handed this project back.".to_owned(),
        "services:".to_owned(),
    ];
    let mut volumes = BTreeMap::new();

    for (name, mounts) in by_service {
        lines.extend([format!("  {}:", json!(name)), "    volumes:".to_owned()]);

        for UsedMount { source, target, is_read_only, .. } in mounts.values() {
            let kind = if source.starts_with('/') { "bind" } else { "volume" };
            let access = if *is_read_only { ", read_only: true" } else { "" };
            let key = if kind == "bind" { source.clone() } else { format!("kept-{source}") };

            lines.push(format!(
                "      - {{type: {kind}, source: {}, target: {}{access}}}",
                literal(&key),
                literal(target)
            ));
            volumes.extend((kind == "volume").then_some((key, source)));
        }
    }

    lines.extend((!volumes.is_empty()).then(|| "volumes:".to_owned()));
    for (key, name) in volumes {
        lines.push(format!("  {}: {{external: true, name: {}}}", json!(key), json!(name)));
    }
    lines.join("\n") + "\n"
}
