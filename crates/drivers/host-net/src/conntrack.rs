//! Connection tracking: finds the connections to a replica and whether they are still active.
//!
//! The constants are from `linux/netfilter/nfnetlink_conntrack.h`.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr},
    time::Duration,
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
const CTA_MARK: u16 = 8;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_MARK_MASK: u16 = 21;
const CTA_FILTER: u16 = 25;

const IPS_SEEN_REPLY: u32 = 2;
const TCP: u8 = 6;
const UDP: u8 = 17;

/// The TCP state of a connection whose server has answered, and waits for the client's `ACK`.
const SYN_RECV: u8 = 2;
/// TCP states of a connection that has ended: `TIME_WAIT` and `CLOSE`.
const CLOSED_TCP_STATES: [u8; 2] = [7, 8];

/// The maximum number of replicas queried one by one; above it, the whole table is dumped.
const MAX_FILTERED_DUMPS: usize = 8;

/// How long a removed replica has to answer a pending handshake. Clients retransmit after a second
/// and then reach another replica.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(300);
/// The most times that one change of the rules waits for handshakes.
const MAX_HANDSHAKE_WAITS: usize = 3;
/// For how many seconds after its last packet a half-open connection counts as busy. A server repeats
/// its answer after one second, and again after two more.
const HALF_OPEN_SECONDS: u32 = 3;

const ANY_FAMILY: u8 = 0;
const V4: u8 = 2;
const V6: u8 = 10;

const HEADER_LEN: usize = 4;

fn header(family: u8) -> [u8; HEADER_LEN] {
    [family, 0, 0, 0]
}

/// The connections to list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Filter {
    All,
    /// Those whose mark has this bit.
    Mark(u32),
    /// Those that this address serves.
    Replica(IpAddr),
}

/// The fields of a conntrack entry that services and published ports need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) protocol: u8,
    pub(crate) client: SocketAddr,
    /// The address that the client connected to.
    pub(crate) address: SocketAddr,
    /// The source address of replies.
    pub(crate) replica: SocketAddr,
    pub(crate) mark: u32,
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

    fn is_half_open(&self) -> bool {
        self.protocol == TCP && self.state == SYN_RECV
    }

    /// Returns whether this is a TCP connection that was established and has not ended.
    pub(crate) fn is_open_stream(&self) -> bool {
        self.protocol == TCP && self.is_answered && !self.is_closed()
    }
}

/// Returns the source and the destination of a tuple. Protocols without ports have port 0.
fn parse_tuple(tuple: &[u8]) -> Option<(SocketAddr, SocketAddr)> {
    let (addresses, ports) = (attribute(tuple, 1)?, attribute(tuple, 2)?);
    let end = |v4_kind, v6_kind, port_kind| {
        let address = match attribute(addresses, v4_kind) {
            Some(bytes) => IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?),
            None => IpAddr::from(<[u8; 16]>::try_from(attribute(addresses, v6_kind)?).ok()?),
        };
        let port = attribute(ports, port_kind).and_then(|bytes| bytes.try_into().ok());
        Some(SocketAddr::new(address, port.map_or(0, u16::from_be_bytes)))
    };
    Some((end(1, 3, 2)?, end(2, 4, 3)?))
}

fn parse_connection(body: &[u8]) -> Option<Connection> {
    let body = body.get(HEADER_LEN..)?;
    let tuple = attribute(body, CTA_TUPLE_ORIG)?;
    let state = attribute(body, CTA_PROTOINFO).and_then(|it| attribute(attribute(it, 1)?, 1));
    // A client that reuses its port gets the same original tuple, and often the same ID. Only the
    // reply tuple tells the old connection from a new one to another replica.
    let reply = attribute(body, CTA_TUPLE_REPLY)?;
    let mut name = Attributes::new().nested(CTA_TUPLE_REPLY, Attributes::from_received(reply));
    for kind in [CTA_ID, CTA_ZONE] {
        name = attribute(body, kind).into_iter().fold(name, |name, value| name.bytes(kind, value));
    }
    let (client, address) = parse_tuple(tuple)?;
    Some(Connection {
        protocol: *attribute(attribute(tuple, 2)?, 1)?.first()?,
        client,
        address,
        replica: parse_tuple(reply)?.0,
        mark: attribute(body, CTA_MARK).and_then(number).unwrap_or_default(),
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

    /// Returns whether a packet was seen within the last second, or a handshake is still being
    /// repeated. The kernel resets the timeout on each packet and reports it in whole seconds.
    fn is_busy(&self, connection: &Connection) -> bool {
        let fresh = match connection.protocol {
            TCP => usize::from(connection.state).checked_sub(1).and_then(|it| self.tcp.get(it)),
            UDP => Some(&self.udp),
            _ => None,
        };
        let age = if connection.is_half_open() { HALF_OPEN_SECONDS } else { 1 };
        let is_fresh =
            |full: &u32| (full.saturating_sub(age)..=*full).contains(&connection.timeout);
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

    /// Lists the connections that match the filter.
    pub(crate) fn list(&mut self, filter: Filter) -> io::Result<Vec<Connection>> {
        let (family, wanted) = match filter {
            Filter::All => (ANY_FAMILY, Attributes::new()),
            Filter::Mark(bit) => {
                (ANY_FAMILY, Attributes::new().number(CTA_MARK, bit).number(CTA_MARK_MASK, bit))
            }
            Filter::Replica(IpAddr::V4(replica)) => {
                const SOURCE: u32 = 1;
                // Linux before 5.8 ignores the filter and returns all entries.
                let source = Attributes::new().bytes(1, &replica.octets());
                let filter = Attributes::new().bytes(1, &[0; 4]).bytes(2, &SOURCE.to_ne_bytes());
                let tuple = Attributes::new().nested(1, source);
                (V4, Attributes::new().nested(CTA_TUPLE_REPLY, tuple).nested(CTA_FILTER, filter))
            }
            // Some kernels invert the comparison of IPv6 addresses, so they are compared only below.
            Filter::Replica(IpAddr::V6(_)) => (V6, Attributes::new()),
        };
        let body = [&header(family), wanted.as_slice()].concat();
        let responses = self.0.dump(&Message { kind: GET, flags: REQUEST | DUMP, body })?;
        let all = responses.iter().filter_map(|body| parse_connection(body));
        let is_wanted = |it: &Connection| match filter {
            Filter::All => true,
            Filter::Mark(bit) => it.mark & bit != 0,
            Filter::Replica(replica) => it.replica.ip() == replica,
        };
        Ok(all.filter(is_wanted).collect())
    }

    /// Deletes these entries, unless they have expired.
    pub(crate) fn delete(&mut self, connections: &[Connection]) -> io::Result<()> {
        for connection in connections {
            let family = if connection.address.is_ipv4() { V4 } else { V6 };
            let body = [&header(family), connection.identity.as_slice()].concat();
            match self.0.send(&[Message { kind: DELETE, flags: REQUEST | ACK, body }]) {
                // ENOENT: the entry has already expired.
                Err((_, error)) if error.raw_os_error() != Some(2) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes entries for removed replicas: non-TCP flows, and the `overdue` TCP handshakes that
    /// are still unanswered. Returns the other unanswered handshakes. `replicas` limits the search;
    /// without them, `candidates` does.
    ///
    /// Also deletes the closed connections of local replicas. Docker flushes the entries of an
    /// address when a container stops or starts with it: it lists them, then deletes each by its
    /// original tuple. If a client reuses the port of a closed connection in between, Docker
    /// deletes the new connection instead, and the client hangs. So they must be gone by then.
    pub(crate) fn delete_stale(
        &mut self,
        replicas: Option<&BTreeSet<IpAddr>>,
        candidates: Filter,
        is_removed: impl Fn(&Connection) -> bool,
        is_local: impl Fn(IpAddr) -> bool,
        overdue: &Handshakes,
    ) -> io::Result<Handshakes> {
        let mut found = Vec::new();
        match replicas.filter(|replicas| replicas.len() <= MAX_FILTERED_DUMPS) {
            Some(replicas) => {
                for replica in replicas {
                    found.extend(self.list(Filter::Replica(*replica))?);
                }
            }
            None => found = self.list(candidates)?,
        }
        found.retain(is_removed);
        let (closed, open): (Vec<_>, Vec<_>) = found.into_iter().partition(Connection::is_closed);
        let (stale, pending) = stale_and_pending(open, overdue);
        let closed = closed.into_iter().filter(|it| is_local(it.replica.ip()));
        self.delete(&stale.into_iter().chain(closed).collect::<Vec<_>>())?;
        Ok(pending)
    }
}

/// TCP connections that had no answer when they were listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Handshakes(BTreeSet<Vec<u8>>);

/// Calls `purge` until no handshake with a removed replica is unanswered. It gets the overdue ones,
/// and returns the others, as [`Connections::delete_stale`] does.
///
/// A packet that passed the old rules during their replacement may show only in the second listing.
pub(crate) async fn settle_handshakes(
    mut purge: impl FnMut(&Handshakes) -> io::Result<Handshakes>,
) -> io::Result<()> {
    let mut pending = purge(&Handshakes::default())?;
    for _ in 0..MAX_HANDSHAKE_WAITS {
        if pending.0.is_empty() {
            break;
        }
        tokio::time::sleep(HANDSHAKE_TIMEOUT).await;
        pending = purge(&pending)?;
    }
    Ok(())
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

/// What the connections to some containers are doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// Whether one has carried a packet within the last second, or still repeats its handshake.
    pub is_busy: bool,
    /// Whether one is half-open. Its client takes it for established, but the container cannot accept
    /// it yet, and resets it when it closes its port.
    pub has_handshakes: bool,
}

/// Returns the activity of the connections to these containers.
pub fn connection_activity(containers: &[IpAddr]) -> Result<Activity, HostError> {
    let timeouts = Timeouts::read();
    let check = || -> io::Result<Activity> {
        let mut connections = Connections::open()?;
        let mut activity = Activity::default();
        for container in containers.iter().filter(|container| container.is_ipv4()) {
            let found = connections.list(Filter::Replica(*container))?;
            activity.is_busy |= found.iter().any(|connection| timeouts.is_busy(connection));
            activity.has_handshakes |= found.iter().any(Connection::is_half_open);
        }
        Ok(activity)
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
            let address = SocketAddr::from(([0; 4], 0));
            let (is_answered, name) = (true, Attributes::new());
            let connection = Connection {
                protocol,
                client: address,
                address,
                replica: address,
                mark: 0,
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
        assert!(busy(TCP, SYN_RECV, 57) && !busy(TCP, SYN_RECV, 56), "its answer is repeated");
        assert!(busy(UDP, 0, 29) && busy(UDP, 0, 120) && !busy(UDP, 0, 100));
        assert!(!busy(1, 0, 30), "a ping is no work");
    }

    #[test]
    fn a_handshake_is_forgotten_only_when_it_stays_unanswered() {
        let address = SocketAddr::from(([0; 4], 0));
        let connection = |id: u8, protocol, is_answered| Connection {
            protocol,
            client: address,
            address,
            replica: address,
            mark: 0,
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

    #[tokio::test]
    async fn a_handshake_that_only_the_second_listing_finds_is_settled_too() {
        let handshake = |id: u8| Handshakes(BTreeSet::from([vec![id]]));
        let mut listings = [handshake(1), handshake(2), Handshakes::default()].into_iter();
        let mut deleted = Vec::new();
        let purge = |overdue: &Handshakes| {
            deleted.extend(overdue.0.iter().flatten().copied());
            Ok(listings.next().unwrap())
        };
        settle_handshakes(purge).await.unwrap();
        assert_eq!(deleted, [1, 2]);
    }

    proptest::proptest! {
        #[test]
        fn malformed_responses_are_skipped(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let _ = parse_connection(&bytes);
            let tuple = Attributes::new().bytes(1, &bytes).bytes(2, &bytes);
            let _ = parse_connection(&[&header(V4), Attributes::new().nested(1, tuple).as_slice()].concat());
        }
    }
}
