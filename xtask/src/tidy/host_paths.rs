//! Checks that a node reaches the machine's files through `smr_host::Host`.
//!
//! In the image, a plain `fs::read("/etc/group")` finds the container's file, and no test outside the
//! image notices.

use std::{fs, path::Path};

use super::{layers, product, shown};

/// The directories of which a container has its own. `/proc` is the kernel's.
const DIRECTORIES: [&str; 9] = ["etc", "run", "var", "usr", "opt", "sys", "dev", "home", "root"];

/// The crates above the pure layers whose paths are those of the user's shell, or that are `Host` itself.
const EXEMPT_CRATES: [&str; 9] =
    ["cli", "cli-runtime", "ctl", "host", "machines", "pack", "prepare", "sim", "smrctl"];

/// The end of a file's name, the start of a path that it may contain, and why.
const REVIEWED: &[(&str, &str, &str)] = &[
    ("network/src/dns_service.rs", "/etc/resolv.conf", "read through `Host`"),
    ("network/src/dns_service.rs", "/run/systemd/resolve/", "read through `Host`"),
    ("host-net/src/ports/foreign.rs", "/etc/firewalld/", "read through `Host`"),
    ("https/src/trust.rs", "/etc/", "the container's CAs, or else the host's through `Host`"),
    ("docker/disk.rs", "/var/lib/containerd", "measured inside `Host::enter`"),
    ("host-net/src/closed_port.rs", "/run/systemd/system", "asks whether this process has a unit"),
    ("docker/cluster_socket.rs", "/", "compared with the mounts of a replica"),
    ("docker/file_volume.rs", "/", "paths in a replica"),
    ("network/own_names.rs", "/etc/resolv.conf", "a replica's file"),
    ("docker/seed_owner.rs", "/etc/passwd", "a replica's file"),
    ("docker/node_container.rs", "/dev/net/tun", "passed to the engine"),
    ("engine/src/memory.rs", "/var/lib/memory", "never opened"),
    ("engine/src/memory/control.rs", "/var/lib/memory", "never opened"),
    ("overlay/src/device/options.rs", "/run/wireguard", "the node's own socket"),
    ("network/src/purge.rs", "/run/wireguard", "the node's own socket"),
    ("store/src/state_machine.rs", "/dev/null", "the same everywhere"),
];

pub(super) fn problems(root: &Path) -> Vec<String> {
    let is_checked = |folder: &Path| {
        layers::layer_of(folder).is_some_and(|layer| !layers::PURE.contains(&layer))
            && !EXEMPT_CRATES.iter().any(|name| folder.ends_with(name))
    };

    let mut problems = Vec::new();
    for folder in layers::crates(root).iter().filter(|folder| is_checked(folder)) {
        for (file, _) in product::code(&folder.join("src")) {
            let (name, source) =
                (shown(root, &file), fs::read_to_string(&file).unwrap_or_default());
            let is_reviewed = |path: &&str| {
                REVIEWED
                    .iter()
                    .any(|(end, start, _)| name.ends_with(end) && path.starts_with(start))
            };

            problems.extend(direct_paths(&source).filter(|path| !is_reviewed(path)).map(|path| {
                format!(
                    "{name}: in the image, `{path}` is the container's; use `Host::get()`, or give the reason \
                     in xtask/src/tidy/host_paths.rs"
                )
            }));
        }
    }
    problems
}

/// Returns the absolute paths in the literals of product code, except on lines that use `Host`.
fn direct_paths(source: &str) -> impl Iterator<Item = &str> {
    let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = product
        .lines()
        .filter(|line| !line.trim_start().starts_with("//") && !line.contains("Host::get()"));

    lines.flat_map(|line| line.split('"').skip(1)).filter(|literal| {
        let top = literal.strip_prefix('/').and_then(|path| path.split('/').next());
        top.is_some_and(|top| DIRECTORIES.contains(&top))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_that_bypasses_the_host_is_found() {
        let source = r#"
            fs::read("/etc/group"); get("/api/v1/run"); fs::read("/proc/stat");
            Host::get().read("/etc/passwd");
            // Not "/etc/shadow".
        "#;
        assert_eq!(direct_paths(source).collect::<Vec<_>>(), ["/etc/group"]);
    }
}
