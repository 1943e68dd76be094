//! The space on the disk that holds an engine's images and containers.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether a disk has enough space.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum DiskState {
    /// It has enough.
    #[default]
    Ok,
    /// It is running out, or an image did not fit.
    Low,
    /// It has run out, so the node gets no new replicas.
    Full,
}

/// The space on the disk of a node's engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DiskSpace {
    /// Used plus free bytes. Like `df`, this omits the blocks that are reserved for root.
    pub size: u64,
    /// Free bytes.
    pub free: u64,
    /// Number of inodes; 0 if the file system has no limit.
    #[serde(default)]
    pub inodes: u64,
    /// Number of free inodes.
    #[serde(default)]
    pub free_inodes: u64,
    /// Whether that is enough.
    #[serde(default)]
    pub state: DiskState,
    /// Whether a pull recently failed for lack of space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pull_failed: bool,
}

impl DiskSpace {
    /// Returns the state that these numbers mean for a disk that was in state `before`.
    ///
    /// Each limit is a share of the disk with a cap, so that a large disk is not full with many
    /// gigabytes left. Leaving a state takes half as much again, so that it does not flap.
    pub fn state_after(&self, before: DiskState) -> DiskState {
        let is_in = |state: DiskState, percent: u64, max_bytes: u64, max_inodes: u64| {
            let limit = |all: u64, cap: u64| {
                let limit = (all / 100 * percent).min(cap);
                if before >= state { limit + limit / 2 } else { limit }
            };
            self.free < limit(self.size, max_bytes)
                || self.free_inodes < limit(self.inodes, max_inodes)
        };
        if is_in(DiskState::Full, 2, 512 << 20, 2_000) {
            DiskState::Full
        } else if self.pull_failed || is_in(DiskState::Low, 10, 10 << 30, 100_000) {
            DiskState::Low
        } else {
            DiskState::Ok
        }
    }

    /// Returns whether more than `percent` of the bytes are used and less than `enough` are free, or
    /// more than `percent` of the inodes are used.
    pub fn is_used_above(&self, percent: u8, enough: u64) -> bool {
        let is_above = |free: u64, all: u64| {
            u128::from(all.saturating_sub(free)) * 100 > u128::from(all) * u128::from(percent)
        };
        (is_above(self.free, self.size) && self.free < enough)
            || is_above(self.free_inodes, self.inodes)
    }

    /// Formats the free space for a table: `3.2 GiB (16%)`.
    pub fn summary(&self) -> String {
        let percent = u128::from(self.free) * 100 / u128::from(self.size.max(1));
        format!("{} ({percent}%)", rounded(self.free))
    }
}

impl fmt::Display for DiskSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} free", rounded(self.free), rounded(self.size))?;
        if self.free_inodes < self.inodes / 5 {
            write!(f, ", {} of {} inodes free", self.free_inodes, self.inodes)?;
        }
        if self.pull_failed {
            f.write_str(", too little for an image that it pulled")?;
        }
        Ok(())
    }
}

fn rounded(bytes: u64) -> String {
    match [(40, "TiB"), (30, "GiB")].into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{} MiB", bytes >> 20),
    }
}
