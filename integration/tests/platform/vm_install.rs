//! Runs the documented installation methods that need systemd.

use std::{fs, process::Command};

use smr_integration::{
    Rig, smr_binary,
    vm::{Contents, Release, Shell as _, SystemContainer},
};

use crate::platform::install::{machine, page};

const NUMBER: u32 = 71;

/// Minimal stubs for two commands that small machines lack.
const SHIMS: [(&str, &str); 2] = [
    ("sudo", "#!/bin/sh\nexec \"$@\"\n"),
    ("curl", "#!/bin/sh\nexec busybox wget -q -O - \"$2\"\n"),
];

/// Runs sections of the page on a clean machine with the files of a release.
fn holds(sections: &[&str]) {
    if !SystemContainer::possible(Release::Bookworm) {
        return;
    }
    let Some(rig) = Rig::require(0) else { return };
    let folder = tempfile::tempdir().unwrap();
    let program = smr_binary().unwrap();
    let mut dist = Command::new(program.with_file_name("xtask"));
    dist.args(["dist", "--program"]).arg(&program).arg("--out").arg(folder.path());
    let output = dist.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut contents = Contents::default();
    for entry in fs::read_dir(folder.path()).unwrap().flatten() {
        let name = entry.file_name().into_string().unwrap();
        contents.copies.push((entry.path(), format!("srv/{name}")));
    }
    for (name, text) in SHIMS {
        contents.files.push((format!("usr/local/sbin/{name}"), text.to_owned()));
    }
    let mut machine = SystemContainer::start(&rig, NUMBER, Release::Bookworm, &contents).unwrap();
    machine.sh("chmod 755 /usr/local/sbin/*").unwrap();
    // There is no registry.
    machine.sh("docker tag smr-examples/busybox:1 busybox:latest").unwrap();
    let mut lines = page::commands("Say hello");
    for section in sections {
        lines.push_str(&page::commands(section));
    }
    let message = machine.sh(&format!("cd /srv; set -e\n{lines}")).unwrap();
    assert!(message.ends_with("hello\n"), "{message}");
}

#[test]
#[ignore = "a quarter of an hour for a program: cargo xtask vm-test"]
fn cargo_installs_a_program_that_runs_a_node() {
    let Some(machine) = machine::Machine::require() else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = format!("{}/bin:{}", folder.path().display(), std::env::var("PATH").unwrap());
    let installed = Command::new("bash")
        .args(["-ec", &page::commands("With cargo")])
        .current_dir("..")
        .env("CARGO_INSTALL_ROOT", folder.path())
        .env("PATH", path)
        .output()
        .unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    let program = folder.path().join("bin/smr").display().to_string();
    machine.ok(&page::commands("Say hello"));
    let message = machine.ok(&format!(
        "cp {program} smrmgr; ./smrmgr install; smrmgr start
         smrctl apply hello.yaml --wait; curl --silent http://127.0.0.1:8080"
    ));
    assert!(message.ends_with("hello\n"), "{message}");
}

#[test]
fn the_debian_package_is_installed_as_the_page_says() {
    holds(&["Debian package"]);
}

#[test]
fn a_service_is_made_by_hand_as_the_page_says() {
    holds(&["By hand"]);
}
