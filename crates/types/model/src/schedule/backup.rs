//! What to back up, when and where to.

use std::{fmt, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_values::quantity::GoDuration;

use super::{DataJob, Overlap, Schedule, pipes::has_unchecked_pipe, spec::is_default};
use crate::{is_same_path, spec::ContainersSpec, url_login::has_slash_in_password};

/// The image of a target that names none, and that of earlier versions, for nodes without a registry.
const RESTIC_IMAGES: [&str; 2] = ["restic/restic:0.18.1", "restic/restic:0.18.0"];
/// The prefixes of restic's backends.
const BACKENDS: [&str; 8] = ["s3:", "sftp:", "rest:", "b2:", "azure:", "gs:", "swift:", "rclone:"];

/// Backs up the volumes of each replica with restic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Backup {
    /// `GROUP/NAME` of a `backuptarget` object.
    pub to: String,
    /// A cron expression; when absent, a minute between 03:00 and 04:00 that depends on the project's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// Time zone of the schedules, such as `Europe/Berlin`; UTC when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// How the backup becomes consistent: `pause` (default), `stop`, `dump`, or not at all with `live`.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: BackupMode,
    /// The backup fails rather than pause or stop the service for longer; 30s when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pause: Option<GoDuration>,
    /// With `mode: dump`: a command in the replica whose output is the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dump: Vec<String>,
    /// With `mode: dump`: a command that reads a dump from its input, in a copy of the replica without a network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub load: Vec<String>,
    /// A command in the replica that runs just before the moment of the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<String>,
    /// A command in the replica that runs afterwards, also if the backup has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Patterns of files to leave out: names such as `*.tmp`, or paths in the container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// The snapshots to keep; when absent, the last 3, and 7 daily, 4 weekly and 6 monthly ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Keep>,
    /// The test restore, weekly when absent; or `off`.
    #[serde(skip_serializing_if = "is_default")]
    pub check: BackupCheck,
}

/// How a backup becomes consistent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BackupMode {
    /// Copies the files, then pauses the service and copies what has changed.
    #[default]
    Pause,
    /// The same, with a stop instead of the pause.
    Stop,
    /// Saves the output of `dump`.
    Dump,
    /// Copies the files while they may change.
    Live,
}

/// How many snapshots of each replica to keep. With no number at all, every snapshot is kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Keep {
    /// The latest ones.
    pub last: u32,
    /// The last one of this many hours that have one.
    pub hourly: u32,
    /// The same for days.
    pub daily: u32,
    /// The same for weeks.
    pub weekly: u32,
    /// The same for months.
    pub monthly: u32,
    /// The same for years.
    pub yearly: u32,
}

/// Restores the latest backup into scratch volumes, and starts the replica's image on them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupCheck {
    /// A cron expression, or `off`; Sunday morning when absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// A command that must succeed in that container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Whether to start the image on restored files. When absent, it is started unless the replica depends
    /// on other services and there is no `command`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<bool>,
}

/// A place for backups. Values may use `lookup`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupTargetSpec {
    /// In restic's notation, such as `s3:https://s3.example.com/bucket`. The repository of an object is
    /// `URL/GROUP/NAME`.
    pub url: String,
    /// Encrypts the backups. Nothing can be restored without it.
    pub password: String,
    /// Variables for restic as `KEY=VALUE`, such as `AWS_ACCESS_KEY_ID`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub envs: Vec<String>,
    /// The CA of the server, in PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca_certificate: String,
    /// The private key for SFTP.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ssh_key: String,
    /// The keys of the SFTP server, as `ssh-keyscan` prints them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub known_hosts: String,
    /// An image with restic 0.17 or later and BusyBox; `restic/restic:0.18.1` when absent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// Whether restricted workers get these credentials, which can read and delete all its backups.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_workers: bool,
}

impl fmt::Debug for BackupTargetSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupTargetSpec([redacted])")
    }
}

/// A field, what is wrong with it, and what to do.
pub type Mistake = (&'static str, &'static str, &'static str);

pub(crate) fn that_apply<const N: usize>(
    all: [(bool, Mistake); N],
) -> impl Iterator<Item = Mistake> {
    all.into_iter().filter(|it| it.0).map(|it| it.1)
}

impl BackupMode {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Stop => "stop",
            Self::Dump => "dump",
            Self::Live => "live",
        }
    }
}

impl Backup {
    /// JSON pointers to its commands, which may contain passwords.
    pub const COMMANDS: [&str; 5] = ["/dump", "/load", "/before", "/after", "/check/command"];

    /// Returns its commands, in the order of [`Self::COMMANDS`].
    pub fn commands(&self) -> [&Vec<String>; 5] {
        [&self.dump, &self.load, &self.before, &self.after, &self.check.command]
    }

    /// Returns the group and name of the target.
    pub fn target(&self) -> (&str, &str) {
        self.to.split_once('/').unwrap_or_default()
    }

    fn excludes(&self, mount_point: &str) -> bool {
        self.exclude.iter().any(|path| is_same_path(path, mount_point))
    }

    /// Returns the longest pause.
    pub fn pause_limit(&self) -> Duration {
        self.max_pause.map_or(Duration::from_secs(30), |it| it.0)
    }

    /// Returns the snapshots to keep. With an unchecked pipe that is all of them, because empty dumps
    /// would displace the good ones.
    pub fn retention(&self) -> Keep {
        if has_unchecked_pipe(&self.dump) || has_unchecked_pipe(&self.load) {
            return Keep::default();
        }
        self.keep.unwrap_or(Keep { last: 3, daily: 7, weekly: 4, monthly: 6, ..Keep::default() })
    }

    /// Returns when a job runs. The default minute depends on `name`. Without `cron`, only on request.
    pub fn schedule_of(&self, job: DataJob, name: &str) -> Schedule {
        let minute = name.bytes().fold(0, |sum, byte| (sum * 31 + u32::from(byte)) % 3600) % 60;
        let cron = match (job, self.schedule.as_str(), self.check.schedule.as_str()) {
            (DataJob::Backup, "", _) => format!("{minute} 3 * * *"),
            (DataJob::Check, _, "") => format!("{minute} 5 * * 0"),
            (DataJob::Check, _, "off") => String::new(),
            (DataJob::Backup, cron, _) | (DataJob::Check, _, cron) => cron.to_owned(),
            _ => String::new(),
        };
        let schedule = Schedule { cron, time_zone: self.time_zone.clone(), ..Schedule::default() };
        match job {
            // Its runs are large.
            DataJob::Snapshots => {
                Schedule { overlap: Overlap::Allow, history: Some(3), ..schedule }
            }
            _ => schedule,
        }
    }

    /// Returns whether `load` is known to exit with 0 after an error.
    pub fn load_ignores_errors(&self) -> bool {
        let has = |word| self.load.iter().any(|text| text.contains(word));
        has("psql") && !has("ON_ERROR_STOP")
    }

    /// Returns what may make a restore fail. The restore itself then names the cause, and keeps the data.
    pub fn risks(&self) -> impl Iterator<Item = Mistake> {
        that_apply([
            (
                self.load.iter().any(|word| word.contains(".rdb")),
                (
                    "load",
                    "writes a file that a running Redis ignores and overwrites",
                    "use `mode: pause`",
                ),
            ),
            (
                self.load_ignores_errors(),
                (
                    "load",
                    "ignores errors, so a restore can double some rows and lose others",
                    "restore with `--fresh`; or add `-v ON_ERROR_STOP=1`, connect to `postgres`, and dump with \
                     `pg_dump --create --clean --if-exists`",
                ),
            ),
        ])
    }

    /// Returns the mistakes other than those in its schedules.
    pub fn mistakes(&self) -> impl Iterator<Item = Mistake> {
        let (group, name) = self.target();
        let is_dump = self.mode == BackupMode::Dump;
        let is_name = |text: &str| !text.is_empty() && !text.contains(['/', ' ']);
        let needs_dump = "write `mode: dump`, or remove it";
        let is_pattern = |text: &String| !text.is_empty() && !text.contains('\n');
        that_apply([
            (
                !is_name(group) || !is_name(name),
                ("to", "is not a target", "write `GROUP/NAME` of a `backuptarget`"),
            ),
            (
                is_dump && self.dump.is_empty(),
                (
                    "dump",
                    "is required with `mode: dump`",
                    "name a command that prints the database; `mode: pause` needs none",
                ),
            ),
            (
                is_dump && self.load.is_empty(),
                (
                    "load",
                    "is required with `mode: dump`",
                    "name a command that replaces the database by its input, and fails on any error",
                ),
            ),
            (!is_dump && !self.dump.is_empty(), ("dump", "has no effect in this mode", needs_dump)),
            (!is_dump && !self.load.is_empty(), ("load", "has no effect in this mode", needs_dump)),
            (
                self.check.start == Some(false) && (is_dump || !self.check.command.is_empty()),
                (
                    "check.start",
                    "cannot be `false`, because a dump and `command` need the image",
                    "remove it",
                ),
            ),
            (
                self.pause_limit().is_zero(),
                ("maxPause", "must not be 0", "`mode: live` never pauses"),
            ),
            (
                self.exclude.len() > 100 || !self.exclude.iter().all(is_pattern),
                ("exclude", "is invalid", "write up to 100 patterns of one line each"),
            ),
        ])
    }
}

impl ContainersSpec {
    /// Returns the mount points of the volumes that a dump would have to stand for. `of_image` has those
    /// of the volumes that only the image declares, and in which a node has seen files.
    pub(crate) fn volumes_of_dump<'a>(&'a self, of_image: &'a [String]) -> Vec<&'a str> {
        let Some(backup) = self.backup.as_ref().filter(|it| !it.dump.is_empty()) else {
            return Vec::new();
        };
        let with_data = self.volumes.iter().filter(|it| !it.read_only && self.is_pinned_by(it));
        let paths = with_data.map(|it| &it.mount_point).chain(of_image);
        paths.map(String::as_str).filter(|it| !backup.excludes(it)).collect()
    }

    /// Returns whether the backup is a dump that may lack the volume at this path. A dump stands for one
    /// volume, and nothing tells which of several that is.
    pub fn dump_may_lack(&self, mount_point: &str, of_image: &[String]) -> bool {
        let Some(backup) = self.backup.as_ref().filter(|it| !it.dump.is_empty()) else {
            return false;
        };
        match self.volumes_of_dump(of_image)[..] {
            [] => backup.excludes(mount_point),
            [only] => !is_same_path(only, mount_point),
            _ => true,
        }
    }
}

impl BackupTargetSpec {
    /// Returns the image that has restic, and one to use if that cannot be pulled.
    pub fn restic_images(&self) -> [&str; 2] {
        if self.image.is_empty() { RESTIC_IMAGES } else { [self.image.as_str(); 2] }
    }

    /// Returns whether it is a directory of each node.
    pub fn is_directory(&self) -> bool {
        self.url.starts_with('/')
    }

    /// Returns its mistakes, without any of its values. A template is checked once it is rendered.
    pub fn mistakes(&self) -> impl Iterator<Item = Mistake> {
        let is_url = self.is_directory()
            || self.url.starts_with("((")
            || BACKENDS
                .iter()
                .any(|prefix| self.url.len() > prefix.len() && self.url.starts_with(prefix));
        let is_sftp = self.url.starts_with("sftp:");
        let urls = "write `s3:https://HOST/BUCKET`, `sftp:USER@HOST:/PATH`, `rest:https://HOST` or `/DIRECTORY`";
        let is_variable = |text: &String| text.contains('=');
        that_apply([
            (!is_url, ("url", "is not in restic's notation", urls)),
            (
                !self.url.contains("((") && has_slash_in_password(&self.url),
                ("url", "has a `/` in its password", "write it as `%2F`"),
            ),
            (
                self.password.is_empty(),
                ("password", "is empty", "choose one, and keep a copy outside the cluster"),
            ),
            (
                !self.envs.iter().all(is_variable),
                ("envs", "has an entry without `=`", "write `KEY=VALUE`"),
            ),
            (
                is_sftp && self.ssh_key.is_empty(),
                ("sshKey", "is required for SFTP", "give a private key without a passphrase"),
            ),
            (
                is_sftp && self.known_hosts.is_empty(),
                ("knownHosts", "is required for SFTP", "give the output of `ssh-keyscan HOST`"),
            ),
        ])
    }
}
