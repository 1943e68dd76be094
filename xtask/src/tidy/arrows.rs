//! Rules for dependencies between crates and on external libraries.

use std::path::Path;

use serde_json::Value;

use super::layers::{LAYERS, PURE, layer_of};

/// The only drivers that other drivers may use. `node` connects the rest through traits.
const SHARED_DRIVERS: &[&str] = &["smr-listener", "smr-host", "smr-https"];

/// Crates that also run where no node does. Above the drivers they use only each other.
const CLIENTS: &[&str] = &[
    "smr-client",
    "smr-cli-runtime",
    "smr-dashboard",
    "smr-ctl",
    "smr-prepare",
    "smr-machines",
    "smrctl",
    "smr-cli",
];

/// A crate of the product.
#[derive(Clone, Copy)]
struct Crate<'a> {
    name: &'a str,
    layer: &'static str,
}

/// Packages that are not part of the product; nothing in the product may use them.
const DEV_ONLY: &[&str] =
    &["xtask", "smr-integration", "smr-bench", "smr-drills", "smr-testkit", "smr-sim"];

/// Libraries restricted to certain crates, so that they can be replaced in one place.
const RESERVED: &[(&str, &[&str])] = &[
    ("openraft", &["smr-store"]),
    ("sled", &["smr-store"]),
    ("bollard", &["smr-engine"]),
    ("rcgen", &["smr-pki"]),
    ("instant-acme", &["smr-acme"]),
    ("git2", &["smr-git"]),
    ("russh", &["smr-git"]),
    ("axum", &["smr-server", "smr-dashboard"]),
    ("utoipa-axum", &["smr-server"]),
    ("clap", &["smr-cli-runtime", "smrctl", "smr-cli", "smr"]),
    ("clap_complete", &["smr-cli-runtime", "smrctl"]),
    ("clap_mangen", &["smr-cli", "smr"]),
    ("anyhow", &["smr-node", "smr-network", "smr-upgrade", "smr"]),
];

/// Libraries forbidden in the pure layers: runtimes, networking, disk access and randomness.
const IMPURE: &[&str] = &[
    "tokio",
    "tokio-util",
    "tokio-stream",
    "tokio-rustls",
    "tokio-tungstenite",
    "axum",
    "hyper",
    "hyper-util",
    "reqwest",
    "bollard",
    "openraft",
    "sled",
    "rustls",
    "ring",
    "rcgen",
    "notify",
    "tower",
    "tower-http",
    "rand",
    "fs2",
    "rustix",
    "tempfile",
    "tun",
    "git2",
    "crossterm",
];

/// Reports forbidden dependencies. Only direct, normal dependencies of product crates count.
pub(super) fn problems(metadata: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let name = package["name"].as_str().unwrap_or_default();
        if DEV_ONLY.contains(&name) {
            continue;
        }
        let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
        let Some(layer) = manifest.parent().and_then(layer_of) else {
            problems.push(format!(
                "crate `{name}` is in no layer; move it to `crates/LAYER/`, one of {}",
                LAYERS.join(", ")
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            // A normal dependency has no kind; the others are `dev` and `build`.
            if dependency["kind"].is_null() {
                let other = dependency["name"].as_str().unwrap_or_default();
                let own = Crate { name, layer };
                let complaint = match dependency["path"]
                    .as_str()
                    .and_then(|it| layer_of(it.as_ref()))
                {
                    _ if DEV_ONLY.contains(&other) => Some("that is a development tool".to_owned()),
                    Some(layer) => crate_complaint(own, Crate { name: other, layer }),
                    None => library_complaint(own, other),
                };
                problems
                    .extend(complaint.map(|why| {
                        format!("crate `{name}` ({layer}) depends on `{other}`: {why}")
                    }));
            }
        }
    }
    problems
}

fn crate_complaint(own: Crate<'_>, other: Crate<'_>) -> Option<String> {
    let height = |layer| LAYERS.iter().position(|it| *it == layer);
    if height(other.layer) > height(own.layer) {
        return Some(format!("that is in the higher layer `{}`", other.layer));
    }
    if own.layer == "drivers" && other.layer == "drivers" && !SHARED_DRIVERS.contains(&other.name) {
        return Some(format!("drivers share only {}", SHARED_DRIVERS.join(" and ")));
    }
    let is_node_part = height(other.layer) > height("drivers") && !CLIENTS.contains(&other.name);
    (is_node_part && CLIENTS.contains(&own.name))
        .then(|| "clients reach a node only through its API".to_owned())
}

fn library_complaint(own: Crate<'_>, library: &str) -> Option<String> {
    if PURE.contains(&own.layer) && IMPURE.contains(&library) {
        return Some("this layer does no I/O, and has no clock and no runtime".to_owned());
    }
    let (_, holders) = RESERVED.iter().find(|(reserved, _)| *reserved == library)?;
    (!holders.contains(&own.name)).then(|| format!("only {} may use it", holders.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A crate is written as `LAYER/NAME`, a library as its name.
    fn check(own: &str, other: &str, kind: Option<&str>, complains: bool) {
        let name =
            |it: &str| it.split_once('/').map_or(it.to_owned(), |(_, it)| format!("smr-{it}"));
        let path = other.contains('/').then(|| format!("/x/crates/{other}"));
        let metadata = json!({"packages": [{
            "name": name(own),
            "manifest_path": format!("/x/crates/{own}/Cargo.toml"),
            "dependencies": [{"name": name(other), "kind": kind, "path": path}],
        }]});
        let found = problems(&metadata);
        assert_eq!(!found.is_empty(), complains, "{own} -> {other}: {found:?}");
    }

    #[test]
    fn dependencies_point_to_lower_layers() {
        check("drivers/store", "logic/state", None, false);
        check("logic/state", "drivers/store", None, true);
        check("controllers/agent", "cluster/control", None, false);
        check("cluster/control", "controllers/agent", None, true);
        check("app/node", "app/sim", None, true);
    }

    #[test]
    fn drivers_and_clients_stay_independent() {
        check("drivers/engine", "drivers/store", None, true);
        check("drivers/proxy", "drivers/listener", None, false);
        check("frontends/ctl", "cluster/client", None, false);
        check("frontends/ctl", "cluster/control", None, true);
    }

    #[test]
    fn libraries_stay_where_they_belong() {
        check("drivers/engine", "bollard", None, false);
        check("controllers/agent", "bollard", None, true);
        check("logic/reconcile", "tokio", None, true);
        check("controllers/agent", "tokio", None, false);
    }

    #[test]
    fn tests_may_use_anything() {
        check("logic/reconcile", "tokio", Some("dev"), false);
    }

    #[test]
    fn a_new_crate_needs_a_layer() {
        check("other/new", "serde", None, true);
    }
}
