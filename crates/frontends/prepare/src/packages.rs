//! Chooses the packages that provide Docker, builds the commands that install them, and generates
//! `daemon.json`.

use ipnet::Ipv4Net;

use crate::{
    Result,
    checks::System,
    protocol::{Code, Failure},
};

/// The packages that a Docker upgrade covers, if they are installed.
pub(crate) const ENGINE_PACKAGES: [&str; 9] = [
    "docker.io",
    "docker",
    "moby-engine",
    "docker-ce",
    "docker-cli",
    "docker-ce-cli",
    "containerd",
    "containerd.io",
    "runc",
];
/// Keeps changed configuration files without asking, and waits for dpkg's lock.
const APT: &str = "apt-get --yes --quiet -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 \
                   -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold";
const ZYPPER: &str = "zypper --non-interactive";

/// Returns whether the output of a successful [`Family::query`] shows an installed package. The
/// exit code is not enough, because dpkg also succeeds for removed packages.
pub(crate) fn is_installed(output: &str) -> bool {
    let status = output.lines().find(|line| line.starts_with("Status: "));
    status.is_none_or(|it| !it.ends_with(" config-files") && !it.ends_with(" not-installed"))
}

/// A family of distributions that get Docker in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Debian,
    Fedora,
    Amazon,
    RedHat,
    Suse,
    Arch,
}

impl Family {
    /// Detects the family from the first recognized id. The order matters, because Amazon Linux and
    /// Red Hat also list Fedora in `ID_LIKE`.
    pub(crate) fn detect(system: &System) -> Result<Self> {
        let family = system.ids.iter().find_map(|id| match id.as_str() {
            "debian" | "ubuntu" => Some(Self::Debian),
            "fedora" => Some(Self::Fedora),
            "amzn" => Some(Self::Amazon),
            "rhel" | "centos" | "ol" => Some(Self::RedHat),
            "suse" | "opensuse" | "sles" => Some(Self::Suse),
            "arch" => Some(Self::Arch),
            _ => None,
        });
        family.ok_or_else(|| {
            Failure::new(
                Code::Unsupported,
                format!("the package manager of {} is not supported", system.name),
                "install or upgrade Docker yourself, then run this command again; automatic \
                 installation supports distributions based on Debian, Fedora, Red Hat, SUSE and Arch",
            )
        })
    }

    /// Returns additional packages to install if the distribution has them. Debian's Docker package
    /// only recommends them, but no container starts without `apparmor`.
    pub(crate) fn optional_packages(self) -> &'static [&'static str] {
        if self == Self::Debian { &["docker-cli", "apparmor", "ca-certificates"] } else { &[] }
    }

    /// Returns the shell command that installs Docker and the `optional` packages.
    pub(crate) fn install(self, repository: Option<&str>, optional: &[&str]) -> Result<String> {
        Ok(match (self, repository) {
            (Self::Debian, _) => {
                format!(
                    "{APT} --no-install-recommends --no-remove install docker.io {}",
                    optional.join(" ")
                )
            }
            (Self::Fedora | Self::RedHat, Some(url)) => format!(
                "curl -fsSL --proto =https --max-time 60 -o /etc/yum.repos.d/docker-ce.repo {} && \
                 yum -y install docker-ce docker-ce-cli containerd.io",
                shell_words::quote(url)
            ),
            (Self::RedHat, None) => {
                return Err(Failure::new(
                    Code::Unsupported,
                    "this distribution has no Docker package",
                    "add `--docker-repository https://download.docker.com/linux/rhel/docker-ce.repo`, \
                     or run `sudo dnf config-manager --add-repo` with that URL and \
                     `sudo dnf install docker-ce`",
                ));
            }
            (Self::Fedora, None) => "dnf -y install moby-engine /usr/bin/docker".to_owned(),
            (Self::Amazon, _) => "yum -y install docker".to_owned(),
            (Self::Suse, _) => format!("{ZYPPER} install docker"),
            (Self::Arch, _) => "pacman -S --needed --noconfirm docker".to_owned(),
        })
    }

    /// Returns a command that takes a package name as its last argument, and succeeds if that
    /// package is installed.
    pub(crate) fn query(self) -> [&'static str; 2] {
        match self {
            Self::Debian => ["dpkg", "--status"],
            Self::Arch => ["pacman", "-Q"],
            _ => ["rpm", "-q"],
        }
    }

    /// Returns the shell command that upgrades the given packages, or all for `None`.
    pub(crate) fn upgrade(self, packages: Option<&[&str]>) -> Result<String> {
        let refuse = |message, hint| Err(Failure::new(Code::Unsupported, message, hint));
        let names = packages.unwrap_or_default().join(" ");
        Ok(match (self, packages) {
            (_, Some([])) => {
                let hint = "upgrade it in the way that it was installed";
                return refuse("Docker was not installed from a package", hint);
            }
            (Self::Arch, Some(_)) => {
                let hint = "upgrade the whole system instead";
                return refuse("Arch Linux does not support upgrading single packages", hint);
            }
            (Self::Arch, None) => "pacman -Syu --noconfirm".to_owned(),
            (Self::Debian, Some(_)) => format!("{APT} --only-upgrade --no-remove install {names}"),
            // `--with-new-pkgs` is needed for kernel upgrades, because each kernel is a new
            // package.
            (Self::Debian, None) => format!("{APT} --with-new-pkgs upgrade"),
            // The exit codes 102 and 103 mean success, with a reboot or a restart of zypper needed.
            (Self::Suse, _) => {
                format!("{ZYPPER} update {names} || case $? in 10[23]) ;; *) false ;; esac")
            }
            _ => format!("yum -y upgrade {names}"),
        })
    }

    /// Returns `daemon.json` for a new engine. It keeps containers running while the engine
    /// restarts, limits the size of logs, and sets address pools that do not overlap the host's
    /// routes.
    pub(crate) fn daemon_json(self, routes: &[Ipv4Net]) -> String {
        let mut entries = Vec::new();
        // Older Fedora packages pass both as flags, and dockerd refuses an option given twice.
        if self != Self::Fedora {
            entries.push(r#""live-restore": true"#.to_owned());
            entries.push(r#""log-driver": "local""#.to_owned());
        }
        // Ignore routes shorter than /8. They are default routes, which a VPN may split into two /1
        // routes.
        let is_free = |pool: &Ipv4Net| {
            let overlaps = |route: &Ipv4Net| route.contains(pool) || pool.contains(route);
            !routes.iter().any(|route| route.prefix_len() >= 8 && overlaps(route))
        };
        let pools = (17..=30).map(|it| [172, it, 0, 0]).chain((208..=215).map(|it| [10, it, 0, 0]));
        let pools = pools.map(|base| Ipv4Net::new_assert(base.into(), 16)).filter(is_free).take(8);
        let pools: Vec<_> = pools.map(|it| format!(r#"{{"base": "{it}", "size": 20}}"#)).collect();
        if !pools.is_empty() {
            let pools = pools.join(",\n    ");
            entries.push(format!("\"default-address-pools\": [\n    {pools}\n  ]"));
        }
        format!("{{\n  {}\n}}\n", entries.join(",\n  "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn derived_distributions_are_recognized() {
        for (os_release, family) in [
            ("ID=linuxmint\nID_LIKE=\"ubuntu debian\"", Family::Debian),
            ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"", Family::RedHat),
            ("ID_LIKE=\"fedora\"\nID=\"amzn\"", Family::Amazon),
            ("ID=\"ol\"\nID_LIKE=\"fedora\"", Family::RedHat),
            ("ID=fedora", Family::Fedora),
            ("ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"", Family::Suse),
            ("ID=manjaro\nID_LIKE=arch", Family::Arch),
        ] {
            assert_eq!(Family::detect(&System::parse(os_release)), Ok(family), "{os_release}");
        }
        let failure = Family::detect(&System::parse("ID=gentoo\nPRETTY_NAME=Gentoo")).unwrap_err();
        assert_eq!(failure.message, "the package manager of Gentoo is not supported");
    }

    #[test]
    fn red_hat_needs_a_repository_whose_url_stays_one_word() {
        let failure = Family::RedHat.install(None, &[]).unwrap_err();
        assert!(failure.code == Code::Unsupported && failure.hint.contains("--docker-repository"));
        let url = "https://a.test/$(x);'.repo";
        let command = Family::RedHat.install(Some(url), &[]).unwrap();
        assert!(shell_words::split(&command).unwrap().iter().any(|word| word == url));
    }

    #[test]
    fn an_upgrade_of_docker_never_becomes_one_of_the_system() {
        assert!(
            Family::Debian.upgrade(Some(&["docker.io"])).unwrap().ends_with("install docker.io")
        );
        assert!(Family::Fedora.upgrade(Some(&[])).is_err());
        assert!(Family::Arch.upgrade(Some(&["docker"])).is_err());
    }

    #[test]
    fn a_removed_package_is_not_upgraded() {
        assert!(is_installed("Package: runc\nStatus: hold ok installed\n"));
        assert!(is_installed("docker-25.0.8-1.x86_64"));
        assert!(!is_installed("Package: docker-ce\nStatus: deinstall ok config-files\n"));
    }

    #[test]
    fn address_pools_avoid_the_hosts_networks() {
        let json = |family: Family, routes: &[&str]| {
            let routes: Vec<Ipv4Net> = routes.iter().map(|it| it.parse().unwrap()).collect();
            serde_json::from_str::<Value>(&family.daemon_json(&routes)).unwrap()
        };
        let first =
            |routes| json(Family::Debian, routes)["default-address-pools"][0]["base"].clone();
        assert_eq!(first(&["0.0.0.0/0", "128.0.0.0/1"]), "172.17.0.0/16");
        assert_eq!(first(&["172.17.4.0/24"]), "172.18.0.0/16");
        assert_eq!(first(&["172.16.0.0/12"]), "10.208.0.0/16");
        assert_eq!(first(&["172.16.0.0/12", "10.0.0.0/8"]), Value::Null);
        assert_eq!(json(Family::Debian, &[])["live-restore"], true);
        assert_eq!(json(Family::Fedora, &[])["live-restore"], Value::Null);
    }
}
