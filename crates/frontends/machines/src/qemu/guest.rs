//! The hardware of a virtual machine and its first-boot configuration, as pure functions.

use std::{net::Ipv4Addr, path::Path};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::node_api::API_PORT;

/// The user that cloud-init creates.
pub(super) const USER: &str = "smr";
/// The MAC address of the NAT interface, which provides internet access. All machines can use the
/// same address, because each has its own NAT network.
const NAT_MAC: &str = "52:54:00:12:34:56";

/// The QEMU settings that are stored in a virtual machine's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Guest {
    /// Identifies the QEMU process by its command line. The saved PID is not enough, because it may
    /// be reused after a reboot.
    pub(super) uuid: String,
    pub(super) cpus: u32,
    /// In MiB.
    pub(super) memory: u32,
    /// The last byte of the machine's address on the shared network.
    pub(super) number: u8,
    /// The UDP port that carries the shared network of this user's machines.
    pub(super) network: u16,
    /// The local ports that are forwarded to sshd and to the control API.
    pub(super) ssh_port: u16,
    pub(super) api_port: u16,
}

/// The capabilities of the computer that runs QEMU.
#[derive(Debug, Clone, Copy)]
pub(super) struct Platform<'a> {
    pub(super) has_kvm: bool,
    /// The UEFI firmware on ARM; `None` on x86-64.
    pub(super) arm_firmware: Option<&'a str>,
}

impl Guest {
    /// Returns the address at which the other virtual machines reach this machine.
    pub(super) fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, 99, self.number)
    }

    fn mac(&self) -> String {
        format!("52:54:00:99:00:{:02x}", self.number)
    }

    /// Returns the arguments of QEMU for the machine in `dir`.
    pub(super) fn arguments(&self, name: &str, dir: &Path, platform: Platform<'_>) -> Vec<String> {
        let Self { uuid, cpus, memory, network, ssh_port, api_port, .. } = self;
        let pid_file = dir.join("qemu.pid").display().to_string();
        // In QEMU's option lists, a comma is escaped by doubling it.
        let dir = dir.display().to_string().replace(',', ",,");
        let (accelerator, cpu) =
            if platform.has_kvm { ("kvm", "host") } else { ("tcg,thread=multi", "max") };
        let forward = |from: &u16, to: u16| format!("hostfwd=tcp:127.0.0.1:{from}-:{to}");
        let mut options = vec![
            ("-name", name.to_owned()),
            ("-uuid", uuid.clone()),
            ("-pidfile", pid_file),
            ("-accel", accelerator.to_owned()),
            ("-cpu", cpu.to_owned()),
            ("-smp", cpus.to_string()),
            ("-m", memory.to_string()),
            ("-display", "none".to_owned()),
            ("-chardev", format!("file,id=console,path={dir}/console.log")),
            ("-serial", "chardev:console".to_owned()),
            // Without this, cloud-init may search the network for a provider's metadata.
            ("-smbios", "type=1,serial=ds=nocloud".to_owned()),
            ("-drive", format!("if=virtio,format=qcow2,discard=unmap,file={dir}/disk.qcow2")),
            ("-drive", format!("if=virtio,driver=vvfat,label=cidata,read-only=on,dir={dir}/seed")),
            ("-device", "virtio-rng-pci".to_owned()),
            (
                "-netdev",
                format!("user,id=nat,{},{}", forward(ssh_port, 22), forward(api_port, API_PORT)),
            ),
            ("-device", format!("virtio-net-pci,netdev=nat,romfile=,mac={NAT_MAC}")),
            // `localaddr` keeps the frames on loopback; otherwise the whole LAN would get them.
            (
                "-netdev",
                format!("socket,id=shared,mcast=239.255.99.1:{network},localaddr=127.0.0.1"),
            ),
            ("-device", format!("virtio-net-pci,netdev=shared,romfile=,mac={}", self.mac())),
        ];
        match platform.arm_firmware {
            Some(file) => options.extend([
                ("-machine", "virt,gic-version=max".to_owned()),
                ("-bios", file.to_owned()),
            ]),
            None => options.push(("-machine", "q35".to_owned())),
        }
        let words = options.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        words.chain(["-daemonize".to_owned()]).collect()
    }

    /// Returns the files of cloud-init's NoCloud data source. They include the host key, so that
    /// even the first login can be verified. Values are written as JSON, which is valid YAML and
    /// avoids YAML's implicit typing.
    pub(super) fn seed(&self, name: &str, keys: &Keys) -> [(&'static str, String); 3] {
        let user = json!({
            "name": USER, "shell": "/bin/bash", "sudo": "ALL=(ALL) NOPASSWD:ALL", "ssh_authorized_keys": [keys.user],
        });
        let host_keys =
            json!({ "ed25519_private": keys.host_private, "ed25519_public": keys.host_public });
        let config = json!({ "users": [user], "ssh_keys": host_keys, "ssh_pwauth": false, "manage_etc_hosts": true });
        let card = |name: &str, mac: &str, subnet: &str| {
            format!(
                "  - {{type: physical, name: {name}, mac_address: '{mac}', subnets: [{{{subnet}}}]}}\n"
            )
        };
        let shared = format!("type: static, address: {}/24", self.address());
        let cards = card("eth0", NAT_MAC, "type: dhcp") + &card("eth1", &self.mac(), &shared);
        [
            ("meta-data", json!({ "instance-id": self.uuid, "local-hostname": name }).to_string()),
            ("user-data", format!("#cloud-config\n{config}\n")),
            ("network-config", format!("version: 1\nconfig:\n{cards}")),
        ]
    }

    /// Returns whether a process's command line, as in `/proc`, is that of this machine.
    pub(super) fn is_command_line(&self, line: &[u8]) -> bool {
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        !self.uuid.is_empty() && words.windows(2).any(|it| it == [b"-uuid", self.uuid.as_bytes()])
    }
}

/// The SSH keys of a new machine.
pub(super) struct Keys {
    /// The public key that may log in.
    pub(super) user: String,
    pub(super) host_private: String,
    pub(super) host_public: String,
}

/// Detects the format of a disk image from its first bytes. The format is passed to `qemu-img`
/// explicitly, because its own detection could treat a raw image as a format that references other
/// files.
pub(super) fn image_format(start: &[u8]) -> Option<&'static str> {
    if start.starts_with(b"QFI\xfb") {
        return Some("qcow2");
    }
    (start.get(510..512) == Some(&[0x55, 0xaa])).then_some("raw")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    const PC: Platform<'_> = Platform { has_kvm: false, arm_firmware: None };

    fn guest() -> Guest {
        Guest {
            uuid: "u-1".into(),
            cpus: 2,
            memory: 512,
            number: 101,
            network: 7,
            ssh_port: 8,
            api_port: 9,
        }
    }

    #[test]
    fn every_socket_of_a_machine_is_on_loopback() {
        let words = guest().arguments("a", Path::new("/m"), PC);
        let networks: Vec<_> =
            words.windows(2).filter(|it| it[0] == "-netdev").map(|it| &it[1]).collect();
        assert_eq!(
            networks,
            [
                "user,id=nat,hostfwd=tcp:127.0.0.1:8-:22,hostfwd=tcp:127.0.0.1:9-:1443",
                "socket,id=shared,mcast=239.255.99.1:7,localaddr=127.0.0.1",
            ]
        );
    }

    #[test]
    fn a_comma_in_the_directory_starts_no_option() {
        let line = guest().arguments("a", Path::new("/a,b"), PC).join(" ");
        for part in [
            "file=/a,,b/disk.qcow2",
            "dir=/a,,b/seed",
            "path=/a,,b/console.log",
            "-pidfile /a,b/qemu.pid",
        ] {
            assert!(line.contains(part), "{part}");
        }
    }

    #[test]
    fn the_platform_selects_accelerator_and_board() {
        let line = |platform| guest().arguments("a", Path::new("/m"), platform).join(" ");
        assert!(
            line(PC).contains("-accel tcg,thread=multi -cpu max")
                && line(PC).contains("-machine q35")
        );
        let arm = line(Platform { has_kvm: true, arm_firmware: Some("/efi") });
        assert!(
            arm.contains("-accel kvm -cpu host") && arm.contains("virt,gic-version=max -bios /efi")
        );
    }

    #[test]
    fn the_seed_has_the_keys_and_configures_the_cards_that_the_machine_has() {
        let keys = Keys {
            user: "ssh-ed25519 U".into(),
            host_private: "a\nb\n".into(),
            host_public: "H".into(),
        };
        let [(_, meta), (_, user), (_, network)] = guest().seed("1.5", &keys);
        assert_eq!(serde_json::from_str::<Value>(&meta).unwrap()["local-hostname"], "1.5");
        let user: Value =
            serde_json::from_str(user.strip_prefix("#cloud-config\n").unwrap()).unwrap();
        assert_eq!(user["ssh_keys"]["ed25519_private"], "a\nb\n");
        assert_eq!(user["users"][0]["ssh_authorized_keys"][0], "ssh-ed25519 U");
        assert!(network.ends_with(
            "'52:54:00:99:00:65', subnets: [{type: static, address: 192.168.99.101/24}]}\n"
        ));
        let words = guest().arguments("a", Path::new("/m"), PC);
        let macs: Vec<_> =
            words.iter().filter_map(|word| Some(word.split_once(",mac=")?.1)).collect();
        assert!(macs.len() == 2 && macs.iter().all(|mac| network.contains(mac)));
    }

    #[test]
    fn only_its_own_process_is_recognized() {
        let line =
            |guest: &Guest| guest.arguments("a", Path::new("/m"), PC).join("\0").into_bytes();
        assert!(guest().is_command_line(&line(&guest())));
        assert!(!guest().is_command_line(&line(&Guest { uuid: "u-12".into(), ..guest() })));
        assert!(!guest().is_command_line(b"grep\0u-1\0"));
        assert!(!Guest::default().is_command_line(b"qemu\0-uuid\0"));
    }

    #[test]
    fn an_image_is_qcow2_or_has_a_partition_table() {
        assert_eq!(image_format(b"QFI\xfb\0\0\0\x03"), Some("qcow2"));
        assert_eq!(image_format(&[&[0; 510][..], &[0x55, 0xaa]].concat()), Some("raw"));
        assert_eq!(image_format(b"\xfd7zXZ\0"), None);
    }
}
