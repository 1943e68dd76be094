//! Finds the process that holds a port, as far as `/proc` shows it.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The `LISTEN` state in the kernel's TCP socket tables.
const TCP_LISTEN: &str = "0A";
/// The socket tables in `/proc/net`: TCP first, then UDP.
const SOCKET_TABLES: [&str; 4] = ["tcp", "tcp6", "udp", "udp6"];

/// The process that holds a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortHolder {
    /// The process name, as `ps` shows it.
    pub name: String,
    /// The PID.
    pub pid: u32,
}

impl PortHolder {
    /// Returns the process that listens on a TCP port.
    pub fn find_tcp(port: u16) -> Option<Self> {
        Self::find(Path::new("/proc"), port, &SOCKET_TABLES[..2])
    }

    /// Returns the process that holds a TCP or UDP port.
    pub fn find_any(port: u16) -> Option<Self> {
        Self::find(Path::new("/proc"), port, &SOCKET_TABLES)
    }

    fn find(proc: &Path, port: u16, tables: &[&str]) -> Option<Self> {
        let links: Vec<PathBuf> = tables
            .iter()
            .filter_map(|table| {
                let text = fs::read_to_string(proc.join("net").join(table)).ok()?;
                Some((text, table.starts_with("tcp")))
            })
            .flat_map(|(text, is_tcp)| inodes(&text, port, is_tcp))
            .map(|inode| PathBuf::from(format!("socket:[{inode}]")))
            .collect();
        if links.is_empty() {
            return None;
        }
        let processes = fs::read_dir(proc).ok()?.flatten();
        let names = processes.filter_map(|entry| entry.file_name().into_string().ok());
        let mut pids = names.filter_map(|name| name.parse().ok());
        let owns_socket = |process: &u32| {
            let descriptors = fs::read_dir(proc.join(process.to_string()).join("fd"));
            descriptors
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
                .any(|link| links.contains(&link))
        };
        let process = pids.find(owns_socket)?;
        let name = fs::read_to_string(proc.join(process.to_string()).join("comm")).ok()?;
        Some(Self { name: name.trim().to_owned(), pid: process })
    }
}

/// Returns the inodes of the sockets that listen on a port.
fn inodes(list: &str, port: u16, is_tcp: bool) -> Vec<String> {
    let hex = format!("{port:04X}");
    let inode = |line: &str| {
        // sl local_address rem_address st tx_queue:rx_queue tr:tm->when retrnsmt uid timeout inode
        let words: Vec<&str> = line.split_whitespace().collect();
        let (_, local) = words.get(1)?.rsplit_once(':')?;
        let listens = !is_tcp || *words.get(3)? == TCP_LISTEN;
        (local == hex && listens).then(|| words.get(9).map(|inode| (*inode).to_owned()))?
    };
    list.lines().skip(1).filter_map(inode).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_process_that_listens_is_named() {
        let dir = tempfile::TempDir::new().unwrap();
        let proc = dir.path();
        let line = |port: &str, state: &str, inode: u32| {
            format!("0: 00000000:{port} 00000000:0000 {state} 0:0 0:0 0 0 0 {inode} 1\n")
        };
        fs::create_dir_all(proc.join("net")).unwrap();
        let tcp = line("1F90", "01", 5) + &line("1F90", "0A", 7) + &line("0050", "0A", 8);
        fs::write(proc.join("net/tcp"), format!("sl local_address\n{tcp}")).unwrap();
        for (process, name, inode) in [("1", "init", 5), ("812", "nginx", 7), ("9", "sshd", 8)] {
            fs::create_dir_all(proc.join(process).join("fd")).unwrap();
            fs::write(proc.join(process).join("comm"), format!("{name}\n")).unwrap();
            symlink(format!("socket:[{inode}]"), proc.join(process).join("fd/3")).unwrap();
        }
        let of = |port| PortHolder::find(proc, port, &SOCKET_TABLES).map(|it| (it.name, it.pid));
        assert_eq!(of(8080), Some(("nginx".to_owned(), 812)));
        assert_eq!(of(80), Some(("sshd".to_owned(), 9)));
        assert_eq!(of(81), None);
    }
}
