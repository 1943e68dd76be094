//! Installs missing programs from Debian packages.

use std::process::Command;

use anyhow::{Result, bail};
pub(crate) use smr_testkit::is_root;

use crate::run::{output, say, timed};

/// A program, or the absolute path of a library, and the package that provides it.
pub(crate) type Tool = (&'static str, &'static str);

/// Tools for building the current binary and those of earlier releases.
pub(crate) const BUILD: &[Tool] =
    &[("cc", "build-essential"), ("strip", "binutils"), ("git", "git")];

/// Tools for building images and running an engine.
pub(crate) const ENGINE: &[Tool] = &[
    ("dockerd", "docker.io"),
    ("docker", "docker-cli"),
    ("iptables", "iptables"),
    ("readelf", "binutils"),
    ("cc", "build-essential"),
    ("setsid", "util-linux"),
];

/// Additional tools for running other engine versions.
pub(crate) const OTHER_ENGINES: &[Tool] = &[("patchelf", "patchelf")];

/// Tools for building packages.
pub(crate) const PACKAGES: &[Tool] = &[("dpkg-deb", "dpkg"), ("strip", "binutils")];

/// Additional tools for releases.
pub(crate) const RELEASES: &[Tool] = &[("libdeflate-gzip", "libdeflate-tools")];

/// Tools for building and running programs for ARM64 on x86-64.
pub(crate) const ARM: &[Tool] = &[
    ("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu"),
    ("/usr/aarch64-linux-gnu/lib/libc.a", "libc6-dev-arm64-cross"),
    ("qemu-aarch64", "qemu-user"),
];

/// Additional tools for an emulated ARM64 machine.
pub(crate) const ARM_MACHINE: &[Tool] =
    &[("qemu-system-aarch64", "qemu-system-arm"), ("depmod", "kmod")];

/// Additional tools for the tests. A package that enables a service does not belong here, but in
/// `integration/src/servers.rs`.
const TESTS: &[Tool] = &[
    ("ip", "iproute2"),
    ("nsenter", "util-linux"),
    ("nft", "nftables"),
    ("sysctl", "procps"),
    ("curl", "curl"),
    ("umount", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("htpasswd", "apache2-utils"),
    ("git", "git"),
    ("openssl", "openssl"),
    ("pebble", "pebble"),
    ("rclone", "rclone"),
    ("rsync", "rsync"),
    ("setfacl", "acl"),
    ("ssh-keygen", "openssh-client"),
    ("faketime", "faketime"),
    ("etcdctl", "etcd-client"),
    ("dig", "bind9-dnsutils"),
    ("dnsmasq", "dnsmasq-base"),
    ("wg", "wireguard-tools"),
    ("wireguard-go", "wireguard-go"),
    ("ping", "iputils-ping"),
    ("tcpdump", "tcpdump"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("busybox", "busybox-static"),
    ("mmdebstrap", "mmdebstrap"),
    ("dpkg-scanpackages", "dpkg-dev"),
    ("qemu-img", "qemu-utils"),
    ("nix-instantiate", "nix-bin"),
    ("chromium", "chromium"),
    ("chromedriver", "chromium-driver"),
    ("strace", "strace"),
    ("unzip", "unzip"),
    ("zstd", "zstd"),
    ("script", "bsdutils"),
    ("/usr/lib/python3/dist-packages/docker", "python3-docker"),
];

/// Installs the tools of tests and benchmarks, and unpacks their servers.
pub(crate) fn ensure_test_tools() -> Result<()> {
    ensure(&[BUILD, ENGINE, OTHER_ENGINES, PACKAGES, TESTS])?;
    smr_integration::prepare_servers(&say)
}

/// Installs missing tools and prints their packages. Without root, fails with the command to run.
pub(crate) fn ensure(tools: &[&[Tool]]) -> Result<()> {
    let packages = missing(tools);
    if packages.is_empty() {
        return Ok(());
    }
    if !on_path("apt-get") {
        bail!("missing {}, and there is no apt-get to install them with", packages.join(", "));
    }
    if !is_root() {
        bail!(
            "missing packages; run `sudo apt-get install {}` or this command as root",
            packages.join(" ")
        );
    }
    install(packages)?;
    // Installing may have removed a conflicting package from another release, so check again.
    let displaced = missing(tools);
    if !displaced.is_empty() {
        install(displaced)?;
    }
    for (program, package) in tools.iter().flat_map(|list| list.iter()) {
        if !on_path(program) {
            say(&format!("warning: still no `{program}` after installing {package}"));
        }
    }
    Ok(())
}

/// Returns the packages of the missing programs.
fn missing(tools: &[&[Tool]]) -> Vec<&'static str> {
    let all = tools.iter().flat_map(|list| list.iter());
    let mut packages: Vec<_> =
        all.filter(|(program, _)| !on_path(program)).map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    packages
}

fn install(mut packages: Vec<&str>) -> Result<()> {
    timed(&format!("installing {}", packages.join(", ")), || {
        output(Command::new("apt-get").args(["-qq", "update"]))?;
        // Before Debian 13 the client came with docker.io.
        let known =
            |package: &str| output(Command::new("apt-cache").args(["show", package])).is_ok();
        if packages.contains(&"docker-cli") && !known("docker-cli") {
            packages.retain(|package| *package != "docker-cli");
            packages.push("docker.io");
        }
        output(
            Command::new("apt-get")
                .env("DEBIAN_FRONTEND", "noninteractive")
                .args(["-qq", "-y", "-o", "Dpkg::Use-Pty=0", "--no-install-recommends", "install"])
                .args(&packages),
        )
        .map(drop)
    })
}

/// Returns whether a program is on `PATH` or in `/usr/sbin` or `/sbin`.
pub(crate) fn on_path(program: &str) -> bool {
    smr_testkit::find_program(program).is_some()
}
