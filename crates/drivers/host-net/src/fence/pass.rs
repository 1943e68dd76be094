//! Marks the packets that may pass the fence, for as long as this process runs.
//!
//! The table ends with the process. That covers neither a process that hangs, nor a crash before Linux 5.12,
//! so its addresses also expire. A datagram on loopback renews them: a change of the table would make every
//! program that watches the firewall read all its rules again.

use std::{
    collections::BTreeSet,
    io,
    net::{Ipv4Addr, UdpSocket},
    time::Duration,
};

use ipnet::IpNet;
use tokio::{sync::watch, time::Instant};

use crate::{
    HostError, Protocol,
    firewall::nft_error,
    netlink::Netlink,
    nft::{Chain, Elements, Expressions, Hook, MembersKind, NamedSet, Ruleset, Side},
    owned_table::OwnedTable,
};

/// The bit of the packet mark that passes the fence.
pub(super) const MARK: u32 = 0x0400_0000;

/// This hook sees forwarded packets and those of the host, both after their translation.
pub(super) const MARK_CHAIN: Chain =
    Chain { name: "postrouting", kind: "filter", hook: Hook::Postrouting, priority: 0 };
/// Before any table that could drop the datagram.
const RENEW_CHAIN: Chain =
    Chain { name: "output", kind: "filter", hook: Hook::Output, priority: -450 };

const PASSES: NamedSet = NamedSet::new("passes", 1, MembersKind::Dynamic);

/// How long a hung node's primary still accepts writes. Shorter pauses are usual on a busy host.
const LIFETIME: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn table(tag: &str) -> String {
    format!("{tag}-pass")
}

fn rules(primaries: &BTreeSet<Ipv4Addr>, renewal_port: u16) -> Ruleset {
    let mut table = Ruleset { sets: vec![(PASSES, Elements::new())], ..Ruleset::default() };
    for primary in primaries {
        let renewals = Expressions::new()
            .within(Side::To, IpNet::V4(Ipv4Addr::LOCALHOST.into()))
            .port(Protocol::Udp.number(), renewal_port);
        let rule = renewals.renew_in(&PASSES, *primary, LIFETIME);
        table.push(RENEW_CHAIN.name, rule, "the node says that it runs");
    }

    let rule = Expressions::new().destination_in(&PASSES).set_packet_mark(MARK);
    table.push(MARK_CHAIN.name, rule, "the node runs");
    table
}

#[derive(Debug)]
pub(super) struct Pass {
    table: OwnedTable,
    /// The time of the last renewal. Renewals end with the last receiver, and once one comes too late.
    renewed: watch::Receiver<Instant>,
}

impl Pass {
    pub(super) fn issue(tag: &str, primaries: &BTreeSet<Ipv4Addr>) -> Result<Self, HostError> {
        let (socket, port) = loopback().map_err(|it| nft_error("open a socket on loopback", it))?;
        let name = table(tag);
        let contents = || rules(primaries, port).contents(&name, &[MARK_CHAIN, RENEW_CHAIN]);
        let table = OwnedTable::create(name.clone(), contents)?;

        let (sender, renewed) = watch::channel(renew(&socket));
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                if sender.borrow().elapsed() >= LIFETIME || sender.send(renew(&socket)).is_err() {
                    return;
                }
            }
        });
        Ok(Self { table, renewed })
    }

    pub(super) fn socket(&mut self) -> &mut Netlink {
        &mut self.table.socket
    }

    pub(super) fn has_expired(&self) -> bool {
        self.renewed.borrow().elapsed() >= LIFETIME
    }

    pub(super) async fn expiry(&self) {
        let mut renewed = self.renewed.clone();
        while renewed.changed().await.is_ok() {}
    }
}

/// Returns a socket that talks to itself, and its port.
fn loopback() -> io::Result<(UdpSocket, u16)> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = socket.local_addr()?;
    socket.connect(address)?;
    socket.set_nonblocking(true)?;
    Ok((socket, address.port()))
}

/// Returns the time from which the renewal counts.
fn renew(socket: &UdpSocket) -> Instant {
    let now = Instant::now();
    // The rule has seen the datagram even if another table then drops it.
    let _ = socket.send(&[]).and_then(|_| socket.recv(&mut []));
    now
}
