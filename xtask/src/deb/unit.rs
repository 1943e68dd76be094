//! The systemd unit, adapted to the package's binary path.

use anyhow::{Result, ensure};

/// The binary's directory in the unit for manual installations.
const BY_HAND: &str = "/usr/local/bin";

/// The binary's directory in the package. It contains nothing else, because the unit gives the node
/// write access to it.
pub(super) const PACKAGED: &str = "/usr/lib/smr";

/// Returns the unit for the package.
pub(super) fn packaged(unit: &str) -> Result<String> {
    for key in ["ExecStart=", "ReadWritePaths="] {
        let is_there = |line: &str| line.starts_with(key) && line.contains(BY_HAND);
        ensure!(
            unit.lines().any(is_there),
            "`packaging/smr.service` has no line `{key}` with `{BY_HAND}`, where the package would put `{PACKAGED}`"
        );
    }
    // Drop the header, which describes manual installation.
    let begin = unit.find("[Unit]").unwrap_or_default();
    Ok(unit[begin..].replace(BY_HAND, PACKAGED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_is_run_and_replaced_at_its_packaged_path() {
        let unit = std::fs::read_to_string(crate::paths::root().join("packaging/smr.service"));
        let packaged = packaged(&unit.unwrap()).unwrap();
        assert!(packaged.starts_with("[Unit]\n"));
        assert!(packaged.contains("\nExecStart=/usr/lib/smr/smr start"));
        assert!(!packaged.contains("/usr/local"));
    }

    #[test]
    fn a_unit_without_these_lines_is_refused() {
        let error = packaged("[Unit]\nExecStart=/usr/local/bin/smr start\n").unwrap_err();
        assert!(error.to_string().contains("no line `ReadWritePaths=`"), "{error}");
    }
}
