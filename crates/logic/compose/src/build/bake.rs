//! Writes the JSON file for one run of `docker buildx bake`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    BuildPlan, all_bases,
    target::{SecretSource, Target},
};

/// The first version of buildx, as major and minor number, whose Bake reads a field. Earlier ones
/// would ignore it.
const FIELD_VERSIONS: [(&str, (u32, u32)); 5] = [
    ("shm-size", (0, 13)),
    ("ulimits", (0, 13)),
    ("network", (0, 17)),
    ("entitlements", (0, 17)),
    ("extra-hosts", (0, 25)),
];

/// An image that Bake loads into the user's engine.
#[derive(Debug, Clone, Copy)]
pub struct BakeOutput<'a> {
    /// What to build.
    pub plan: &'a BuildPlan,
    /// The platform; that of the builder if `None`.
    pub platform: Option<&'a str>,
    /// The tag that the image gets.
    pub tag: &'a str,
}

/// The input of `docker buildx bake`.
#[derive(Debug, Clone, Default)]
pub struct BakeFile {
    targets: BTreeMap<String, Value>,
    /// The targets that are loaded. The others are only their bases.
    outputs: Vec<String>,
    /// The variables that hold the values of secrets.
    pub environment: BTreeMap<String, String>,
    /// The entitlements that the command must allow.
    pub entitlements: BTreeSet<String>,
}

impl BakeFile {
    /// Creates a file that builds all `outputs` in parallel.
    pub fn new(outputs: &[BakeOutput<'_>]) -> Self {
        let mut file = Self::default();
        for BakeOutput { plan, platform, tag } in outputs {
            let target = file.add(&plan.target, &plan.targets[&plan.target], *platform);
            target["tags"] = json!([tag]);
            target["output"] = json!(["type=docker"]);
            file.outputs.push(plan.target.clone());
        }

        for BakeOutput { plan, platform, .. } in outputs {
            for name in all_bases(&plan.targets, &plan.target) {
                let Some(base) = plan.targets.get(name) else { continue };
                if !file.targets.contains_key(name) {
                    let platform = match &base.platforms[..] {
                        [only] => Some(only.as_str()),
                        _ => *platform,
                    };
                    file.add(name, base, platform)["output"] = json!(["type=cacheonly"]);
                }
            }
        }
        file
    }

    fn add(&mut self, name: &str, target: &Target, platform: Option<&str>) -> &mut Value {
        let mut secrets = Vec::new();
        for (id, source) in &target.secrets {
            let source = match source {
                SecretSource::File(path) => csv_field("src", path),
                SecretSource::Value(value) => {
                    let variable = format!("SMR_BUILD_SECRET_{}", self.environment.len());
                    self.environment.insert(variable.clone(), value.clone());
                    format!("type=env,env={variable}")
                }
            };
            secrets.push(format!("{},{source}", csv_field("id", id)));
        }
        self.entitlements.extend(target.entitlements.iter().cloned());

        let mut value = json!(target);
        value["secret"] = json!(secrets);
        value["platforms"] = json!(Vec::from_iter(platform));
        // With the containerd store, attestations give each build of the same source another id.
        value["attest"] = json!(["type=provenance,disabled=true"]);
        if let Value::Object(fields) = &mut value {
            fields.retain(|_, field| !is_unset(field));
        }
        self.targets.entry(name.to_owned()).or_insert(value)
    }

    /// Returns a field that this version of buildx would ignore, with the version that reads it.
    pub fn field_unknown_to(&self, version: (u32, u32)) -> Option<(&'static str, (u32, u32))> {
        FIELD_VERSIONS.into_iter().find(|(field, needed)| {
            version < *needed && self.targets.values().any(|target| target.get(field).is_some())
        })
    }

    /// Returns the text of the file.
    pub fn text(&self) -> String {
        let file = json!({"group": {"default": {"targets": self.outputs}}, "target": self.targets});
        // Bake reads every string as a template, and the structure of JSON has neither pair.
        let text = file.to_string().replace("${", "$${").replace("%{", "%%{");
        // It first tries its input as a Compose file, and would warn about each `$NAME`. No YAML begins with a tab.
        format!("\t{text}")
    }
}

fn is_unset(value: &Value) -> bool {
    [json!(""), json!([]), json!({}), json!(false)].contains(value)
}

fn csv_field(name: &str, value: &str) -> String {
    if value.contains([',', '"']) {
        format!("\"{name}={}\"", value.replace('"', "\"\""))
    } else {
        format!("{name}={value}")
    }
}
