//! A substitute for Debian's official image, on which a Dockerfile builds without a network.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{Docker, cache::cached_build, packages::run};

/// What only makes the image large: manuals, and PostgreSQL's compiler for expensive queries. Its
/// module must go too, or those queries fail, among them one of `pg_rewind`.
const EXCLUDED: [&str; 8] = [
    "/usr/share/doc/*",
    "/usr/share/info/*",
    "/usr/share/locale/*",
    "/usr/share/man/*",
    "/usr/lib/*/libLLVM*",
    "/usr/lib/*/libz3*",
    "/usr/lib/postgresql/*/lib/bitcode/*",
    "/usr/lib/postgresql/*/lib/llvmjit*",
];

/// Imports the image `debian:SUITE-slim` with which a Dockerfile begins. Hosts reach no mirror, so it
/// has no package sources, and already has every package that the Dockerfile installs.
pub fn install_base(docker: &Docker, dockerfile: &str, progress: &dyn Fn(&str)) -> Result<()> {
    let mut words = dockerfile.split_whitespace();
    let suite = words.find_map(|it| it.strip_prefix("debian:")?.strip_suffix("-slim"));
    let suite = suite.context("the Dockerfile does not start from `debian:SUITE-slim`")?;
    let packages = installed_packages(dockerfile).join(",");
    ensure!(!packages.is_empty(), "the Dockerfile installs no packages");

    let recipe = format!("{suite} {packages} {EXCLUDED:?}");
    let what = format!("Debian {suite} with {packages}");
    let archive = cached_build("base", &recipe, &what, progress, |place| {
        run(Command::new("mmdebstrap")
            .args(["--quiet", "--mode=root", "--variant=apt", "--format=tar"])
            .args(["--aptopt=APT::Sandbox::User \"root\"", "--dpkgopt=force-unsafe-io"])
            .args(EXCLUDED.map(|it| format!("--dpkgopt=path-exclude={it}")))
            .arg(format!("--include={packages}"))
            .args(["--customize-hook=rm -f \"$1\"/etc/apt/sources.list", suite])
            .arg(place))
        .map(drop)
    })?;
    docker.import(&format!("debian:{suite}-slim"), &archive, &[])
}

/// Returns the packages of the lines that end with `apt-get install`.
fn installed_packages(dockerfile: &str) -> Vec<&str> {
    let lists = dockerfile.lines().filter_map(|it| Some(it.split_once("apt-get install")?.1));
    lists.flat_map(str::split_whitespace).filter(|it| !it.starts_with('-')).collect()
}
