//! The image configuration.

use serde_json::{Value, json};

use crate::program::TargetArchitecture;

/// Exposed ports: the control API, peer traffic and the overlay. The etcd port needs no client
/// certificate, so it is omitted and `docker run -P` does not publish it.
const PORTS: &[&str] = &["1443/tcp", "9212/tcp", "51820/udp"];

const SECOND: u64 = 1_000_000_000;

/// A fixed creation time, for reproducible images.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// Returns the configuration of a single-layer image. `layer` is the SHA-256 of the uncompressed
/// layer.
///
/// It declares no `VOLUME`, because every container without an explicit volume would leave an
/// anonymous one behind.
pub(super) fn config(machine: &TargetArchitecture, version: &str, layer: &str) -> Value {
    let mut config = json!({
        "created": CREATED,
        "architecture": machine.oci,
        "os": "linux",
        "config": {
            "Env": ["PATH=/"],
            "Entrypoint": ["/smr"],
            "Cmd": ["start"],
            "ExposedPorts": PORTS.iter().map(|port| ((*port).to_owned(), json!({}))).collect::<Value>(),
            "StopSignal": "SIGTERM",
            "Healthcheck": {
                "Test": ["CMD", "/smr", "status"],
                "Interval": 30 * SECOND,
                "Timeout": 10 * SECOND,
                "StartPeriod": 60 * SECOND,
                // Engines before version 25 do not support this.
                "StartInterval": 2 * SECOND,
                "Retries": 3,
            },
            "Labels": {
                "org.opencontainers.image.title": "smr",
                "org.opencontainers.image.description": "Node of a secure container cluster, and its command line",
                "org.opencontainers.image.version": version,
                "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{layer}")] },
        "history": [{ "created": CREATED, "created_by": "cargo xtask image" }],
    });
    if let Some(variant) = machine.variant {
        config["variant"] = variant.into();
    }
    config
}

/// Converts a version to a tag by replacing the characters that tags do not allow.
pub(super) fn tag(version: &str) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    version.chars().map(|c| if is_allowed(c) { c } else { '-' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_with_build_metadata_is_a_tag() {
        assert_eq!(tag("0.1.0-rack.7+a1b2"), "0.1.0-rack.7-a1b2");
    }
}
