//! Checks that the data directory is on a local file system.

use std::path::Path;

use anyhow::bail;

/// Network file systems, by `statfs` magic number. Their locks do not reliably exclude a second
/// node, and synced data may be lost with the file server.
const NETWORK_FILE_SYSTEMS: &[(u64, &str)] = &[
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "SMB"),
    (0xfe53_4d42, "SMB"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x7375_7245, "Coda"),
];

/// Refuses to create a node on a network file system. An existing node only logs a warning.
pub(crate) fn reject_network_fs(dir: &Path) -> anyhow::Result<()> {
    let Ok(found) = rustix::fs::statfs(dir) else { return Ok(()) };
    let Some(kind) = network_fs_name(found.f_type as u64) else { return Ok(()) };
    if dir.join("store").exists() {
        tracing::warn!(dir = %dir.display(), kind,
            "the data directory is on a network file system, where two nodes can open it at once and synced data can \
             be lost; stop the node and move the directory to a local disk");
        return Ok(());
    }
    bail!(
        "`{}` is on a network file system ({kind}), where locking is unreliable and synced data can be lost; set \
         `data.dir` to a directory on a local disk",
        dir.display()
    )
}

/// Returns the name of a network file system type. The magic number may have been sign-extended.
fn network_fs_name(kind: u64) -> Option<&'static str> {
    NETWORK_FILE_SYSTEMS
        .iter()
        .find(|(number, _)| *number == kind & 0xffff_ffff)
        .map(|(_, name)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_disks_are_distinguished_from_local_ones() {
        assert_eq!(network_fs_name(0x6969), Some("NFS"));
        assert_eq!(network_fs_name(i64::from(0xff53_4d42_u32.cast_signed()) as u64), Some("SMB"));
        for (local, kind) in [("ext4", 0xef53), ("tmpfs", 0x0102_1994), ("btrfs", 0x9123_683e)] {
            assert_eq!(network_fs_name(kind), None, "{local}");
        }
        reject_network_fs(std::env::temp_dir().as_path()).unwrap();
    }
}
