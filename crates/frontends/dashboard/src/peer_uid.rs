//! Identifies the local user at the other end of a loopback connection.
//!
//! Any local user can connect to loopback. The kernel lists the owner of each socket. Where it does
//! not, only the token keeps other users out.

use std::{fmt::Write as _, net::SocketAddr};

/// Returns the uid that owns the client socket, if the kernel reports it.
pub(crate) fn client_uid(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let list = if client.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
    find(&std::fs::read_to_string(list).ok()?, client, server)
}

/// Returns the uid of this process.
pub(crate) fn process_uid() -> Option<u32> {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata("/proc/self").ok().map(|own| own.uid())
}

/// Finds the owner of the client's socket. Closed sockets are skipped: they have no inode and are
/// always listed as root's.
fn find(list: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let (client, server) = (proc_address(client), proc_address(server));
    list.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, remote, _, _, _, _, user, _, inode, ..] = *fields.as_slice() else {
            return None;
        };
        let is_match = local == client && remote == server && inode != "0";
        is_match.then(|| user.parse().ok())?
    })
}

/// Formats an address as in `/proc/net/tcp`: words in native byte order, then the port.
fn proc_address(address: SocketAddr) -> String {
    let octets = match address {
        SocketAddr::V4(v4) => v4.ip().octets().to_vec(),
        SocketAddr::V6(v6) => v6.ip().octets().to_vec(),
    };
    let mut text = String::new();
    for word in octets.as_chunks().0 {
        let word = u32::from_ne_bytes(*word);
        let _ = write!(text, "{word:08X}");
    }
    let _ = write!(text, ":{:04X}", address.port());
    text
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernel_reports_the_owner_of_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = (client.local_addr().unwrap(), client.peer_addr().unwrap());
        assert_eq!(client_uid(ends.0, ends.1), process_uid());
        assert_eq!(client_uid(ends.0, "127.0.0.1:1".parse().unwrap()), None);
    }

    #[cfg(target_endian = "little")]
    #[test]
    fn a_socket_of_another_user_is_distinguished_from_ours() {
        let list = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                    0: 0100007F:05A4 0100007F:D431 01 00000000:00000000 00:00000000 00000000     0        0 7 1\n\
                    1: 0100007F:D431 0100007F:05A4 01 00000000:00000000 00:00000000 00000000  1000        0 8 1\n";
        let (client, server) =
            ("127.0.0.1:54321".parse().unwrap(), "127.0.0.1:1444".parse().unwrap());
        assert_eq!(find(list, client, server), Some(1000));
        assert_eq!(find(&list.replace(" 8 1", " 0 1"), client, server), None, "closed");
    }
}
