//! What the module evaluates to boots a virtual machine into its application.

use std::{fmt::Write as _, path::Path};

use serde_json::Value;
use smr_integration::{
    Rig, images,
    vm::{Contents, Guest, Release, Shell as _},
};

use crate::nix::{evaluator::Nix, values};
use crate::platform::vm_support::{LIMIT, enabled};

const SETTINGS: &str = r#"evaluate { services.smr = { enable = true; settings = {
    bootstrap.manifests = "/etc/smr/shop"; node.domains = [ "node-1.test" ]; }; }; }"#;

const COMPOSE: &str = "name: shop
services:
  web:
    image: smr-examples/busybox:1
    command: [sh, -c, 'echo started >>/data/index.html; exec httpd -f -h /data']
    stop_signal: SIGKILL
    volumes: ['./data:/data']
    ports: ['8080:80']
    x-routes: [shop.test]
    x-jobs: [{name: fetch, cron: '@yearly', command: [wget, -O, /data/fetched, 'http://web']}]
    x-backup: {to: ops/disk}
";
const TARGET: &str = "kind: backuptarget\nmeta: {group: ops, name: disk}\nspec: {url: /srv, password: secret, image: 'restic:1'}\n";

/// Writes the evaluated unit as NixOS does.
fn unit_file(unit: &Value) -> String {
    let mut text = "[Unit]\n".to_owned();
    let mut add = |prefix: &str, value: &Value| {
        for it in values(value) {
            let _ = writeln!(text, "{prefix}={}", it.as_str().unwrap());
        }
    };
    add("Wants", &unit["wants"]);
    add("After", &unit["after"]);
    for (section, name) in [("Unit", "unitConfig"), ("Service", "serviceConfig")] {
        for (key, value) in unit[name].as_object().unwrap() {
            add(&format!("[{section}]\n{key}"), value);
        }
    }
    text
}

fn contents(dir: &Path, system: &Value) -> Contents {
    let mut contents = enabled(dir, system["smr.toml"].as_str().unwrap());
    let modules = system["kernelModules"].as_array().unwrap().iter().filter_map(Value::as_str);
    let lock = format!(
        "[Service]\nExecStartPre=sh -c 'modprobe -a {} && echo 1 >/proc/sys/kernel/modules_disabled'\n",
        modules.collect::<Vec<_>>().join(" ")
    );
    let files = [
        ("etc/systemd/system/smr.service", &*unit_file(&system["unit"])),
        ("etc/systemd/system/docker.service.d/lock.conf", &lock),
        ("etc/hosts", "127.0.0.1 localhost\n::1 localhost\n127.0.0.2 node-1.test node-1\n"),
        ("etc/smr/shop/compose.yaml", COMPOSE),
        ("etc/smr/shop/target.yaml", TARGET),
    ]
    .map(|(path, text)| (path.to_owned(), text.to_owned()));
    contents.files.extend(files);
    contents.links.push(("nix/store/smr/bin/smr".to_owned(), "/usr/local/bin/smr".to_owned()));
    contents.copies =
        vec![(images::root_archive("restic", &|_| ()).unwrap(), "root/restic.tar".to_owned())];
    contents
}

#[test]
fn two_files_boot_a_machine_with_locked_modules_into_its_application() {
    let Some(nix) = Nix::require().filter(|_| Guest::possible(Release::Bookworm)) else { return };
    let Some(rig) = Rig::require(1) else { return };
    let guest = Guest::new(&rig, 70, Release::Bookworm).unwrap();
    let address = rig.address_of(70);
    let wait_for_page = |path: &str, expected: &str| {
        let (url, resolve) =
            (format!("https://shop.test/{path}"), format!("shop.test:443:{address}"));
        smr_integration::wait(&url, LIMIT, || {
            match rig[1].curl(&["--insecure", "--resolve", &resolve, &url]) {
                Ok(page) if page.trim() == expected => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
    };
    let log = "journalctl --no-pager -n 40 -u smr -u docker";
    let mut vm = guest.boot(&contents(rig.dir(), &nix.evaluate(SETTINGS).unwrap())).unwrap();
    wait_for_page("", "started").unwrap_or_else(|it| panic!("{it}\n{}", vm.sh(log).unwrap()));
    let facts = vm.sh("stat -fc %T /sys/fs/cgroup; cat /proc/sys/kernel/modules_disabled").unwrap();
    assert_eq!(facts, "cgroup2fs\n1\n");
    assert_eq!(rig[1].curl(&[&format!("http://{address}:8080")]).unwrap().trim(), "started");
    let status = vm.sh("smrctl net status 2>&1").unwrap();
    assert!(!status.contains("warning"), "{status}");
    for line in [
        "smrctl job run shop/web/fetch --wait",
        "docker import /root/restic.tar restic:1",
        "smrctl volume backup shop/web --wait",
        "sync",
    ] {
        println!("{}: {line}", vm.sh("cat /proc/uptime").unwrap().trim());
        vm.sh(&format!("timeout 300 {line} </dev/null 2>&1 || {{ {log}; false; }}")).unwrap();
    }

    vm.cut_power();
    let mut vm = guest.boot(&Contents::default()).unwrap();
    wait_for_page("", "started\nstarted")
        .unwrap_or_else(|it| panic!("{it}\n{}", vm.sh(log).unwrap()));
    wait_for_page("fetched", "started").unwrap();
}
