//! Programs that tests run beside a node, unpacked into the cache.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command},
};

use anyhow::{Context as _, Result};

use crate::{
    cache::cached_build,
    packages::{Source, WorkDir, download, extract_programs, make_merged_usr, run, unpack},
};

/// Caches every [`CondaPackage`] and [`DebianPackage`]. Tests run in a lab, and cannot download one.
pub fn prepare_peers(progress: &dyn Fn(&str)) -> Result<()> {
    for package in CondaPackage::ALL {
        package.program()?;
    }
    DebianPackage::ALL.into_iter().try_for_each(|package| package.tree(progress).map(drop))
}

/// A package of conda-forge for x86-64, which Debian lacks.
#[derive(Debug, Clone, Copy)]
pub struct CondaPackage {
    name: &'static str,
    build: &'static str,
    sha256: &'static str,
}

impl CondaPackage {
    const ALL: [Self; 2] = [Self::TRAEFIK, Self::OAUTH2_PROXY];
    /// Traefik.
    pub const TRAEFIK: Self = Self {
        name: "traefik",
        build: "3.7.1-h1266ff2_0",
        sha256: "3b807f754028a8c3df7e3f3abc88c441b33dc6d85601ec14faaca91b106a448a",
    };
    /// oauth2-proxy.
    pub const OAUTH2_PROXY: Self = Self {
        name: "oauth2-proxy",
        build: "7.15.1-ha8f183a_0",
        sha256: "8783036839c1f9ea9bf7225aa0c2ac33243628e574385eea63865077d99835f5",
    };

    /// Returns the path of its program.
    pub fn program(self) -> Result<PathBuf> {
        let Self { name, build, sha256 } = self;
        let script = format!(
            "mkdir \"$0\"; cd \"$0\"
             curl -fsSL --retry 3 -o package https://conda.anaconda.org/conda-forge/linux-64/{name}-{build}.conda
             echo '{sha256}  package' | sha256sum --check
             unzip -p package 'pkg-*' | tar --zstd -x bin/{name}; rm package"
        );
        let tree = cached_build(name, &script, name, &|_| (), |tree| {
            run(Command::new("sh").args(["-ec", &script]).arg(tree)).map(drop)
        })?;
        Ok(tree.join("bin").join(name))
    }
}

/// A program from Debian testing. Benchmarks compare with these, because the machine's own may be years old.
#[derive(Debug, Clone, Copy)]
pub struct CurrentProgram {
    package: &'static str,
    path: &'static str,
}

impl CurrentProgram {
    /// Caddy.
    pub const CADDY: Self = Self { package: "caddy", path: "usr/bin/caddy" };
    /// etcd.
    pub const ETCD: Self = Self { package: "etcd-server", path: "usr/bin/etcd" };
    /// HAProxy.
    pub const HAPROXY: Self = Self { package: "haproxy", path: "usr/sbin/haproxy" };
    /// nginx.
    pub const NGINX: Self = Self { package: "nginx", path: "usr/sbin/nginx" };
    /// wireguard-go.
    pub const WIREGUARD_GO: Self = Self { package: "wireguard-go", path: "usr/bin/wireguard-go" };

    /// Returns its path.
    pub fn program(self) -> Result<PathBuf> {
        const SUITE: &str = "forky";
        let Self { package, path } = self;
        let tree = cached_build(&format!("{package}-{SUITE}"), path, package, &|_| (), |place| {
            extract_programs(SUITE, &[package], &[path], place)
        })?;
        Ok(tree.join(path))
    }
}

/// Returns the first version number that a program prints for `argument`.
pub fn program_version(program: &Path, argument: &str) -> Result<String> {
    let output = Command::new(program).arg(argument).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    let mut numbers = text.split(|it: char| !it.is_ascii_digit() && it != '.');
    let found = numbers.find(|it| it.trim_matches('.').contains('.'));
    Ok(found.with_context(|| format!("no version in `{text}`"))?.to_owned())
}

/// A Debian package that is unpacked, because installing it would change the machine.
#[derive(Debug, Clone, Copy)]
pub struct DebianPackage {
    name: &'static str,
    /// By default the machine's release.
    suite: Option<&'static str>,
}

impl DebianPackage {
    const ALL: [Self; 5] = [Self::ACME_SH, Self::FIREWALLD, Self::KNOT, Self::LINTIAN, Self::UFW];
    /// acme.sh.
    pub const ACME_SH: Self = Self { name: "acme.sh", suite: Some("trixie") };
    pub(crate) const FIREWALLD: Self = Self { name: "firewalld", suite: None };
    /// Knot DNS.
    pub const KNOT: Self = Self { name: "knot", suite: None };
    /// lintian, which depends on man-db and its timer.
    pub const LINTIAN: Self = Self { name: "lintian", suite: None };
    pub(crate) const UFW: Self = Self { name: "ufw", suite: None };

    /// Builds a command in a mount namespace where the package looks installed. Changes to `/etc`
    /// go to the directory `scratch`. Needs root.
    pub fn command(self, program: &str, scratch: &Path) -> Result<Command> {
        let script = r#"tree=$0 scratch=$1; shift
            mkdir -p "$scratch/etc" "$scratch/work"
            mount -t overlay overlay -o "lowerdir=$tree/etc:/etc,upperdir=$scratch/etc,workdir=$scratch/work" /etc
            mount -t overlay overlay -o "lowerdir=/usr:$tree/usr" /usr
            exec "$@""#;
        let tree = self.tree(&|line| eprintln!("{line}"))?;

        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", script]).arg(tree).arg(scratch).arg(program);
        Ok(command)
    }

    /// Returns its files and those of its dependencies.
    pub fn tree(self, progress: &dyn Fn(&str)) -> Result<PathBuf> {
        let Self { name, suite } = self;
        cached_build(name, "1", name, progress, |tree| {
            let work = WorkDir::create(name)?;
            let archives = work.0.join("archives");
            make_merged_usr(tree)?;
            let source = suite.map_or(Source::Machine, Source::Suite);
            let packages = download(source, &[name], &archives, &work.0)?;
            packages.iter().try_for_each(|package| unpack(&archives.join(package), tree))
        })
    }
}

/// A process that is killed on drop.
#[derive(Debug)]
pub struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
