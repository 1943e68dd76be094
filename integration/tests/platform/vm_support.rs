//! Shared helpers for tests on systemd machines: the installed product and a workload.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use smr_integration::{
    smr_binary,
    vm::{Contents, stripped},
};

/// The timeout for an emulated machine on a busy host.
pub(crate) const LIMIT: Duration = Duration::from_mins(5);

/// A web server that records each of its starts in a volume and serves that record.
pub(crate) const WORKLOAD: &str = "prefix: simplecontainer.io/v1
kind: volume
meta: {group: shop, name: starts}
---
prefix: simplecontainer.io/v1
kind: containers
meta: {group: shop, name: web}
spec:
  image: smr-examples/busybox
  tag: \"1\"
  replicas: 1
  entrypoint: [sh, -c]
  args: ['echo started >>/data/index.html; exec httpd -f -p 80 -h /data']
  stopSignal: SIGKILL
  volumes: [{type: volume, name: starts, mountPoint: /data}]
  networks: [{group: internal, name: cluster}]
";

/// Returns the binary, its unit and this `smr.toml`, as in a manual installation.
pub(crate) fn by_hand(dir: &Path, settings: &str) -> Contents {
    let program = dir.join("smr-stripped");
    stripped(&smr_binary().unwrap(), &program).unwrap();
    let unit = PathBuf::from("../packaging/smr.service");
    Contents {
        programs: vec![(program, "usr/local/bin/smr".to_owned())],
        links: ["smrctl", "smrmgr"]
            .map(|name| (format!("usr/local/bin/{name}"), "smr".to_owned()))
            .into(),
        files: vec![("etc/smr/smr.toml".to_owned(), settings.to_owned())],
        copies: vec![(unit, "etc/systemd/system/smr.service".to_owned())],
    }
}

/// Like [`by_hand`], with the unit enabled at boot.
pub(crate) fn enabled(dir: &Path, settings: &str) -> Contents {
    let mut contents = by_hand(dir, settings);
    let link = "etc/systemd/system/multi-user.target.wants/smr.service".to_owned();
    contents.links.push((link, "/etc/systemd/system/smr.service".to_owned()));
    contents
}

/// Builds a Debian package of a binary and returns its path.
pub(crate) fn package(dir: &Path, program: &Path, version: &str) -> PathBuf {
    let xtask = env::var_os("SMR_XTASK").map(PathBuf::from);
    let xtask = xtask.unwrap_or_else(|| smr_binary().unwrap().with_file_name("xtask"));
    let small = dir.join(format!("smr-{version}"));
    stripped(program, &small).unwrap();
    let out = dir.join(version);
    let mut command = Command::new(&xtask);
    command.arg("deb").arg("--program").arg(small).args(["--version", version, "--out"]).arg(&out);
    let output = command.output().unwrap_or_else(|error| {
        panic!("`{}`: {error}; run `cargo build --workspace`", xtask.display())
    });
    assert!(output.status.success(), "{output:?}");
    fs::read_dir(out).unwrap().next().unwrap().unwrap().path()
}
