//! Notifications about links, addresses, routes and routing rules.
//!
//! Each container that starts or stops causes a dozen, and each check that follows lists all links.
//! Those about containers therefore cause at most one check per [`CONTAINER_INTERVAL`].

use std::{io, time::Duration};

use rtnetlink::sys::{AsyncSocketExt as _, TokioSocket};
use tokio::time::{Instant, sleep_until};

use crate::{
    HostError,
    netlink::{NETLINK_ROUTE, RECEIVE_BYTES, attribute, split_messages},
    reconcile::{DEBOUNCE, listen, next_notification},
};

/// The rtnetlink multicast groups for links and for IPv4 and IPv6 addresses, routes and rules, and
/// for the IPv6 settings of interfaces.
const GROUPS: [u32; 8] = [1, 5, 7, 8, 9, 11, 19, 25];

const CONTAINER_INTERVAL: Duration = Duration::from_secs(1);

/// A subscription to these notifications.
pub(crate) struct RouteChanges {
    socket: TokioSocket,
    checked_at: Instant,
    /// Whether a notification about a container awaits its check.
    is_deferred: bool,
}

impl RouteChanges {
    pub(crate) fn listen() -> Result<Self, HostError> {
        let socket = listen(NETLINK_ROUTE, &GROUPS, "route")?;
        Ok(Self { socket, checked_at: Instant::now(), is_deferred: false })
    }

    /// Waits until the host needs a check. This is cancel safe.
    pub(crate) async fn next(&mut self) -> io::Result<()> {
        let mut buffer = vec![0; RECEIVE_BYTES];
        loop {
            let received = tokio::select! {
                biased;
                () = sleep_until(self.checked_at + CONTAINER_INTERVAL), if self.is_deferred => return Ok(()),
                received = self.socket.recv(&mut buffer) => received,
            };
            match received {
                Ok(len)
                    if split_messages(&buffer[..len])
                        .all(|(it, body)| is_about_container(it.kind, body)) =>
                {
                    self.is_deferred = true;
                }
                // ENOBUFS: notifications were lost, so something changed.
                Err(error) if error.raw_os_error() != Some(105) => return Err(error),
                _ => return Ok(()),
            }
        }
    }

    /// Discards these notifications and those of `firewall` for the debounce delay. A check must
    /// follow.
    pub(crate) async fn debounce(&mut self, firewall: &mut TokioSocket) {
        let end = Instant::now() + DEBOUNCE;
        loop {
            tokio::select! {
                biased;
                () = sleep_until(end) => break,
                _ = next_notification(&mut self.socket) => {}
                _ = next_notification(firewall) => {}
            }
        }
        (self.checked_at, self.is_deferred) = (end, false);
    }
}

/// Returns whether a message is of a kind that the `veth` link of every container causes.
pub(crate) fn is_about_container(kind: u16, body: &[u8]) -> bool {
    const INET6: u8 = 10;
    const SCOPE_LINK: u8 = 253;
    let find = |header: usize, kind| attribute(body.get(header..).unwrap_or_default(), kind);
    match (kind, body) {
        // `RTM_NEWLINK` and `RTM_DELLINK`, with `IFLA_IFNAME`.
        (16 | 17, _) => find(16, 3).is_some_and(|name| name.starts_with(b"veth")),
        // A link-local address, or the IPv6 settings of an interface.
        (20 | 21, [INET6, _, _, SCOPE_LINK, ..]) | (80 | 81, _) => true,
        // A route whose `RTA_DST` is link-local or multicast.
        (24 | 25, [INET6, ..]) => matches!(find(12, 1), Some([0xfe, 0x80, ..] | [0xff, ..])),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::Attributes;

    #[test]
    fn only_what_a_container_causes_is_deferred() {
        let link = |name| [&[0; 16], Attributes::new().text(3, name).as_slice()].concat();
        assert!(is_about_container(16, &link("veth1a2b3c4")));
        assert!(!is_about_container(17, &link("smr0")));

        let route =
            |family, to: &[u8]| [&[family; 12], Attributes::new().bytes(1, to).as_slice()].concat();
        assert!(is_about_container(24, &route(10, &[0xfe, 0x80, 0, 0])));
        assert!(!is_about_container(25, &route(10, &[0xfd, 0x12, 0, 0])));
        assert!(!is_about_container(25, &route(2, &[0xff, 0, 0, 0])));

        assert!(is_about_container(20, &[10, 64, 0, 253]));
        assert!(!is_about_container(21, &[10, 64, 0, 0]));
        assert!(!is_about_container(16, &[]));
    }
}
