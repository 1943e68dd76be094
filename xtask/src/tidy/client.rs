//! Keeps the node's crates and Linux-only code out of `smrctl`, which also builds for macOS.
//! `cargo xtask macos` is the full check, but takes minutes.

use std::{collections::BTreeSet, path::Path};

use serde_json::Value;

use super::{
    layers::{PURE, layer_of},
    product, shown,
};

const CLIENT: &str = "smrctl";

/// The crates with I/O that the client may use. `engine` reads the images of the user's Docker.
const PORTABLE: &[&str] = &[
    "smr-cli-runtime",
    "smr-client",
    "smr-ctl",
    "smr-dashboard",
    "smr-engine",
    "smr-host",
    "smr-https",
    "smr-listener",
    "smr-machines",
    "smr-pack",
    "smr-pki",
    "smr-registry",
];

/// Parts of the names of libraries that are used only for Linux.
const LINUX_LIBRARIES: &[&str] =
    &["netlink", "inotify", "procfs", "sd-notify", "systemd", "tun-rs"];

/// Calls that only Linux has. A file that makes one must have a `target_os` condition.
const LINUX_CALLS: &[&str] = &[
    "os::linux",
    "pidfd_",
    "fallocate(",
    "memfd_create",
    "eventfd",
    "epoll",
    "inotify",
    "prctl",
    "bind_device",
    "tcp_user_timeout",
];

/// Follows the normal dependencies of the client through the workspace.
pub(super) fn problems(root: &Path, metadata: &Value) -> Vec<String> {
    let packages = metadata["packages"].as_array().map(Vec::as_slice).unwrap_or_default();
    let (mut problems, mut seen, mut open) = (Vec::new(), BTreeSet::new(), vec![CLIENT]);
    while let Some(name) = open.pop() {
        let Some(package) = packages.iter().find(|it| it["name"] == name) else {
            problems.push(format!("the client's crate `{name}` is not in the workspace"));
            continue;
        };
        let dependencies = package["dependencies"].as_array().into_iter().flatten();
        for dependency in dependencies.filter(|it| it["kind"].is_null()) {
            let other = dependency["name"].as_str().unwrap_or_default();
            let layer = dependency["path"].as_str().and_then(|it| layer_of(it.as_ref()));
            let is_allowed = match layer {
                Some(layer) => PURE.contains(&layer) || PORTABLE.contains(&other),
                None => !LINUX_LIBRARIES.iter().any(|it| other.contains(it)),
            };
            if !is_allowed {
                problems.push(format!(
                    "crate `{name}` brings `{other}` into `{CLIENT}`, which has no node and builds for macOS"
                ));
            } else if layer.is_some() && seen.insert(other) {
                open.push(other);
            }
        }
        let manifest = Path::new(package["manifest_path"].as_str().unwrap_or_default());
        for (file, code) in product::code(&manifest.with_file_name("src")) {
            let call = LINUX_CALLS.iter().find(|it| code.contains(**it));
            if let Some(call) = call.filter(|_| !code.contains("target_os")) {
                problems.push(format!(
                    "{}: `{call}` is only on Linux, but `{CLIENT}` builds for macOS; add a `target_os` condition",
                    shown(root, &file)
                ));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Counts the problems of a client that uses `ctl`, which has this dependency and this code.
    fn count(dependency: Value, code: &str) -> usize {
        let root = tempfile::tempdir().unwrap();
        let ctl = root.path().join("crates/frontends/ctl");
        std::fs::create_dir_all(ctl.join("src")).unwrap();
        std::fs::write(ctl.join("src/lib.rs"), code).unwrap();
        let package = |name: &str, folder: &Path, dependencies: Value| json!({"name": name, "manifest_path": folder.join("Cargo.toml"), "dependencies": dependencies});
        let metadata = json!({"packages": [
            package(CLIENT, root.path(), json!([{"name": "smr-ctl", "path": ctl}])),
            package("smr-ctl", &ctl, json!([dependency])),
        ]});
        problems(root.path(), &metadata).len()
    }

    #[test]
    fn crates_of_the_node_and_libraries_for_linux_are_found_at_any_depth() {
        assert_eq!(count(json!({"name": "tokio"}), ""), 0);
        assert_eq!(count(json!({"name": "rtnetlink"}), ""), 1);
        assert_eq!(count(json!({"name": "rtnetlink", "kind": "dev"}), ""), 0);
        assert_eq!(count(json!({"name": "smr-store", "path": "/crates/drivers/store"}), ""), 1);
    }

    #[test]
    fn a_call_of_linux_needs_a_condition() {
        let call = "fn a() { pidfd_open(); }";
        assert_eq!(count(json!({"name": "rustix"}), call), 1);
        assert_eq!(
            count(json!({"name": "rustix"}), &format!("#[cfg(target_os = \"linux\")] {call}")),
            0
        );
    }
}
