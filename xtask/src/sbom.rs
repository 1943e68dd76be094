//! The binary's software bill of materials, in CycloneDX format.

use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{
    cross,
    dependencies::Package,
    program::{AMD64, TargetArchitecture},
    run::output,
};

/// Name of the file.
pub(crate) const FILE: &str = "smr.cdx.json";

/// Returns the name of the file in a release, which has one for each architecture.
pub(crate) fn release_file(machine: &TargetArchitecture) -> String {
    if machine == AMD64 { FILE.to_owned() } else { format!("smr-{}.cdx.json", machine.oci) }
}

/// Returns the SBOM. It has no timestamp or serial number, so it is reproducible.
pub(crate) fn document(
    packages: &[Package],
    version: &str,
    machine: &TargetArchitecture,
) -> Result<String> {
    let (smr, others) = packages.split_first().context("no packages")?;
    let mut program = component(smr);
    program["type"] = "application".into();
    program["version"] = version.into();
    let mut libraries: Vec<Value> = others.iter().map(component).collect();
    libraries.push(c_library(machine)?);
    let dependencies: Vec<Value> = packages
        .iter()
        .map(|package| json!({ "ref": package.url(), "dependsOn": package.needs }))
        .collect();
    let document = json!({
        "$schema": "http://cyclonedx.org/schema/bom-1.5.schema.json",
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": program },
        "components": libraries,
        "dependencies": dependencies,
    });
    Ok(format!("{}\n", serde_json::to_string_pretty(&document)?))
}

fn component(package: &Package) -> Value {
    let mut component = json!({
        "type": "library",
        "bom-ref": package.url(),
        "name": package.name,
        "version": package.version,
        "licenses": [{ "expression": package.licence }],
        "purl": package.url(),
    });
    if let Some(repository) = &package.repository {
        component["externalReferences"] = json!([{ "type": "vcs", "url": repository }]);
    }
    component
}

/// Returns the component for the C library that a static binary built on this machine contains.
fn c_library(machine: &TargetArchitecture) -> Result<Value> {
    let message = if machine.is_cross() {
        cross::c_library_version()?
    } else {
        output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?
    };
    let version = message.trim().trim_start_matches("glibc ");
    let url = format!("pkg:generic/glibc@{version}");
    Ok(json!({
        "type": "library",
        "bom-ref": url,
        "name": "glibc",
        "version": version,
        "licenses": [{ "expression": "LGPL-2.1-or-later" }],
        "purl": url,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_have_their_licence_and_their_url() {
        let package = |name: &str, needs: &[&str]| Package {
            name: name.to_owned(),
            version: "1.2.3".to_owned(),
            licence: "MIT OR Apache-2.0".to_owned(),
            repository: Some(format!("https://example.com/{name}")),
            is_own: name == "smr",
            folder: "/".into(),
            needs: needs.iter().map(|name| format!("pkg:cargo/{name}@1.2.3")).collect(),
        };
        let packages = [package("smr", &["lib"]), package("lib", &[])];
        let text = document(&packages, "1.2.3-rack.7", AMD64).unwrap();
        let read: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(read["metadata"]["component"]["version"], "1.2.3-rack.7");
        let lib = &read["components"][0];
        assert_eq!(lib["purl"], "pkg:cargo/lib@1.2.3");
        assert_eq!(lib["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(read["dependencies"][0]["dependsOn"][0], lib["bom-ref"]);
        assert_eq!(text, document(&packages, "1.2.3-rack.7", AMD64).unwrap());
        assert_eq!(read["components"][1]["name"], "glibc");
    }
}
