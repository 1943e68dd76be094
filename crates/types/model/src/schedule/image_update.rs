//! The settings of automatic image updates, and what the cluster remembers of a service's tag.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_values::quantity::GoDuration;

use super::{Mistake, Schedule, backup::that_apply, spec::is_default};
use crate::spec::ContainersSpec;

/// The name of the job that updates a service's image. Unlike other jobs, the leader runs it.
pub const UPDATE_JOB: &str = "image.update";

/// Looks for a newer image behind the tag on a schedule, and releases it or only tells of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AutoUpdate {
    /// Only sends a message for each newer image or tag, and releases nothing.
    #[serde(skip_serializing_if = "is_default")]
    pub notify: bool,
    /// When to look, such as `0 4 * * *`. With `notify`, daily when absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cron: String,
    /// Time zone of `cron`, such as `Europe/Berlin`; UTC when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// How long the cluster must have seen an image behind the tag before it is released; no time when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<GoDuration>,
}

impl AutoUpdate {
    /// Returns when its job runs.
    pub fn schedule(&self) -> Schedule {
        let cron = if self.cron.is_empty() { "@daily" } else { &self.cron };
        Schedule { cron: cron.to_owned(), time_zone: self.time_zone.clone(), ..Schedule::default() }
    }

    /// Returns the time for which an image must have been seen.
    pub fn minimum_age(&self) -> Duration {
        self.after.map_or(Duration::ZERO, |it| it.0)
    }

    /// Returns its mistakes as a part of `spec`.
    pub fn mistakes(&self, spec: &ContainersSpec) -> impl Iterator<Item = Mistake> {
        let is_scheduled = !self.notify && !self.cron.is_empty();
        that_apply([
            (
                !self.notify && self.cron.is_empty(),
                ("cron", "is required", "write a schedule such as `0 4 * * *`, or `notify`"),
            ),
            (
                is_scheduled && spec.writes_data() && spec.backup.is_none(),
                (
                    "cron",
                    "needs a backup, because a new version may convert the data of this service",
                    "add `x-backup` to a Compose file or `backup` to a definition, or write `notify`",
                ),
            ),
            (
                self.notify && self.after.is_some(),
                ("after", "has no effect with `notify`", "remove one of them"),
            ),
            (
                self.minimum_age() > Duration::from_hours(365 * 24),
                ("after", "is out of range", "allowed: up to 365d"),
            ),
        ])
    }
}

impl ContainersSpec {
    /// Returns whether it declares a mount or a file that keeps what its containers write.
    pub fn writes_data(&self) -> bool {
        self.has_writable_files()
            || self.volumes.iter().any(|it| !it.read_only && it.may_hold_data())
    }
}

/// What a registry last said about the tag of a service, and what has come of that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageCheck {
    /// The reference that was asked for.
    pub image: String,
    /// When it was last asked for.
    pub checked: Timestamp,
    /// Why that got no answer. The other fields are then from an earlier one.
    pub error: String,
    /// The digest behind the tag.
    pub digest: String,
    /// When the cluster first saw that digest there.
    pub seen: Timestamp,
    /// How many digests in a row have left the tag before they were old enough for a release.
    pub too_young: u32,
    /// The highest tag of the same form, if it is higher than the service's.
    pub newer_tag: String,
    /// Why a higher one may be missing.
    pub tags_note: String,
    /// The last digests that updates have released. None is released twice.
    pub released: Vec<String>,
    /// The last digest that a message has told of.
    pub announced_digest: String,
    /// The last tag that a message has told of.
    pub announced_tag: String,
    /// The update in progress.
    pub update: Option<ImageUpdate>,
    /// The last message.
    pub news: Option<ImageNews>,
}

/// An update in progress, from which a new leader continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageUpdate {
    /// The due time of its run. Numbers of runs start again when a job is removed and added.
    pub run: Timestamp,
    /// When it began.
    pub began: Timestamp,
    /// The digest that it releases, wherever the tag moves meanwhile.
    pub digest: String,
    /// The services and steps that get it, each with the generation that was checked.
    pub generations: BTreeMap<String, u64>,
    /// The name of the project's backup, once that is requested.
    pub backup: String,
    /// Why its release has failed. A rollback changes the verdicts, so this is stored first.
    pub failure: String,
    /// Whether it has failed before any node had the image, so that no data has changed.
    pub has_never_run: bool,
}

/// A message about an image, which each receiver of alerts gets once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageNews {
    /// When it happened.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// `newer image`, `updated` or `update failed`.
    pub state: String,
    /// What has happened.
    pub message: String,
    /// The commands to run next.
    pub help: String,
}
