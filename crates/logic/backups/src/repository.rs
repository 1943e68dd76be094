//! The variables and arguments of restic.

use std::fmt::Write as _;

use smr_model::{
    ProjectPart,
    spec::{BackupMode, BackupTargetSpec, Keep},
};

use crate::listing::{BEFORE_RESTORE, BESIDE_DUMP, COMPLETE, DOUBTED, PARTIAL, PROJECT};

/// The helper's directory for restic's cache and temporary files.
pub const CACHE: &str = "/cache";
/// The path of a dump in its snapshot.
pub const DUMP: &str = "/dump";
/// The path, in the helper's memory and in a snapshot, of what a replica has written to single mounted files.
pub const WRITTEN: &str = "/tmp/written.json";
/// The directory, in the helper and in a snapshot, of those files that are too large for [`WRITTEN`].
pub const OUTGROWN: &str = "/outgrown";
/// A shell command that writes the target's files from the variables into the helper's memory.
pub const SETUP: &str = r#"umask 077 && cd /tmp && printf '%s\n' "$SMR_CA" >ca &&
    printf '%s\n' "$SMR_SSH_KEY" >key && printf '%s\n' "$SMR_KNOWN_HOSTS" >hosts"#;
/// A shell command that runs its arguments, discards their output, and prints a line for every 8 MiB of it.
pub const VERIFY: &str = r#"set -o pipefail; "$@" |
    while [ "$(head -c 8388608 | wc -c)" -gt 0 ]; do echo read; done"#;
/// Where the helper mounts a target that is a directory.
const DIRECTORY: &str = "/repository";
const SSH_OPTIONS: &str = "sftp.args=-i /tmp/key -oUserKnownHostsFile=/tmp/hosts \
    -oStrictHostKeyChecking=yes -oBatchMode=yes -oServerAliveInterval=30";

/// The exit codes of restic that have a meaning.
#[derive(Debug)]
pub struct Exit;

impl Exit {
    /// It has saved a snapshot that lacks some files.
    pub const INCOMPLETE: i64 = 3;
    /// There is no repository.
    pub const NO_REPOSITORY: i64 = 10;
    /// Another process has locked the repository.
    pub const LOCKED: i64 = 11;
    /// The password is wrong.
    pub const WRONG_PASSWORD: i64 = 12;
}

/// The repository of one object. It has credentials, so it does not implement `Debug`.
pub struct Repository {
    /// The variables of every command.
    pub variables: Vec<String>,
    /// The host path and the mount point of a target that is a directory.
    pub directory: Option<(String, &'static str)>,
    is_sftp: bool,
}

impl Repository {
    /// Returns the repository of `object`, which is `GROUP/NAME`, in a rendered target.
    pub fn new(target: &BackupTargetSpec, object: &str) -> Self {
        let directory = target.is_directory().then(|| (target.url.clone(), DIRECTORY));
        let base = if target.is_directory() { DIRECTORY } else { target.url.trim_end_matches('/') };
        let mut variables = target.envs.clone();
        let own = [
            ("RESTIC_REPOSITORY", format!("{base}/{object}")),
            ("RESTIC_PASSWORD", target.password.clone()),
            ("RESTIC_CACHE_DIR", CACHE.to_owned()),
            ("RESTIC_PROGRESS_FPS", "0.2".to_owned()),
            ("TMPDIR", CACHE.to_owned()),
            ("SMR_CA", target.ca_certificate.clone()),
            ("SMR_SSH_KEY", target.ssh_key.replace('\r', "")),
            ("SMR_KNOWN_HOSTS", target.known_hosts.replace('\r', "")),
        ];
        variables.extend(own.map(|(name, value)| format!("{name}={value}")));
        if !target.ca_certificate.is_empty() {
            variables.push("RESTIC_CACERT=/tmp/ca".to_owned());
        }
        Self { variables, directory, is_sftp: target.url.starts_with("sftp:") }
    }

    /// Returns the command line for these arguments.
    pub fn command(&self, arguments: &[String]) -> Vec<String> {
        let options = ["-o", SSH_OPTIONS].into_iter().filter(|_| self.is_sftp);
        ["restic"].into_iter().chain(options).map(str::to_owned).chain(arguments.to_vec()).collect()
    }
}

/// Returns where the helper mounts the volume that a replica has at `mount_point`. The name has no
/// character that means something in a pattern.
pub fn data_path(mount_point: &str) -> String {
    let mut path = "/data/".to_owned();
    for byte in mount_point.trim_matches('/').bytes() {
        match byte {
            b'/' => path.push('-'),
            b'_' | b'.' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => path.push(char::from(byte)),
            _ => drop(write!(path, "%{byte:02X}")),
        }
    }
    path
}

/// Returns the arguments of `restic backup` that add [`WRITTEN`]. A tag has its size, which must not
/// hide that the volumes are empty.
pub fn written_arguments(bytes: usize) -> Vec<String> {
    words(&format!("--tag written={bytes} {WRITTEN}"))
}

/// What a snapshot has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotKind {
    /// The data.
    Backup,
    /// What a volume had after it lost its files.
    Doubted,
    /// What a restore has replaced.
    BeforeRestore,
}

/// The snapshots that one replica makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Series {
    /// The name of the replica.
    pub replica: String,
    /// Identifies the cluster and the data, so that a new, empty database never displaces the snapshots
    /// of the old one.
    pub origin: String,
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Returns the tags by which the snapshots of a project's services find each other, after a comma.
fn part_tags(part: Option<&ProjectPart>) -> String {
    part.map(|it| format!(",{PROJECT},moment={},with={}", it.name, it.with)).unwrap_or_default()
}

impl Series {
    /// Returns the arguments for a snapshot with the tag `partial`. Files that look the same as in
    /// `parent` are not read.
    pub fn backup_arguments(&self, mode: BackupMode, parent: Option<&str>) -> Vec<String> {
        let Self { replica, origin } = self;
        let name = mode.as_str();
        let source = match (mode, parent) {
            (BackupMode::Dump, _) => format!("--stdin --stdin-filename {DUMP}"),
            (_, Some(parent)) => format!("--parent {parent}"),
            (_, None) => "--force".to_owned(),
        };
        words(&format!(
            "backup --json --host {replica} --tag {PARTIAL},origin={origin},mode={name} {source}"
        ))
    }

    /// Returns the arguments for a snapshot of the written files that belong to a dump.
    pub fn beside_dump_arguments(&self) -> Vec<String> {
        let Self { replica, origin } = self;
        words(&format!(
            "backup --json --host {replica} --tag {BESIDE_DUMP},origin={origin} --force"
        ))
    }

    /// Returns what [`tag_arguments`](Self::tag_arguments) needs for a dump whose files are in the snapshot `id`.
    pub fn link_arguments(id: &str) -> Vec<String> {
        words(&format!("--add files={id}"))
    }

    /// Returns the arguments for a snapshot of the files that a restore replaces. It gets its tag at once,
    /// because a change of tags waits for the locks of all other hosts.
    pub fn before_restore_arguments(&self, part: Option<&ProjectPart>) -> Vec<String> {
        let Self { replica, origin } = self;
        let part = part_tags(part);
        words(&format!(
            "backup --json --host {replica} --tag {BEFORE_RESTORE},origin={origin},mode=stop{part} --force"
        ))
    }

    /// Returns the arguments that give a `partial` snapshot its final tags. `image` has written the data.
    pub fn tag_arguments(
        id: &str,
        kind: SnapshotKind,
        image: &str,
        part: Option<&ProjectPart>,
    ) -> Vec<String> {
        let tags = match kind {
            SnapshotKind::Backup => COMPLETE,
            SnapshotKind::Doubted => &format!("{COMPLETE},{DOUBTED}"),
            SnapshotKind::BeforeRestore => BEFORE_RESTORE,
        };
        // restic splits tags at commas, and a restricted worker writes its own statuses.
        let is_plain = image.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',');
        let image = if is_plain { image } else { "" };

        let part = part_tags(part);
        words(&format!("tag --add {tags},image={image}{part} --remove {PARTIAL} {id}"))
    }

    /// Returns the arguments of the calls that remove the backups beyond `keep`; none if all are kept.
    ///
    /// A backup of one service must not expire its part of the project's backup of that day. So with
    /// `has_parts`, the first call spares the parts, and the second counts only them.
    pub fn forget_arguments(&self, keep: Keep, has_parts: bool) -> Vec<Vec<String>> {
        let Self { replica, origin } = self;
        let Keep { last, hourly, daily, weekly, monthly, yearly } = keep;
        let forget = |rest: &str| {
            words(&format!(
                "forget --host {replica} --group-by host --keep-last {last} --keep-hourly {hourly} \
                --keep-daily {daily} --keep-weekly {weekly} --keep-monthly {monthly} \
                --keep-yearly {yearly} --tag {COMPLETE},origin={origin}{rest}"
            ))
        };
        if keep == Keep::default() {
            Vec::new()
        } else if has_parts {
            vec![forget(&format!(" --keep-tag {PROJECT}")), forget(&format!(",{PROJECT}"))]
        } else {
            vec![forget("")]
        }
    }
}
