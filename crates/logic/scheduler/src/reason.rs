//! Reasons for rejecting a node, and their messages.

use std::collections::BTreeMap;

use smr_model::{Bytes, Cpus, Protocol};

use crate::{explanation::Refused, rules::Rules};

/// Maximum length of a reason, in bytes.
const MAX_REASON_BYTES: usize = 400;
/// Maximum number of distinct rejections named in a reason.
const MAX_LISTED_REFUSALS: usize = 6;

/// The reason a node is rejected, in filter order. Kept small because it is created in a hot path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    /// The node is not among those that the definition allows.
    NotAllowed,
    /// The node is no longer a member.
    Removed,
    Down,
    Drained,
    Paused,
    EngineDown,
    DiskFull,
    /// The disk is low, and the replica is leaving such a disk.
    DiskLow,
    StartFailed,
    NoOverlay,
    /// The constraint at this index fails.
    Constraint(u16),
    Platform,
    /// The node is a worker that does not get the replica's backup target.
    BackupTarget,
    /// The image is built for other platforms.
    ImagePlatform,
    /// The replica's data is on this other node.
    DataElsewhere(u64),
    /// The affinity at this index fails.
    Affinity(u16),
    /// A replica on the node has an anti-affinity to this one.
    AntiAffinity,
    MaxPerNode,
    /// A process outside the cluster holds a required host port.
    ForeignPort,
    Port(Protocol, u16),
    Cpu {
        free: u64,
    },
    Memory {
        free: u64,
    },
}

impl Refusal {
    /// Returns whether a rule that the user wrote excludes the node. The home node is only a default.
    pub(crate) fn is_by_rule(self, rules: &Rules) -> bool {
        match self {
            Self::NotAllowed => matches!(rules.mode, crate::rules::Mode::Specific(_)),
            Self::Constraint(_)
            | Self::Platform
            | Self::Affinity(_)
            | Self::AntiAffinity
            | Self::MaxPerNode => true,
            _ => false,
        }
    }

    fn filter(self) -> &'static str {
        match self {
            Self::Removed | Self::Down => "health",
            Self::EngineDown => "engine",
            Self::NoOverlay => "network",
            Self::StartFailed => "start",
            Self::DiskFull | Self::DiskLow => "disk",
            Self::Drained | Self::Paused => "availability",
            Self::NotAllowed => "spread",
            Self::Constraint(_) | Self::BackupTarget => "constraint",
            Self::Platform | Self::ImagePlatform => "platform",
            Self::DataElsewhere(_) => "volume",
            Self::Affinity(_) | Self::AntiAffinity => "affinity",
            Self::MaxPerNode => "maxPerNode",
            Self::ForeignPort | Self::Port(..) => "port",
            Self::Cpu { .. } => "cpu",
            Self::Memory { .. } => "memory",
        }
    }

    /// Returns the key under which rejections are counted together.
    fn group(self) -> Self {
        match self {
            Self::Cpu { .. } => Self::Cpu { free: 0 },
            Self::Memory { .. } => Self::Memory { free: 0 },
            other => other,
        }
    }

    fn free(self) -> u64 {
        match self {
            Self::Cpu { free } | Self::Memory { free } => free,
            _ => 0,
        }
    }
}

/// The context needed to format rejections.
pub(crate) struct RefusalFormatter<'a> {
    pub(crate) rules: &'a Rules,
    pub(crate) image_platforms: &'a [String],
    /// Display name of the node that the object was applied at.
    pub(crate) origin: String,
    pub(crate) cpu_millis: u64,
    pub(crate) memory: u64,
}

impl RefusalFormatter<'_> {
    /// Formats one rejection of one node.
    pub(crate) fn describe(&self, refusal: Refusal) -> Refused {
        let message = self.predicate(refusal, true, refusal.free());
        Refused { filter: refusal.filter().to_owned(), message }
    }

    /// Summarizes each node's first rejection, for example `3 nodes: 2 have port 80 taken, 1 lacks
    /// memory (need 10 GiB, free 2 GiB)`.
    pub(crate) fn summarize(&self, refusals: &[Refusal]) -> String {
        let mut counts: BTreeMap<Refusal, (usize, u64)> = BTreeMap::new();
        for refusal in refusals {
            let entry = counts.entry(refusal.group()).or_default();
            entry.0 += 1;
            entry.1 = entry.1.max(refusal.free());
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        // Most frequent first, and nodes that were never candidates last.
        counts.sort_by_key(|(refusal, (count, _))| {
            (*refusal == Refusal::NotAllowed, usize::MAX - count, *refusal)
        });
        let total = refusals.len();
        let mut text = match total {
            0 => return "the cluster has no nodes".to_owned(),
            1 => "1 node: ".to_owned(),
            _ => format!("{total} nodes: "),
        };
        let kinds = counts.len();
        for (position, (refusal, (count, free))) in counts.into_iter().enumerate() {
            let what = format!("{count} {}", self.predicate(refusal, count == 1, free));
            if position == MAX_LISTED_REFUSALS || text.len() + what.len() + 2 > MAX_REASON_BYTES {
                let comma = if position > 0 { ", " } else { "" };
                text.push_str(&format!("{comma}and {} more reasons", kinds - position));
                break;
            }
            if position > 0 {
                text.push_str(", ");
            }
            text.push_str(&what);
        }
        text
    }

    fn predicate(&self, refusal: Refusal, singular: bool, free: u64) -> String {
        let is = if singular { "is" } else { "are" };
        let does = |verb: &str| if singular { format!("{verb}s") } else { verb.to_owned() };
        let has = if singular { "has" } else { "have" };
        match refusal {
            Refusal::Removed => format!("{is} no longer in the cluster"),
            Refusal::Down => format!("{is} down"),
            Refusal::DiskFull => format!("{has} a full disk"),
            Refusal::StartFailed => format!("{has} failed to start it"),
            Refusal::DiskLow => format!("{has} little disk space"),
            Refusal::NoOverlay => {
                format!("{has} no working overlay (see `smrctl net status` there)")
            }
            Refusal::EngineDown => format!("{has} an unreachable engine"),
            Refusal::Drained => format!("{is} drained"),
            Refusal::Paused => format!("{is} paused"),
            Refusal::NotAllowed => match &self.rules.mode {
                crate::rules::Mode::Home => format!(
                    "{is} not the node it was applied at ({}; `spread: uniform` uses all nodes)",
                    self.origin
                ),
                crate::rules::Mode::Specific(_) => format!("{is} not in `spread.agents`"),
                _ => format!("{is} not its assigned node"),
            },
            Refusal::Constraint(position) => {
                let test = self.rules.constraints.get(usize::from(position));
                let text = test.map_or("", |it| it.text.as_str());
                format!("{} not match `{}`", does_or_do(singular), truncate(text))
            }
            Refusal::Platform => {
                format!("{is} not {}", truncate(&self.rules.platforms.join(" or ")))
            }
            Refusal::BackupTarget => format!(
                "{} not get its backup target (set `allowWorkers: true` in `backuptarget/{}`)",
                does_or_do(singular),
                truncate(self.rules.withheld_target.as_deref().unwrap_or_default())
            ),
            Refusal::ImagePlatform => format!(
                "cannot run its image, which is for {} (`placement.platforms` overrides this)",
                truncate(&self.image_platforms.join(", "))
            ),
            Refusal::DataElsewhere(node) => {
                format!("{} not have its data (on node {node})", does_or_do(singular))
            }
            Refusal::Affinity(position) => {
                let target = self.rules.affinity.get(usize::from(position));
                let text = target.map_or("", |it| it.text.as_str());
                if target.is_some_and(|it| it.anti) {
                    format!("{} `{}`", does("run"), truncate(text))
                } else {
                    format!("{} not run `{}`", does_or_do(singular), truncate(text))
                }
            }
            Refusal::AntiAffinity => {
                format!("{} a replica whose anti-affinity excludes this one", does("run"))
            }
            Refusal::MaxPerNode => {
                let limit = self.rules.max_per_node.unwrap_or_default();
                format!("{has} reached the limit of {limit} per node")
            }
            Refusal::ForeignPort if self.rules.avoids_copies => format!(
                "{has} a copy of its earlier data, on which nothing starts; see `smrctl volume ls`"
            ),
            Refusal::ForeignPort if self.rules.lacks_share => {
                format!("{has} no access to its shared storage")
            }
            Refusal::ForeignPort => format!("{has} the host port in use by another program"),
            Refusal::Port(protocol, port) => match protocol {
                Protocol::Tcp => format!("{has} port {port} in use"),
                other => format!("{has} port {port}/{} in use", other.as_str()),
            },
            Refusal::Cpu { .. } => {
                let (need, free) = (Cpus(self.cpu_millis), Cpus(free));
                format!("{} CPU (need {need}, {}free {free})", does("lack"), at_most(singular))
            }
            Refusal::Memory { .. } => {
                let (need, free) = (format_size(self.memory), format_size(free));
                format!("{} memory (need {need}, {}free {free})", does("lack"), at_most(singular))
            }
        }
    }
}

fn does_or_do(singular: bool) -> &'static str {
    if singular { "does" } else { "do" }
}

fn at_most(singular: bool) -> &'static str {
    if singular { "" } else { "at most " }
}

/// Formats a size with at most one decimal.
fn format_size(bytes: u64) -> String {
    for (shift, unit) in [(30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if bytes >> shift > 0 {
            if bytes.is_multiple_of(1 << shift) {
                return format!("{} {unit}", bytes >> shift);
            }
            // Round down, so that free space is never overstated.
            let tenths = (u128::from(bytes) * 10) >> shift;
            return format!("{}.{} {unit}", tenths / 10, tenths % 10);
        }
    }
    Bytes(bytes).to_string()
}

/// Truncates a text to 60 characters.
fn truncate(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text.to_owned(),
    }
}
