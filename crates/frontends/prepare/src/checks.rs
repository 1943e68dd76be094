//! Checks whether a host can run a node, and builds the error messages if it cannot.

use crate::{
    Result,
    protocol::{Code, Failure},
};

const MIN_KERNEL: (u32, u32) = (5, 4);
const MIN_DOCKER: (u32, u32) = (20, 10);
const MIN_FREE_BYTES: u64 = 2_000_000_000;
const MAX_CLOCK_OFFSET_SECONDS: u64 = 120;
/// The boot options with which Raspberry Pi OS enforces memory limits.
pub(crate) const MEMORY_OPTIONS: &str = "cgroup_enable=memory cgroup_memory=1";

/// The operating system of a host.
#[derive(Default)]
pub(crate) struct System {
    /// `PRETTY_NAME` in `os-release`.
    pub name: String,
    /// `ID`, followed by the entries of `ID_LIKE`.
    pub ids: Vec<String>,
    pub kernel: String,
    pub has_systemd: bool,
    pub is_32_bit: bool,
}

impl System {
    /// Reads the name and the ids from the contents of `os-release`.
    pub(crate) fn parse(os_release: &str) -> Self {
        let value = |key: &str| {
            let value = os_release.lines().find_map(|line| line.strip_prefix(key));
            value.unwrap_or_default().trim().trim_matches(['"', '\''])
        };
        let ids = [value("ID="), value("ID_LIKE=")].join(" ");
        let name = Some(value("PRETTY_NAME=")).filter(|name| !name.is_empty());
        Self {
            name: name.unwrap_or("Linux").to_owned(),
            ids: ids.split_whitespace().map(str::to_owned).collect(),
            ..Self::default()
        }
    }
}

/// The observed state of Docker on the host.
#[derive(Default)]
pub(crate) struct Docker {
    /// The version of the engine, if it answers.
    pub version: Option<String>,
    pub has_daemon: bool,
    pub is_snap: bool,
    pub is_podman: bool,
    /// Whether the package manager was interrupted, which may have left Docker half installed.
    pub is_unfinished: bool,
}

/// The next step towards a running engine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DockerStep {
    Install,
    Start,
    Keep,
}

/// Parses the first two numbers of a version such as `6.1.0-13-amd64`.
fn major_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split(|char: char| !char.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

pub(crate) fn system(system: &System) -> Result {
    let hint = "a node needs 64-bit Linux 5.4 or newer, and this command needs systemd; \
                docs/install.md has other ways to install";
    let (problem, hint) = if system.ids.iter().any(|id| id == "nixos") {
        let hint = "import smr's NixOS module and add `services.smr.enable = true;` to \
                    `configuration.nix`; see docs/reference/nixos.md";
        ("it is configured declaratively".to_owned(), hint)
    } else if major_minor(&system.kernel).is_some_and(|kernel| kernel < MIN_KERNEL) {
        (format!("its kernel {} is too old", system.kernel), hint)
    } else if system.is_32_bit {
        ("it is a 32-bit system".to_owned(), hint)
    } else if !system.has_systemd {
        ("it does not run systemd".to_owned(), hint)
    } else {
        return Ok(());
    };
    let message = format!("{} is not supported: {problem}", system.name);
    Err(Failure::new(Code::Unsupported, message, hint))
}

/// Fails if the clock skew is too large. `offset` is how many seconds the host's clock is ahead of
/// the client's.
pub(crate) fn clock(offset: i64) -> Result {
    if offset.unsigned_abs() <= MAX_CLOCK_OFFSET_SECONDS {
        return Ok(());
    }
    let direction = if offset > 0 { "ahead of" } else { "behind" };
    let minutes = offset.unsigned_abs() / 60;
    Err(Failure::new(
        Code::Clock,
        format!("the host's clock is {minutes} minutes {direction} the client's"),
        "certificates need the right time; run `sudo timedatectl set-ntp true` where it is wrong",
    ))
}

/// Checks the free space in `/var/lib`, if it is known.
pub(crate) fn disk(free: Option<u64>) -> Result {
    let Some(free) = free.filter(|free| *free < MIN_FREE_BYTES) else { return Ok(()) };
    Err(Failure::new(
        Code::DiskFull,
        format!("`/var/lib` has {} MB free, and a node needs 2000 MB", free / 1_000_000),
        format!(
            "free {} MB there, or enlarge the disk",
            (MIN_FREE_BYTES - free).div_ceil(1_000_000)
        ),
    ))
}

pub(crate) fn docker(docker: &Docker) -> Result<DockerStep> {
    if docker.is_snap && !docker.has_daemon {
        return Err(Failure::new(
            Code::DockerUnusable,
            "Docker is installed as a snap, which cannot mount the host's directories",
            "`sudo snap remove docker` removes it with its containers and volumes; then run this \
             command again, or `sudo apt-get install docker.io`",
        ));
    }
    if docker.is_podman {
        return Err(Failure::new(
            Code::DockerUnusable,
            "`docker` on this host is Podman, which is not supported",
            "remove the package `podman-docker`, then run this command again",
        ));
    }
    match &docker.version {
        Some(version) if major_minor(version).is_some_and(|it| it < MIN_DOCKER) => {
            Err(Failure::new(
                Code::DockerOld,
                format!("Docker {version} is too old; a node needs 20.10 or newer"),
                "run `sudo smrmgr prepare --upgrade docker` on the host, or upgrade Docker's packages; \
             that restarts its containers",
            ))
        }
        Some(_) => Ok(DockerStep::Keep),
        None if docker.has_daemon && !docker.is_unfinished => Ok(DockerStep::Start),
        None => Ok(DockerStep::Install),
    }
}

/// Returns whether `/proc/self/cgroup` shows that cloud-init started this process. Waiting for
/// cloud-init to finish would then deadlock.
pub(crate) fn is_run_by_cloud_init(cgroup: &str) -> bool {
    cgroup
        .lines()
        .flat_map(|line| line.split('/'))
        .any(|unit| unit.starts_with("cloud-") && unit.strip_suffix(".service").is_some())
}

/// Returns `cmdline.txt` with the [`MEMORY_OPTIONS`] added, or `None` if it already has them. They
/// go on the first line, because the firmware ignores the rest.
pub(crate) fn with_memory_options(cmdline: &str) -> Option<String> {
    let (first, rest) = cmdline.split_once('\n').unwrap_or((cmdline, ""));
    let has_options = first.split_whitespace().any(|word| word == "cgroup_enable=memory");
    (!has_options).then(|| format!("{} {MEMORY_OPTIONS}\n{rest}", first.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown<T: std::fmt::Debug>(result: Result<T>) -> String {
        let Failure { code, message, hint } = result.unwrap_err();
        format!("{code:?}: {message} | {hint}")
    }

    fn debian() -> System {
        let parsed = System::parse("PRETTY_NAME=\"Debian 12\"\nVERSION_ID=\"12\"\nID=debian\n");
        System { kernel: "5.4.0-13-amd64".to_owned(), has_systemd: true, ..parsed }
    }

    #[test]
    fn unsupported_systems_are_told_what_works() {
        assert_eq!(system(&debian()), Ok(()));
        assert_eq!(system(&System { kernel: "5.10.1".to_owned(), ..debian() }), Ok(()));
        assert_eq!(
            shown(system(&System { kernel: "4.19.0".to_owned(), ..debian() })),
            "Unsupported: Debian 12 is not supported: its kernel 4.19.0 is too old | a node needs 64-bit \
             Linux 5.4 or newer, and this command needs systemd; docs/install.md has other ways to install"
        );
        assert!(
            shown(system(&System { has_systemd: false, ..debian() })).contains("not run systemd")
        );
        assert!(shown(system(&System { is_32_bit: true, ..debian() })).contains("32-bit"));
        assert!(shown(system(&System::parse("ID=nixos"))).contains("services.smr.enable = true;"));
    }

    #[test]
    fn a_clock_may_be_off_by_two_minutes() {
        assert_eq!((clock(120), clock(-120)), (Ok(()), Ok(())));
        assert_eq!(
            shown(clock(-3600)),
            "Clock: the host's clock is 60 minutes behind the client's | certificates need the right \
             time; run `sudo timedatectl set-ntp true` where it is wrong"
        );
        assert!(shown(clock(121)).contains("2 minutes ahead of"));
        assert!(clock(i64::MIN).is_err());
    }

    #[test]
    fn a_full_disk_is_told_how_much_is_missing() {
        assert_eq!((disk(None), disk(Some(MIN_FREE_BYTES))), (Ok(()), Ok(())));
        assert_eq!(
            shown(disk(Some(1_500_400_000))),
            "DiskFull: `/var/lib` has 1500 MB free, and a node needs 2000 MB | free 500 MB there, or \
             enlarge the disk"
        );
    }

    #[test]
    fn docker_is_installed_started_or_kept() {
        let stopped = || Docker { has_daemon: true, ..Docker::default() };
        assert_eq!(docker(&Docker::default()), Ok(DockerStep::Install));
        assert_eq!(docker(&stopped()), Ok(DockerStep::Start));
        assert_eq!(docker(&Docker { is_unfinished: true, ..stopped() }), Ok(DockerStep::Install));
        for version in ["20.10.24+dfsg1", "28.0.1", "dev"] {
            let running = Docker { version: Some(version.to_owned()), ..stopped() };
            assert_eq!(docker(&Docker { is_unfinished: true, ..running }), Ok(DockerStep::Keep));
        }
    }

    #[test]
    fn an_unusable_docker_is_refused_with_the_way_out() {
        let version = Some("19.03.8".to_owned());
        assert_eq!(
            shown(docker(&Docker { version, ..Docker::default() })),
            "DockerOld: Docker 19.03.8 is too old; a node needs 20.10 or newer | run `sudo smrmgr prepare \
             --upgrade docker` on the host, or upgrade Docker's packages; that restarts its containers"
        );
        assert_eq!(
            shown(docker(&Docker { is_snap: true, ..Docker::default() })),
            "DockerUnusable: Docker is installed as a snap, which cannot mount the host's directories | \
             `sudo snap remove docker` removes it with its containers and volumes; then run this command \
             again, or `sudo apt-get install docker.io`"
        );
        assert!(shown(docker(&Docker { is_podman: true, ..Docker::default() })).contains("Podman"));
    }

    #[test]
    fn a_command_of_cloud_init_does_not_wait_for_it() {
        assert!(is_run_by_cloud_init("0::/system.slice/cloud-final.service\n"));
        assert!(is_run_by_cloud_init("0::/system.slice/cloud-init-main.service\n"));
        assert!(!is_run_by_cloud_init("0::/user.slice/user-0.slice/session-1.scope\n"));
    }

    #[test]
    fn memory_options_are_added_to_the_first_line_once() {
        let fixed = with_memory_options("rootwait\r\n# old\n").unwrap();
        assert_eq!(fixed, "rootwait cgroup_enable=memory cgroup_memory=1\n# old\n");
        assert_eq!(with_memory_options(&fixed), None);
    }
}
