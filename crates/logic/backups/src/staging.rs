//! Decides where a restore prepares the new data, and which volumes that then replaces.
//!
//! A volume cannot be renamed. So the new data is *staged* in a repository on the node's own disk, and
//! the switch is a restore from there, which needs neither the target nor the database.

use smr_model::Mount;

use crate::patterns::components;

/// The helper's repository for staged data.
pub const STAGED: &str = "/cache/staged";
/// The helper's directory that has scratch volumes in place of those under `/data`.
pub const SCRATCH: &str = "/scratch";
/// A shell command that prints a line of [`Usage`] for each of its arguments. Files may vanish meanwhile.
pub const MEASURE: &str = r#"for path; do
    find "$path" -name lost+found -prune -o -exec stat -c '%s %i %z' {} + >/cache/entries 2>/dev/null
    echo $(awk '{bytes += $1} END {printf "%.0f %d", bytes, NR}' /cache/entries) $(stat -c %d "$path") \
        $(stat -f -c '%f %S' "$path") $([ -d "$path" ]; echo $?) $(md5sum </cache/entries)
done"#;
/// The space that is left to the running services.
const RESERVE: u64 = 256 << 20;

/// What is at a path in the helper.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// The apparent size of all its entries.
    pub bytes: u64,
    /// Whether it is a directory without entries, or a file without content.
    pub is_empty: bool,
    /// Whether it is a single file.
    pub is_file: bool,
    /// Identifies its file system.
    pub device: u64,
    /// The bytes that this has free.
    pub free: u64,
    /// Changes with any of its entries.
    pub digest: String,
}

impl Usage {
    /// Reads a line of [`MEASURE`].
    pub fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let mut number = || words.next()?.parse::<u64>().ok();
        let bytes = number()?;
        let entries = number()?;
        let device = number()?;
        let free = number()?.saturating_mul(number()?);
        let is_file = number()? != 0;
        let is_empty = if is_file { bytes == 0 } else { entries <= 1 };
        Some(Self { bytes, is_empty, is_file, device, free, digest: words.next()?.to_owned() })
    }
}

/// The free space that something needs, and what there is. Both are bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// What it needs.
    pub needed: u64,
    /// What there is.
    pub free: u64,
}

fn total_bytes(volumes: &[Usage]) -> u64 {
    volumes.iter().map(|it| it.bytes).fold(0, u64::saturating_add)
}

impl Space {
    /// Returns the space for scratch data of this size on the engine's `disk`.
    pub fn for_scratch(bytes: u64, disk: &Usage) -> Self {
        Self { needed: bytes.saturating_add(bytes / 10 + RESERVE), free: disk.free }
    }

    /// Returns the space for replacing the `present` files by a snapshot of this size.
    pub fn for_switch(bytes: u64, present: &[Usage]) -> Self {
        let disks: std::collections::BTreeMap<_, _> =
            present.iter().map(|it| (it.device, it.free)).collect();
        let free = disks.into_values().fold(0, u64::saturating_add);
        Self { needed: bytes.saturating_sub(total_bytes(present)), free }
    }

    /// Returns the space for staging such a snapshot. The switch may need the same disk.
    pub fn for_staged_files(bytes: u64, present: &[Usage], disk: &Usage) -> Self {
        let shares_disk = present.iter().any(|it| it.device == disk.device);
        let growth = if shares_disk { Self::for_switch(bytes, present).needed } else { 0 };
        Self::for_scratch(bytes.saturating_add(growth), disk)
    }

    /// Returns the space for loading a dump of this size into a copy, and staging the result. With its
    /// indexes and its log, a database is taken to be twice as large as its dump.
    pub fn for_staged_dump(bytes: u64, present: &[Usage], disk: &Usage) -> Self {
        let loaded = total_bytes(present).max(bytes).saturating_add(bytes);
        Self::for_scratch(loaded.saturating_mul(2), disk)
    }

    /// Returns whether there is enough.
    pub fn is_enough(self) -> bool {
        self.needed <= self.free
    }
}

/// Returns whether a mount keeps its files when a dump is loaded into empty volumes. Few people
/// mount their configuration read-only.
pub fn is_configuration(mount: &Mount, present: &Usage) -> bool {
    let mut path = components(&mount.target);
    present.is_file || path.any(|name| name == "etc" || name.starts_with("docker-entrypoint"))
}

/// Returns whether two mounts have files in common, which separate copies would tear apart.
pub fn have_common_files(mounts: &[Mount]) -> bool {
    let paths: Vec<_> =
        mounts.iter().map(|it| format!("{}/{}", it.source, it.subdirectory)).collect();
    paths.iter().enumerate().any(|(index, one)| {
        paths[..index].iter().any(|other| {
            std::path::Path::new(one).starts_with(other)
                || std::path::Path::new(other).starts_with(one)
        })
    })
}

/// Returns whether `/proc/net/tcp` and `tcp6` show a server for other hosts. While a database's image
/// initializes its files, a temporary server passes the health check, but listens only locally.
pub fn has_public_listener(sockets: &str) -> bool {
    const LISTEN: &str = "0A";
    sockets.lines().any(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, ..] => local.trim_start_matches('0').starts_with(':'),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1 << 30;

    fn usage(device: u64, gigabytes: u64, free: u64) -> Usage {
        Usage { device, bytes: gigabytes * GB, free: free * GB, ..Usage::default() }
    }

    #[test]
    fn staging_leaves_room_for_the_switch_on_the_same_disk() {
        let disk = usage(1, 0, 12);
        let fits = |present| Space::for_staged_files(10 * GB, &[present], &disk).is_enough();
        assert!(fits(usage(1, 10, 12)) && fits(usage(2, 0, 50)) && !fits(usage(1, 0, 12)));
        assert!(Space::for_staged_dump(GB, &[usage(1, 3, 12)], &disk).is_enough());
        assert!(!Space::for_staged_dump(GB, &[usage(1, 6, 12)], &disk).is_enough());
    }

    #[test]
    fn a_switch_counts_each_disk_once() {
        let fits = |second_disk| {
            Space::for_switch(9 * GB, &[usage(1, 1, 4), usage(second_disk, 1, 4)]).is_enough()
        };
        assert!(fits(2) && !fits(1));
    }

    #[test]
    fn nested_mounts_have_common_files() {
        let overlap = |sources: [&str; 2]| {
            have_common_files(
                &sources.map(|source| Mount { source: source.to_owned(), ..Mount::default() }),
            )
        };
        assert!(overlap(["/srv/app/db", "/srv/app/"]) && overlap(["data", "data"]));
        assert!(!overlap(["/srv/app", "/srv/apple"]) && !overlap(["data", "/data"]));
    }

    #[test]
    fn a_server_on_loopback_is_not_public() {
        let line = |address: &str, state| {
            format!("  sl local_address\n   0: {address}:1538 00000000:0000 {state} 0")
        };
        assert!(
            has_public_listener(&line("00000000", "0A"))
                && has_public_listener(&line(&"0".repeat(32), "0A"))
        );
        assert!(
            !has_public_listener(&line("0100007F", "0A"))
                && !has_public_listener(&line("00000000", "07"))
        );
    }
}
