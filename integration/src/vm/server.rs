//! Newly rented servers: [`SystemContainer`]s with sshd and sudo, but without Docker. APT installs
//! Docker from a local folder.
//!
//! | user | becomes root |
//! | --- | --- |
//! | `root` | is root |
//! | `admin` | with `sudo` |
//! | `asked` | with `sudo` and [`PASSWORD`] |
//! | `plain` | not at all |

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::Result;

use super::{Contents, Release, Shell as _, SystemContainer};
use crate::{Rig, cache::cached_build, packages::run};

/// The password of the users `asked` and `plain`.
pub const PASSWORD: &str = "open sesame";

const RECIPE: &str = include_str!("server.sh");

/// The options with which cloud images prefix root's key.
const CLOUD_REFUSAL: &str = concat!(
    r#"command="echo 'Please login as the user \"admin\" rather than the user \"root\".';"#,
    r#"echo;exit 142""#
);

/// Takes the locks of APT and dpkg, which are `fcntl` locks, and holds them until it is stopped.
const LOCK_HOLDER: &str = r#"use Fcntl;
for (qw(dpkg/lock-frontend dpkg/lock apt/lists/lock)) {
    open my $file, ">>", "/var/lib/$_" or die;
    my $lock = pack "ssx4qqix4", F_WRLCK, 0, 0, 0, 0;
    fcntl $file, F_SETLKW, $lock or die;
    push @held, $file;
}
mkdir "/run/apt-is-locked";
sleep"#;

/// Returns whether this host can run servers, building their tree if necessary. If not, prints the
/// reason.
///
/// # Panics
/// If it cannot and `SMR_LAB=required` is set.
pub fn possible() -> bool {
    SystemContainer::possible(Release::Trixie)
        && super::possible(&["dpkg-scanpackages"], || tree(&|line| eprintln!("{line}")).map(drop))
}

/// Returns the cached root tree, building it if necessary.
pub fn tree(progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let base = Release::Trixie.tree(progress)?;
    let build = |place: &Path| {
        run(Command::new("sh").args(["-c", RECIPE, "sh"]).arg(&base).arg(place)).map(drop)
    };
    let recipe = format!("{} {RECIPE}", base.display());
    cached_build("server", &recipe, "Debian with sshd and without Docker", progress, build)
}

/// Starts a server on which all users accept `public_key`. With an empty key, nobody can log in.
pub fn start(
    rig: &Rig,
    number: u32,
    public_key: &str,
    contents: &Contents,
) -> Result<SystemContainer> {
    let tree = tree(&|line| eprintln!("{line}"))?;
    let mut server = SystemContainer::start_from(rig, number, &tree, contents)?;
    server.sh(&format!(
        "set -e
        echo '127.0.0.1 localhost vm{number}' >/etc/hosts
        ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
        for user in root admin asked plain; do
            runuser -u $user -- sh -c 'mkdir -p ~/.ssh; echo \"$0\" >~/.ssh/authorized_keys' '{public_key}'
        done
        systemctl start ssh"
    ))?;
    Ok(server)
}

/// Makes root answer every login with the name of the user `admin`, as cloud images do.
pub fn refuse_root(server: &mut SystemContainer) -> Result<()> {
    let keys = "/root/.ssh/authorized_keys";
    server.sh(&format!("key=$(cat {keys}); cat >{keys} <<END\n{CLOUD_REFUSAL} $key\nEND")).map(drop)
}

/// Locks APT, as unattended upgrades do after the first boot, until [`unlock_apt`].
pub fn lock_apt(server: &mut SystemContainer) -> Result<()> {
    server.sh(&format!("cat >/run/lock.pl <<'END'\n{LOCK_HOLDER}\nEND"))?;
    server.sh("systemd-run --unit=apt-lock perl /run/lock.pl")?;
    server.until("ls /run", "apt-is-locked", Duration::from_mins(1)).map(drop)
}

/// Undoes [`lock_apt`].
pub fn unlock_apt(server: &mut SystemContainer) -> Result<()> {
    server.sh("systemctl stop apt-lock").map(drop)
}
