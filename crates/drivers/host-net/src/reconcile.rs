//! Keeps the host in line with the plan: watches kernel notifications and recreates anything that
//! is missing.

use std::{io, sync::atomic::Ordering, time::Duration};

use rtnetlink::sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    EnsureOutcome, HostError, HostNet, HostPlan,
    firewall_changes::{listen_to_firewall, next_change},
    netlink::{NETLINK_ROUTE, RECEIVE_BYTES, split_messages},
    route_changes::RouteChanges,
};

/// The group for neighbour and forwarding entries. These change constantly on every interface, so
/// the group is joined only for VXLAN, and only notifications about that device count.
const NEIGHBOUR_GROUPS: [u32; 1] = [3];

/// `RTM_NEWNEIGH` and `RTM_DELNEIGH`.
const NEIGHBOUR_MESSAGE_TYPES: [u16; 2] = [28, 29];

/// The debounce delay: changes come in bursts, so the host is reconciled this long after the first
/// one.
pub(crate) const DEBOUNCE: Duration = Duration::from_millis(30);

/// The polling interval. Legacy iptables sends no notifications, and others are lost when the
/// socket buffer overflows.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The retry delay after an error.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(2);

impl HostNet {
    /// Applies the latest plan and reapplies it whenever the host changes, until the sender is
    /// dropped. `None` pauses reconciliation.
    ///
    /// `report` receives each outcome that changed something or whose warnings or error differ from
    /// the previous one. Run this as a separate task.
    pub async fn maintain(
        &self,
        mut plans: watch::Receiver<Option<HostPlan>>,
        mut report: impl FnMut(Result<EnsureOutcome, HostError>),
    ) -> Result<(), HostError> {
        let mut route = RouteChanges::listen()?;
        let mut filter = listen_to_firewall()?;
        let mut neighbours: Option<TokioSocket> = None;
        let mut last: Option<(Vec<String>, bool)> = None;
        loop {
            let plan = plans.borrow_and_update().clone();
            let mut delay = POLL_INTERVAL;
            if let Some(plan) = plan {
                if plan.vxlan.is_none() {
                    neighbours = None;
                } else if neighbours.is_none() {
                    neighbours = Some(listen(NETLINK_ROUTE, &NEIGHBOUR_GROUPS, "route")?);
                }
                let outcome = self.ensure(&plan).await;
                if outcome.is_err() {
                    delay = RETRY_DELAY;
                }
                // Report the same problem only once.
                let problems = match &outcome {
                    Ok(result) => {
                        (result.warnings.iter().map(ToString::to_string).collect(), false)
                    }
                    Err(error) => (vec![error.to_string()], true),
                };
                let changed = outcome.as_ref().is_ok_and(|result| !result.changes.is_empty());
                if changed || last.as_ref().is_none_or(|last| *last != problems) {
                    report(outcome);
                }
                last = Some(problems);
            }
            let next_poll = Instant::now() + delay;
            tokio::select! {
                changed = plans.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return Ok(()),
                },
                heard = route.next() => heard.map_err(|source| HostError::Open { family: "route", source })?,
                heard = next_neighbour_change(&mut neighbours, self.device.load(Ordering::Relaxed)) => heard.map_err(|source| HostError::Open { family: "route", source })?,
                heard = next_change(&mut filter) => heard.map_err(|source| HostError::Open { family: "netfilter", source })?,
                () = sleep_until(next_poll) => {}
            }
            route.debounce(&mut filter).await;
        }
    }
}

/// Waits for a change and then for the debounce delay.
pub(crate) async fn wait_debounced(socket: &mut TokioSocket) -> Result<(), HostError> {
    next_change(socket).await.map_err(|source| HostError::Open { family: "netfilter", source })?;
    let end = Instant::now() + DEBOUNCE;
    while tokio::time::timeout_at(end, next_notification(socket)).await.is_ok() {}
    Ok(())
}

pub(crate) fn listen(
    family: i32,
    groups: &[u32],
    name: &'static str,
) -> Result<TokioSocket, HostError> {
    let open = || -> io::Result<TokioSocket> {
        let socket = TokioSocket::new(family)?;
        let inner = socket.socket_ref();
        inner.bind(&SocketAddr::new(0, 0))?;
        inner.set_rx_buf_sz(1 << 20)?;
        for group in groups {
            inner.add_membership(*group)?;
        }
        Ok(socket)
    };
    open().map_err(|source| HostError::Open { family: name, source })
}

/// Waits for any notification. Its content is ignored, because the whole plan is compared.
pub(crate) async fn next_notification(socket: &mut TokioSocket) -> io::Result<()> {
    // The kernel discards the part of a datagram that does not fit.
    match socket.recv(&mut [0; 16]).await {
        Ok(_) => Ok(()),
        // ENOBUFS: notifications were lost, so something changed.
        Err(error) if error.raw_os_error() == Some(105) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits for a change to the neighbours of a link. Never returns if there is no socket.
async fn next_neighbour_change(socket: &mut Option<TokioSocket>, link: u32) -> io::Result<()> {
    let Some(socket) = socket else { return std::future::pending().await };
    let mut buffer = vec![0; RECEIVE_BYTES];
    loop {
        match socket.recv(&mut buffer).await {
            Ok(len) if mentions_link(&buffer[..len], link) => return Ok(()),
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(105) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Returns whether any of these notifications is about a neighbour of the link.
fn mentions_link(notifications: &[u8], link: u32) -> bool {
    split_messages(notifications).any(|(header, body)| {
        let index = body.get(4..8).and_then(|bytes| bytes.try_into().ok()).map(u32::from_ne_bytes);
        NEIGHBOUR_MESSAGE_TYPES.contains(&header.kind) && index == Some(link)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_notices_about_the_device_count() {
        let notice = |kind: u16, link: u32| {
            let mut bytes = Vec::new();
            bytes.extend(28_u32.to_ne_bytes());
            bytes.extend(kind.to_ne_bytes());
            bytes.extend([0; 10]);
            bytes.extend([7, 0, 0, 0]);
            bytes.extend(link.to_ne_bytes());
            bytes.extend([0; 4]);
            bytes
        };
        assert!(mentions_link(&[notice(28, 3), notice(29, 9)].concat(), 9));
        assert!(!mentions_link(&[notice(28, 3), notice(16, 9)].concat(), 9));
        assert!(!mentions_link(&notice(29, 9)[..20], 9));
    }
}
