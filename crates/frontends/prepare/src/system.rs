//! Observes the operating system and its network.

use std::{
    fs::{self, File},
    io::Read as _,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use ipnet::Ipv4Net;

use crate::{
    Result, cannot_write,
    checks::{self, MEMORY_OPTIONS, System},
    plan::is_reachable,
    report::Report,
};

/// Prefixes of the interfaces of containers and virtual machines.
const GUEST_INTERFACES: [&str; 8] =
    ["docker", "br-", "veth", "smr", "virbr", "lxdbr", "cni", "flannel"];

/// Returns the contents of a system file; empty if it is missing.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

pub(crate) fn observe() -> System {
    // A Raspberry Pi may run a 32-bit userland on a 64-bit kernel, so check the ELF class of
    // `/bin/sh`.
    let mut header = [0; 5];
    let _ = File::open("/bin/sh").and_then(|mut file| file.read_exact(&mut header));
    System {
        kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        has_systemd: Path::new("/run/systemd/system").is_dir(),
        is_32_bit: header == *b"\x7fELF\x01",
        ..System::parse(&(read("/etc/os-release") + "\n" + &read("/usr/lib/os-release")))
    }
}

pub(crate) fn free_bytes() -> Option<u64> {
    rustix::fs::statvfs("/var/lib").ok().map(|it| it.f_bavail.saturating_mul(it.f_frsize))
}

/// Returns the IPv4 routes with their interfaces.
pub(crate) fn routes() -> Vec<(String, Ipv4Net)> {
    parse_routes(&read("/proc/net/route"))
}

fn parse_routes(table: &str) -> Vec<(String, Ipv4Net)> {
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let address = |index: usize| {
            Some(Ipv4Addr::from(u32::from_str_radix(fields.get(index)?, 16).ok()?.to_ne_bytes()))
        };
        let net = Ipv4Net::with_netmask(address(1)?, address(7)?).ok()?;
        Some((fields[0].to_owned(), net))
    };
    table.lines().filter_map(route).collect()
}

/// Returns the addresses at which other machines might reach this host.
pub(crate) fn addresses() -> Vec<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|it| {
        let address = it.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        Some((it.interface_name, v4.or(address.as_sockaddr_in6().map(|it| it.ip().into()))?))
    });
    let default = routes().into_iter().find(|(_, net)| net.prefix_len() == 0);
    rank_addresses(&all.collect::<Vec<_>>(), &default.unwrap_or_default().0)
}

/// Orders the addresses: IPv4 before IPv6, and the default route's interface before others.
fn rank_addresses(all: &[(String, IpAddr)], default: &str) -> Vec<IpAddr> {
    let mut ranked = Vec::new();
    for rank in [(true, true), (true, false), (false, true), (false, false)] {
        for (interface, address) in all {
            let is_default = interface == default;
            let is_guest = GUEST_INTERFACES.iter().any(|prefix| interface.starts_with(prefix));
            let is_usable = is_reachable(*address) && (is_default || !is_guest);
            if is_usable && (address.is_ipv4(), is_default) == rank && !ranked.contains(address) {
                ranked.push(*address);
            }
        }
    }
    ranked
}

/// Warns if the kernel ignores memory limits, or with `fix` enables them in the boot options of a
/// Raspberry Pi. Returns whether a reboot would make the limits work.
pub(crate) fn check_memory_limits(fix: bool, report: &mut Report) -> Result<bool> {
    let controllers = read("/sys/fs/cgroup/cgroup.controllers");
    if controllers.split_whitespace().any(|name| name == "memory")
        || Path::new("/sys/fs/cgroup/memory").exists()
    {
        return Ok(false);
    }
    let problem = "the kernel ignores memory limits";
    let files = ["/boot/firmware/cmdline.txt", "/boot/cmdline.txt"];
    let Some(file) = files.into_iter().find(|file| read(file).contains("root=")) else {
        report.note(&format!("{problem}, because its cgroup controller `memory` is disabled"));
        return Ok(false);
    };
    if let Some(text) = checks::with_memory_options(&read(file)) {
        if !fix {
            let advice = format!("add `{MEMORY_OPTIONS}` to `{file}`, or use `--fix`");
            report.note(&format!("{problem}; {advice}"));
            return Ok(false);
        }
        report.change(&format!("enabling memory limits in {file}"));
        replace(Path::new(file), &text)?;
    }
    report.note(&format!("{problem} until the host is rebooted"));
    Ok(true)
}

/// Replaces a file atomically, so that a power failure cannot leave it partly written.
pub(crate) fn replace(path: &Path, text: &str) -> Result {
    fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| smr_pki::replace_file(path, text.as_bytes(), None))
        .map_err(|err| cannot_write(path, err))
}

/// Returns whether an upgrade has requested a reboot, or has installed a kernel since the last
/// boot.
pub(crate) fn needs_reboot() -> bool {
    let stat = read("/proc/stat");
    let boot = stat.lines().find_map(|line| line.strip_prefix("btime ")?.parse::<i64>().ok());
    let is_new_kernel = |entry: fs::DirEntry| {
        entry.file_name().to_string_lossy().starts_with("vmlinuz")
            && entry.metadata().is_ok_and(|it| boot.is_some_and(|boot| it.ctime() > boot))
    };
    ["/run/reboot-required", "/run/reboot-needed"].iter().any(|flag| Path::new(flag).exists())
        || fs::read_dir("/boot").into_iter().flatten().flatten().any(is_new_kernel)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_read_from_the_kernels_table() {
        let table = "Iface\tDestination\tGateway\tFlags\tRefCnt\tUse\tMetric\tMask\n\
                     eth0\t00000000\t01001FAC\t0003\t0\t0\t0\t00000000\n\
                     eth1\t00001FAC\t00000000\t0001\t0\t0\t0\t00F0FFFF\n\n";
        let routes = parse_routes(table).into_iter().map(|(name, net)| format!("{name} {net}"));
        assert_eq!(routes.collect::<Vec<_>>(), ["eth0 0.0.0.0/0", "eth1 172.31.0.0/20"]);
    }

    #[test]
    fn the_default_routes_address_is_first_and_container_networks_are_left_out() {
        let all = [
            ("lo", "127.0.0.1"),
            ("br-lan", "2001:db8::1"),
            ("eth1", "10.0.0.2"),
            ("br-lan", "192.0.2.7"),
            ("br-lan", "fe80::1"),
            ("docker0", "172.17.0.1"),
            ("br-smr0", "10.10.1.1"),
        ];
        let all = all.map(|(name, address)| (name.to_owned(), address.parse().unwrap()));
        assert_eq!(
            format!("{:?}", rank_addresses(&all, "br-lan")),
            "[192.0.2.7, 10.0.0.2, 2001:db8::1]"
        );
    }
}
