//! The manual's commands for a DNS hook that does not work in the sandbox of the systemd unit.

use smr_integration::vm::Shell as _;

use super::laptop::Laptop;

const PAGE: &str = include_str!("../../../../docs/reference/certificates.md");

#[test]
fn the_manuals_wrapper_lets_a_hook_write_to_etc() {
    let Some(laptop) = Laptop::require() else { return };
    let mut host = laptop.rent(1);
    laptop.ok("smrctl machine add a --host root@10.77.0.1");
    let section = PAGE.split("# The hook's sandbox").nth(1).unwrap();
    let block = |index| section.split("```sh\n").nth(index).unwrap().split("```").next().unwrap();
    let install = |name: &str, text: &str| {
        format!("cat >/etc/smr/{name} <<'END'\n{text}END\nchmod +x /etc/smr/{name}")
    };
    let hook = "#!/bin/sh\necho \"$@\" >/etc/zone\n";
    host.sh(&install("dns-hook", hook)).unwrap();
    assert!(host.sh(&format!("{{ {} }} </dev/null", block(1))).is_err());

    // `ExecStartPre` has the same sandbox as the node's child processes.
    let restart = "mkdir -p /etc/systemd/system/smr.service.d
            printf '[Service]\\nExecStartPre=-/etc/smr/dns-hook present name -value\\n' >/etc/systemd/system/smr.service.d/hook.conf
            systemctl daemon-reload; systemctl restart smr; cat /etc/zone 2>/dev/null || :";
    assert_eq!(host.sh(restart).unwrap(), "");
    host.sh(&install("edit-zone", hook)).unwrap();
    host.sh(&install("dns-hook", block(2))).unwrap();
    host.sh(&format!("{{ {} }} </dev/null", block(1))).unwrap();
    assert_eq!(host.sh(restart).unwrap(), "present name -value\n");
}
