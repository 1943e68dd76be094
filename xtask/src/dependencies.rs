//! The packages compiled into the binary, as resolved by cargo.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::{
    program::TargetArchitecture,
    run::{cargo, output},
};

/// A package that is compiled into the binary.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Package {
    /// Its name.
    pub(crate) name: String,
    /// Its version.
    pub(crate) version: String,
    /// Its licence, as an SPDX expression.
    pub(crate) licence: String,
    /// Its repository URL.
    pub(crate) repository: Option<String>,
    /// Whether it is a member of this workspace.
    pub(crate) is_own: bool,
    /// The directory with its unpacked source.
    pub(crate) folder: PathBuf,
    /// Its direct dependencies, by [`Package::url`].
    pub(crate) needs: BTreeSet<String>,
}

impl Package {
    /// Returns the package URL (purl).
    pub(crate) fn url(&self) -> String {
        url(&self.name, &self.version)
    }
}

fn url(name: &str, version: &str) -> String {
    // The `+` of build metadata must be escaped in URLs.
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

/// Returns `smr` followed by all its dependencies, sorted, on any of these architectures. Cargo
/// downloads any that are not cached.
pub(crate) fn smr_packages(machines: &[&TargetArchitecture]) -> Result<Vec<Package>> {
    let platforms = machines.iter().flat_map(|machine| ["--filter-platform", machine.triple]);
    let text =
        output(cargo().args(["metadata", "--format-version", "1", "--locked"]).args(platforms))?;
    let metadata = serde_json::from_str(&text).context("output of `cargo metadata`")?;
    resolve(&metadata, "smr")
}

/// Returns `root` and its transitive dependencies, excluding dev and build dependencies.
fn resolve(metadata: &Value, root: &str) -> Result<Vec<Package>> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let packages: BTreeMap<String, Value> =
        list(&metadata["packages"]).into_iter().map(|it| (text(&it["id"]), it)).collect();
    let nodes: BTreeMap<String, Value> =
        list(&metadata["resolve"]["nodes"]).into_iter().map(|it| (text(&it["id"]), it)).collect();
    let is_root = |package: &&Value| package["name"] == root && package["source"] == Value::Null;
    let Some(first) = packages.values().find(is_root) else { bail!("no package `{root}` here") };
    let mut found = BTreeMap::new();
    let mut open = vec![text(&first["id"])];
    while let Some(id) = open.pop() {
        if found.contains_key(&id) {
            continue;
        }
        let package = packages.get(&id).with_context(|| format!("no package `{id}`"))?;
        let is_normal = |dependency: &Value| {
            list(&dependency["dep_kinds"]).iter().any(|kind| kind["kind"] == Value::Null)
        };
        let needs: Vec<String> = list(&nodes[&id]["deps"])
            .iter()
            .filter(|dependency| is_normal(dependency))
            .map(|dependency| text(&dependency["pkg"]))
            .collect();
        let manifest = PathBuf::from(text(&package["manifest_path"]));
        let of = |id: &String| url(&text(&packages[id]["name"]), &text(&packages[id]["version"]));
        found.insert(
            id,
            Package {
                name: text(&package["name"]),
                version: text(&package["version"]),
                // Convert the legacy `/` syntax to SPDX.
                licence: text(&package["license"]).replace(" / ", " OR ").replace('/', " OR "),
                repository: package["repository"].as_str().map(str::to_owned),
                is_own: package["source"] == Value::Null,
                folder: manifest.parent().context("a manifest is in a folder")?.to_owned(),
                needs: needs.iter().map(of).collect(),
            },
        );
        open.extend(needs);
    }
    let mut sorted: Vec<Package> = found.into_values().collect();
    sorted.sort_by(|a, b| (a.name != root, a).cmp(&(b.name != root, b)));
    Ok(sorted)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_is_compiled_in_counts() {
        let package = |name: &str, source: Value| {
            json!({"id": name, "name": name, "version": "1.0.0+a", "license": "MIT/Apache-2.0",
                   "source": source, "repository": null, "manifest_path": format!("/s/{name}/Cargo.toml")})
        };
        let needs = |name: &str, kind: Value| json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
        let registry = json!("registry");
        let metadata = json!({
            "packages": [package("smr", Value::Null), package("lib", registry.clone()),
                         package("test", registry.clone()), package("script", registry)],
            "resolve": {"nodes": [
                {"id": "smr", "deps": [needs("lib", Value::Null), needs("test", json!("dev"))]},
                {"id": "lib", "deps": [needs("script", json!("build"))]},
                {"id": "test", "deps": []}, {"id": "script", "deps": []},
            ]},
        });
        let found = resolve(&metadata, "smr").unwrap();
        let names: Vec<&str> = found.iter().map(|package| package.name.as_str()).collect();
        assert_eq!(names, ["smr", "lib"]);
        assert_eq!(found[0].needs, BTreeSet::from(["pkg:cargo/lib@1.0.0%2Ba".to_owned()]));
        assert_eq!(found[1].licence, "MIT OR Apache-2.0");
        assert!(found[0].is_own && !found[1].is_own);
    }
}
