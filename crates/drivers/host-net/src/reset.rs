//! Ends the connections to the containers of a node that has died, and to a former primary.
//!
//! Their clients would otherwise hang until TCP gives up, or forever if they only wait for data. Each
//! gets a [probe](crate::probe), and a short-lived table answers its reply with a reset.

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};

use ipnet::{IpNet, Ipv4Net};

use crate::{
    HostError,
    conntrack::{Connection, Connections, Filter},
    firewall::{self, commit, nft_error},
    nft::{
        self, Chain, Elements, Expressions, Family, Hook, MembersKind, NamedSet, Ruleset, Value,
    },
    probe,
};

/// Before the rules that drop packets for a service without a replica.
const CHAINS: [Chain; 2] = [
    Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: -161 },
    Chain { name: "output", kind: "filter", hook: Hook::Output, priority: -1 },
];

/// The elements expire, so that a table that outlives its process does nothing.
const DESTINATIONS: NamedSet = NamedSet::new("destinations", 1, MembersKind::Expiring);

/// How long clients have to answer a probe. Their kernels do so at once.
const ANSWER_TIME: Duration = Duration::from_secs(1);

fn table(tag: &str) -> String {
    format!("{tag}-reset")
}

fn v4(address: SocketAddr) -> Option<SocketAddrV4> {
    match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    }
}

fn rules(addresses: impl Iterator<Item = SocketAddr>) -> Ruleset {
    let addresses = addresses.filter_map(v4);
    let elements: Elements =
        addresses.map(|it| (it.ip().octets().to_vec(), Value::Expiring(ANSWER_TIME))).collect();
    let mut table = Ruleset { sets: vec![(DESTINATIONS, elements)], ..Ruleset::default() };
    for chain in &CHAINS {
        let open = Expressions::new().destination_in(&DESTINATIONS).tcp_without_syn();
        table.push(chain.name, open.reject_with_reset(), "the replica no longer serves");
    }
    table
}

/// Ends the connections to these subnets, whether they were made to a virtual address or directly,
/// and returns their number. TCP clients are reset, including idle ones. `tag` is the prefix of the
/// table name.
///
/// Do not call this for a node whose process merely restarts: its connections would resume.
pub async fn reset_connections_to(tag: &str, subnets: &[Ipv4Net]) -> Result<usize, HostError> {
    let is_lost = |it: &Connection| {
        subnets.iter().any(|subnet| IpNet::V4(*subnet).contains(&it.replica.ip()))
    };
    reset(tag, is_lost, |it| [it.address, it.replica]).await
}

/// Like [`reset_connections_to`], for those for whose virtual address and replica `is_ended` holds.
/// The replica's other connections stay, such as those to its peers.
pub async fn reset_connections_through(
    tag: &str,
    is_ended: impl Fn(Ipv4Addr, Ipv4Addr) -> bool,
) -> Result<usize, HostError> {
    let is_listed = |it: &Connection| {
        v4(it.address)
            .zip(v4(it.replica))
            .is_some_and(|(address, replica)| is_ended(*address.ip(), *replica.ip()))
    };
    reset(tag, is_listed, |it| [it.address]).await
}

/// `rejected` returns the destinations whose open connections get a reset for a moment.
async fn reset<const N: usize>(
    tag: &str,
    is_ended: impl Fn(&Connection) -> bool,
    rejected: fn(&Connection) -> [SocketAddr; N],
) -> Result<usize, HostError> {
    static TABLE_IN_USE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TABLE_IN_USE.lock().await;

    let failed = |source| nft_error("delete connections", source);
    let mut connections = Connections::open().map_err(failed)?;
    let mut found = connections.list(Filter::All).map_err(failed)?;
    found.retain(is_ended);
    let streams: Vec<&Connection> = found.iter().filter(|it| it.is_open_stream()).collect();
    // An entry would reject the probe, whose sequence number is wrong.
    connections.delete(&found).map_err(failed)?;
    if streams.is_empty() {
        return Ok(found.len());
    }
    let table = table(tag);
    let changes = rules(streams.iter().flat_map(|it| rejected(it))).replace_all(&table, &CHAINS);
    commit(&mut firewall::open()?, &format!("create table `inet {table}`"), changes)?;
    for (address, client) in streams.iter().filter_map(|it| v4(it.address).zip(v4(it.client))) {
        if let Err(error) = probe::forward_empty_ack(address, client) {
            tracing::debug!(%error, %client, "cannot reset an idle connection");
        }
    }
    tokio::time::sleep(ANSWER_TIME).await;
    remove_table(tag)?;
    Ok(found.len())
}

/// Deletes the table, if it exists.
pub(crate) fn remove_table(tag: &str) -> Result<(), HostError> {
    let (mut socket, table) = (firewall::open()?, table(tag));
    if !nft::tables(&mut socket, Family::Inet).is_ok_and(|tables| tables.contains(&table)) {
        return Ok(());
    }
    let action = format!("delete table `inet {table}`");
    commit(&mut socket, &action, vec![nft::delete_table(Family::Inet, &table)])
}
