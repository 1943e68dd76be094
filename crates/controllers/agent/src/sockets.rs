//! Finds the TCP ports on which a container listens, without connecting to it.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead, BufReader},
};

/// The state `LISTEN` in the kernel's socket tables.
const LISTEN: &str = "0A";

/// Who can connect to a listening socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Any,
    Loopback,
}

/// Returns `None` if the container's process is out of sight, as with a remote engine.
pub(crate) async fn listening_ports(pid: u32, container: &str) -> Option<BTreeSet<(u16, Scope)>> {
    let container = container.to_owned();

    let read = move || {
        // In another PID namespace, this number is that of another process.
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        if !groups.contains(&container) {
            return None;
        }

        let table = |name: &str| File::open(format!("/proc/{pid}/net/{name}")).map(BufReader::new);
        let mut ports = listeners(table("tcp").ok()?);
        ports.extend(table("tcp6").map(listeners).unwrap_or_default());
        Some(ports)
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

/// The kernel lists listening sockets first, so the connections of a busy server are not read.
fn listeners(table: impl BufRead) -> BTreeSet<(u16, Scope)> {
    let port = |line: String| {
        let columns: Vec<&str> = line.split_whitespace().take(4).collect();
        let [_, local, _, LISTEN] = columns[..] else { return None };
        let (address, port) = local.rsplit_once(':')?;

        // 127.0.0.1, also mapped into IPv6, and `::1`, in the byte order of every supported processor.
        let is_loopback =
            address.ends_with("0100007F") || address == "00000000000000000000000001000000";
        Some((
            u16::from_str_radix(port, 16).ok()?,
            if is_loopback { Scope::Loopback } else { Scope::Any },
        ))
    };
    table.lines().skip(1).map_while(Result::ok).map_while(port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listening_sockets_count() {
        let table = "  sl  local_address rem_address   st\n\
               0: 00000000:0CEA 00000000:0000 0A 00000000:00000000\n\
               1: 0100007F:0050 00000000:0000 0A 00000000:00000000\n\
               2: 0100007F:0051 0100007F:D431 01 00000000:00000000\n";
        assert_eq!(listeners(table.as_bytes()), [(3306, Scope::Any), (80, Scope::Loopback)].into());
    }
}
