//! Notifications about the firewall.
//!
//! Each container that starts or stops changes it, and each check that follows lists all rules. A
//! watcher therefore hears only of the tables that concern it, or hears of the others late.

use std::{io, time::Duration};

use rtnetlink::sys::{AsyncSocketExt as _, TokioSocket};

use crate::{
    HostError,
    netlink::{NETLINK_NETFILTER, RECEIVE_BYTES, attribute, split_messages, text},
    nft::CHANGES_GROUP,
    reconcile::listen,
};

/// How long a check may wait after a change of a table that containers keep changing.
const ROUTINE_DELAY: Duration = Duration::from_secs(1);

/// Subscribes to all nf_tables changes.
pub(crate) fn listen_to_firewall() -> Result<TokioSocket, HostError> {
    listen(NETLINK_NETFILTER, &[CHANGES_GROUP], "netfilter")
}

/// Waits until a change of any table needs a check. After a cancellation, a check must follow too.
pub(crate) async fn next_change(socket: &mut TokioSocket) -> io::Result<()> {
    let mut is_routine_only = true;
    next_matching(socket, |_, table| {
        is_routine_only &= is_routine(table);
        true
    })
    .await?;

    if !is_routine_only {
        return Ok(());
    }
    let urgent = next_matching(socket, |_, table| !is_routine(table));
    tokio::time::timeout(ROUTINE_DELAY, urgent).await.unwrap_or(Ok(()))
}

/// Waits for a change for whose sender and table `matters` holds. This is cancel safe.
pub(crate) async fn next_matching(
    socket: &mut TokioSocket,
    mut matters: impl FnMut(u32, &str) -> bool,
) -> io::Result<()> {
    let mut buffer = vec![0; RECEIVE_BYTES];
    loop {
        let len = match socket.recv(&mut buffer).await {
            Ok(len) => len,
            // ENOBUFS: notifications were lost, so anything may have changed.
            Err(error) if error.raw_os_error() == Some(105) => {
                matters(0, "");
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        let mut found = false;
        for (header, body) in split_messages(&buffer[..len]) {
            found |= table_of(header.kind, body).is_some_and(|it| matters(header.port_id, &it));
        }
        if found {
            return Ok(());
        }
    }
}

/// Docker adds rules to the first two for each container, and the others are those of virtual IPs and ports.
fn is_routine(table: &str) -> bool {
    matches!(table, "raw" | "nat") || table.ends_with("-services") || table.ends_with("-ports")
}

/// Returns the table that a notification is about. The one that ends a commit has none.
fn table_of(kind: u16, body: &[u8]) -> Option<String> {
    const NEW_GENERATION: u16 = 15;
    /// The size of `struct nfgenmsg`.
    const HEADER_LEN: usize = 4;
    /// The attribute has this number in the messages of tables, chains, rules, sets and elements.
    const TABLE: u16 = 1;

    let name = attribute(body.get(HEADER_LEN..)?, TABLE).filter(|_| kind & 0xff != NEW_GENERATION);
    name.map(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::Attributes;

    #[test]
    fn only_the_tables_that_containers_change_are_routine() {
        let body = |table| [&[0; 4], Attributes::new().text(1, table).as_slice()].concat();
        let routine = |table| table_of(0x0a06, &body(table)).map(|it| is_routine(&it));

        assert_eq!(["raw", "smr0-services"].map(routine), [Some(true); 2]);
        assert_eq!(["smr0", "filter", "firewalld"].map(routine), [Some(false); 3]);
        assert_eq!(table_of(0x0a0f, &body("not a table")), None);
    }
}
