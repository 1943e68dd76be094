//! Connection tracking: finds the connections to a replica and whether they are still active.
//!
//! The constants are from `linux/netfilter/nfnetlink_conntrack.h`.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, Ipv4Addr},
};

use crate::{
    HostError,
    firewall::nft_error,
    netlink::{ACK, Attributes, DUMP, Message, Netlink, REQUEST, attribute, number},
};

const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_TIMEOUT: u16 = 7;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_FILTER: u16 = 25;

const IPS_SEEN_REPLY: u32 = 2;
const TCP: u8 = 6;
const UDP: u8 = 17;

/// TCP states of a connection that has ended: `TIME_WAIT` and `CLOSE`.
const CLOSED_TCP_STATES: [u8; 2] = [7, 8];

/// The maximum number of replicas queried one by one; above it, the whole table is dumped.
const MAX_FILTERED_DUMPS: usize = 8;

/// The header of every message: address family IPv4.
const HEADER: [u8; 4] = [2, 0, 0, 0];

/// The fields of a conntrack entry that services need.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Connection {
    protocol: u8,
    /// The address that the client connected to.
    address: Ipv4Addr,
    /// The source address of replies.
    replica: Ipv4Addr,
    is_answered: bool,
    /// State of a TCP connection.
    state: u8,
    /// Seconds until the entry expires, unless more packets arrive.
    timeout: u32,
    /// The attributes that identify the entry to the kernel.
    identity: Attributes,
}

impl Connection {
    fn is_closed(&self) -> bool {
        self.protocol == TCP && CLOSED_TCP_STATES.contains(&self.state)
    }
}

fn parse_connection(body: &[u8]) -> Option<Connection> {
    let body = body.get(HEADER.len()..)?;
    let tuple = attribute(body, CTA_TUPLE_ORIG)?;
    let address = |tuple, kind| {
        let bytes: [u8; 4] = attribute(attribute(tuple, 1)?, kind)?.try_into().ok()?;
        Some(Ipv4Addr::from(bytes))
    };
    let state = attribute(body, CTA_PROTOINFO).and_then(|it| attribute(attribute(it, 1)?, 1));
    // A client that reuses its port gets the same original tuple, and often the same ID. Only the
    // reply tuple tells the old connection from a new one to another replica.
    let reply = attribute(body, CTA_TUPLE_REPLY)?;
    let mut name = Attributes::new().nested(CTA_TUPLE_REPLY, Attributes::from_received(reply));
    for kind in [CTA_ID, CTA_ZONE] {
        name = attribute(body, kind).into_iter().fold(name, |name, value| name.bytes(kind, value));
    }
    Some(Connection {
        protocol: *attribute(attribute(tuple, 2)?, 1)?.first()?,
        address: address(tuple, 2)?,
        replica: address(reply, 1)?,
        is_answered: attribute(body, CTA_STATUS).and_then(number).unwrap_or_default()
            & IPS_SEEN_REPLY
            != 0,
        state: state.and_then(|state| state.first().copied()).unwrap_or_default(),
        timeout: attribute(body, CTA_TIMEOUT).and_then(number).unwrap_or_default(),
        identity: name,
    })
}

/// The kernel's conntrack timeouts, in seconds after the last packet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Timeouts {
    /// The possible TCP timeouts by state, starting at state 1. An established connection has a
    /// shorter timeout while data is unacknowledged.
    tcp: [Vec<u32>; 5],
    udp: Vec<u32>,
}

impl Timeouts {
    fn read() -> Self {
        let sysctls = |names: &[&str]| {
            let path = |name: &&str| format!("/proc/sys/net/netfilter/nf_conntrack_{name}");
            let values = names.iter().filter_map(|name| fs::read_to_string(path(name)).ok());
            values.filter_map(|text| text.trim().parse().ok()).collect()
        };
        Self {
            tcp: [
                sysctls(&["tcp_timeout_syn_sent"]),
                sysctls(&["tcp_timeout_syn_recv"]),
                sysctls(&[
                    "tcp_timeout_established",
                    "tcp_timeout_unacknowledged",
                    "tcp_timeout_max_retrans",
                ]),
                sysctls(&["tcp_timeout_fin_wait", "tcp_timeout_max_retrans"]),
                sysctls(&["tcp_timeout_close_wait", "tcp_timeout_max_retrans"]),
            ],
            udp: sysctls(&["udp_timeout", "udp_timeout_stream"]),
        }
    }

    /// Returns whether a packet was seen within the last second. The kernel resets the timeout on
    /// each packet and reports it in whole seconds.
    fn is_busy(&self, connection: &Connection) -> bool {
        let fresh = match connection.protocol {
            TCP => usize::from(connection.state).checked_sub(1).and_then(|it| self.tcp.get(it)),
            UDP => Some(&self.udp),
            _ => None,
        };
        let is_fresh = |full: &u32| (full.saturating_sub(1)..=*full).contains(&connection.timeout);
        fresh.is_some_and(|fresh| fresh.iter().any(is_fresh))
    }
}

/// The connections that this host tracks.
#[derive(Debug)]
pub(crate) struct Connections(Netlink);

impl Connections {
    pub(crate) fn open() -> io::Result<Self> {
        Netlink::netfilter().map(Self)
    }

    /// Lists the connections served by `replica`, or all connections.
    fn list(&mut self, replica: Option<Ipv4Addr>) -> io::Result<Vec<Connection>> {
        let mut body = HEADER.to_vec();
        if let Some(replica) = replica {
            const SOURCE: u32 = 1;
            // Linux before 5.8 ignores the filter and returns all entries.
            let source = Attributes::new().bytes(1, &replica.octets());
            let filter = Attributes::new().bytes(1, &[0; 4]).bytes(2, &SOURCE.to_ne_bytes());
            let wanted =
                Attributes::new().nested(CTA_TUPLE_REPLY, Attributes::new().nested(1, source));
            body.extend(wanted.nested(CTA_FILTER, filter).as_slice());
        }
        let responses = self.0.dump(&Message { kind: GET, flags: REQUEST | DUMP, body })?;
        let all = responses.iter().filter_map(|body| parse_connection(body));
        Ok(all.filter(|it| replica.is_none_or(|replica| it.replica == replica)).collect())
    }

    /// Deletes entries for removed replicas: non-TCP flows, and the `overdue` TCP handshakes that
    /// are still unanswered. Returns the other unanswered handshakes. `replicas` limits the search;
    /// `None` searches all connections.
    ///
    /// Also deletes the closed connections of local replicas. Docker flushes the entries of an
    /// address when a container stops or starts with it: it lists them, then deletes each by its
    /// original tuple. If a client reuses the port of a closed connection in between, Docker
    /// deletes the new connection instead, and the client hangs. So they must be gone by then.
    pub(crate) fn delete_stale(
        &mut self,
        replicas: Option<&BTreeSet<Ipv4Addr>>,
        is_removed: impl Fn(&Ipv4Addr, &Ipv4Addr) -> bool,
        is_local: impl Fn(&Ipv4Addr) -> bool,
        overdue: &Handshakes,
    ) -> io::Result<Handshakes> {
        let mut found = Vec::new();
        match replicas.filter(|replicas| replicas.len() <= MAX_FILTERED_DUMPS) {
            Some(replicas) => {
                for replica in replicas {
                    found.extend(self.list(Some(*replica))?);
                }
            }
            None => found = self.list(None)?,
        }
        found.retain(|it| is_removed(&it.address, &it.replica));
        let (closed, open): (Vec<_>, Vec<_>) = found.into_iter().partition(Connection::is_closed);
        let (stale, pending) = stale_and_pending(open, overdue);
        let closed = closed.into_iter().filter(|it| is_local(&it.replica));
        for connection in stale.into_iter().chain(closed) {
            let body = [&HEADER[..], connection.identity.as_slice()].concat();
            match self.0.send(&[Message { kind: DELETE, flags: REQUEST | ACK, body }]) {
                // ENOENT: the entry has already expired.
                Err((_, error)) if error.raw_os_error() != Some(2) => return Err(error),
                _ => {}
            }
        }
        Ok(pending)
    }
}

/// TCP connections that had no answer when they were listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Handshakes(BTreeSet<Vec<u8>>);

impl Handshakes {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Splits the connections to removed replicas into those to delete now and handshakes to check
/// again.
///
/// Listing and deleting are separate steps. If a reply arrives between them, deleting breaks an
/// established connection. So a handshake is deleted only if a second listing also finds it
/// unanswered.
fn stale_and_pending(
    connections: Vec<Connection>,
    overdue: &Handshakes,
) -> (Vec<Connection>, Handshakes) {
    let open = connections.into_iter().filter(|it| it.protocol != TCP || !it.is_answered);
    let (stale, pending): (Vec<_>, Vec<_>) =
        open.partition(|it| it.protocol != TCP || overdue.0.contains(it.identity.as_slice()));
    (stale, Handshakes(pending.iter().map(|it| it.identity.as_slice().to_vec()).collect()))
}

/// Returns whether any connection to these containers has carried a packet within the last second.
pub fn has_busy_connections(containers: &[IpAddr]) -> Result<bool, HostError> {
    let timeouts = Timeouts::read();
    let check = || -> io::Result<bool> {
        let mut connections = Connections::open()?;
        for container in containers {
            let IpAddr::V4(container) = container else { continue };
            let found = connections.list(Some(*container))?;
            if found.iter().any(|connection| timeouts.is_busy(connection)) {
                return Ok(true);
            }
        }
        Ok(false)
    };
    check().map_err(|source| nft_error("list connections", source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_busy_for_a_second_after_a_packet() {
        let tcp = [vec![120], vec![60], vec![432_000, 300], vec![120], vec![60]];
        let timeouts = Timeouts { tcp, udp: vec![30, 120] };
        let busy = |protocol, state, timeout| {
            let address = Ipv4Addr::UNSPECIFIED;
            let (is_answered, name) = (true, Attributes::new());
            let connection = Connection {
                protocol,
                address,
                replica: address,
                is_answered,
                state,
                timeout,
                identity: name,
            };
            timeouts.is_busy(&connection)
        };
        assert!(busy(TCP, 3, 432_000) && busy(TCP, 3, 431_999) && busy(TCP, 3, 300));
        assert!(!busy(TCP, 3, 431_998) && !busy(TCP, 3, 200));
        assert!(busy(TCP, 4, 120) && !busy(TCP, 7, 120), "one that waits after its end is over");
        assert!(busy(UDP, 0, 29) && busy(UDP, 0, 120) && !busy(UDP, 0, 100));
        assert!(!busy(1, 0, 30), "a ping is no work");
    }

    #[test]
    fn a_handshake_is_forgotten_only_when_it_stays_unanswered() {
        let connection = |id: u8, protocol, is_answered| Connection {
            protocol,
            address: Ipv4Addr::UNSPECIFIED,
            replica: Ipv4Addr::UNSPECIFIED,
            is_answered,
            state: 0,
            timeout: 0,
            identity: Attributes::new().bytes(CTA_ID, &[id]),
        };
        let (datagrams, silent) = (connection(1, UDP, true), connection(2, TCP, false));
        let first = vec![datagrams.clone(), silent.clone(), connection(3, TCP, false)];
        let (stale, pending) = stale_and_pending(first, &Handshakes::default());
        assert_eq!(stale, [datagrams]);
        let second = vec![silent.clone(), connection(3, TCP, true)];
        assert_eq!(stale_and_pending(second, &pending), (vec![silent], Handshakes::default()));
    }

    proptest::proptest! {
        #[test]
        fn malformed_responses_are_skipped(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let _ = parse_connection(&bytes);
            let tuple = Attributes::new().bytes(1, &bytes).bytes(2, &bytes);
            let _ = parse_connection(&[&HEADER[..], Attributes::new().nested(1, tuple).as_slice()].concat());
        }
    }
}
