//! The servers that tests start for themselves.
//!
//! Debian enables and starts a server when it installs its package, and nobody expects an open SSH
//! port from running tests. So these are only unpacked, and [`smr_testkit::server`] finds them.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};

use anyhow::Result;

use crate::{cache::cached_build, packages::extract_programs};

/// The layout of sshd and lighttpd differs between releases, so every machine takes the same one.
const SUITE: &str = "bookworm";

/// Each package, with the path of its program.
const SERVERS: [(&str, &str); 9] = [
    ("docker-registry", "usr/bin/docker-registry"),
    ("etcd-server", "usr/bin/etcd"),
    ("haproxy", "usr/sbin/haproxy"),
    ("iperf3", "usr/bin/iperf3"),
    ("lighttpd", "usr/sbin/lighttpd"),
    ("nginx", "usr/sbin/nginx"),
    ("openssh-server", "usr/sbin/sshd"),
    ("systemd-container", "usr/bin/systemd-nspawn"),
    ("unbound", "usr/sbin/unbound"),
];

/// What they load while they run.
const PLUGINS: [(&str, &str); 3] = [
    ("libgcc-s1", "usr/lib/*-linux-gnu/libgcc_s.so.1"),
    ("libnss-wrapper", "usr/lib/*-linux-gnu/libnss_wrapper.so"),
    ("lighttpd", "usr/lib/lighttpd"),
];

const LIGHTTPD_SETUP: &str = r#"set -- -m "$tree/usr/lib/lighttpd" "$@""#;

/// As root, sshd needs the user that its package would have created.
const SSHD_SETUP: &str = r#"[ "$(id -u)" != 0 ] ||
    export LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD="$tree/passwd" NSS_WRAPPER_GROUP=/etc/group"#;
const SSHD_USERS: &str = "root:x:0:0::/root:/bin/sh\nsshd:x:65534:65534::/run/sshd:/bin/false\n";

/// Unpacks the servers into the cache, unless they are there.
pub fn prepare_servers(progress: &dyn Fn(&str)) -> Result<()> {
    let recipe =
        format!("{SUITE} {SERVERS:?} {PLUGINS:?} {LIGHTTPD_SETUP} {SSHD_SETUP} {SSHD_USERS}");
    let tree = cached_build("servers", &recipe, "the servers of the tests", progress, unpack)?;

    let link = smr_testkit::servers_dir();
    let launchers = tree.join("launchers");
    if fs::read_link(&link).ok().as_ref() != Some(&launchers) {
        let _ = fs::remove_file(&link);
        symlink(launchers, link)?;
    }
    Ok(())
}

fn unpack(tree: &Path) -> Result<()> {
    let (packages, files): (Vec<_>, Vec<_>) = SERVERS.into_iter().chain(PLUGINS).unzip();
    extract_programs(SUITE, &packages, &files, tree)?;
    fs::write(tree.join("passwd"), SSHD_USERS)?;

    fs::create_dir(tree.join("launchers"))?;
    SERVERS.into_iter().try_for_each(|(_, program)| write_launcher(tree, program))
}

/// Writes a script that starts a program as if it were installed.
fn write_launcher(tree: &Path, program: &str) -> Result<()> {
    let name = program.rsplit('/').next().unwrap_or(program);
    let setup = match name {
        "lighttpd" => LIGHTTPD_SETUP,
        "sshd" => SSHD_SETUP,
        _ => "",
    };
    let script = format!(
        r#"#!/bin/sh
tree=$(realpath "${{0%/*}}/..")
{setup}
exec "$tree/{program}" "$@"
"#
    );

    let launcher = tree.join("launchers").join(name);
    fs::write(&launcher, script)?;
    Ok(fs::set_permissions(launcher, fs::Permissions::from_mode(0o755))?)
}
