//! Keeps clients from writing to a primary that another member has replaced, or may replace.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use smr_config::{Backend, Config};
use smr_control::Control;
use smr_endpoints::OwnPrimaries;
use smr_host_net::{Fence, HostError, reset_connections_through, reset_connections_to};

use crate::error_chain::error_chain;

/// How long a node that returns holds the clients of its primaries while it cannot ask the cluster.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

/// By virtual address, the primaries that it leads to.
pub(crate) type PrimaryRoutes = BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>>;

pub(crate) struct Primaries {
    tag: String,
    /// Whether the way to other nodes ends with this process.
    needs_fence: bool,
    fence: Fence,
    /// `None` until the first update.
    routes: Option<PrimaryRoutes>,
}

impl Primaries {
    /// Waits until the local copy knows of an election during this node's absence, if clients are held.
    pub(crate) async fn start(config: &Config, control: &Control) -> Self {
        let tag = config.overlay.interface.clone();
        let fence = Fence::new(&tag);
        if fence.is_closed() {
            // Without an answer, the members have to settle it among themselves.
            let _ = tokio::time::timeout(CATCH_UP_LIMIT, control.barrier()).await;
        }

        let needs_fence = config.overlay.enabled && config.overlay.backend == Backend::Wireguard;
        Self { tag, needs_fence, fence, routes: None }
    }

    /// Returns whether this process has hung for so long that clients are held. It must then start again.
    pub(crate) fn is_outdated(&self) -> bool {
        self.fence.has_expired()
    }

    /// Waits until [`is_outdated`](Self::is_outdated) holds.
    pub(crate) async fn outdated(&self) {
        self.fence.expiry().await;
    }

    /// Call this once the kernel has these routes.
    pub(crate) async fn update(&mut self, routes: PrimaryRoutes, own: &OwnPrimaries) {
        match self.routes.take() {
            Some(before) => self.reset_former(before, &routes),
            None => report(self.reset_missed(&routes, own).await),
        }
        self.routes = Some(routes);

        let fenced = v4(&own.all).filter(|_| self.needs_fence).collect();
        if let Err(error) = self.fence.ensure(&fenced) {
            tracing::warn!(error = %error_chain(&error), "cannot prepare to hold the clients of a primary");
        }
    }

    /// Clients of a former primary would keep their connections, and fail at every write.
    fn reset_former(&self, mut former: PrimaryRoutes, routes: &PrimaryRoutes) {
        former.retain(|address, replicas| {
            replicas.retain(|it| routes.get(address).is_some_and(|current| !current.contains(it)));
            !replicas.is_empty()
        });
        if former.is_empty() {
            return;
        }

        let tag = self.tag.clone();
        let is_former =
            move |address, replica| former.get(&address).is_some_and(|it| it.contains(&replica));
        tokio::spawn(async move { report(reset_connections_through(&tag, is_former).await) });
    }

    /// Ends the connections to primaries that were replaced while this process was away.
    async fn reset_missed(
        &self,
        routes: &PrimaryRoutes,
        own: &OwnPrimaries,
    ) -> Result<usize, HostError> {
        let mut count = 0;
        if !own.replaced.is_empty() {
            let replaced: Vec<_> = v4(&own.replaced).map(Into::into).collect();
            count += reset_connections_to(&self.tag, &replaced).await?;
        }
        if !routes.is_empty() {
            let is_former = |address, replica| {
                routes.get(&address).is_some_and(|it| !it.is_empty() && !it.contains(&replica))
            };
            count += reset_connections_through(&self.tag, is_former).await?;
        }
        Ok(count)
    }
}

fn report(reset: Result<usize, HostError>) {
    if let Err(error) = reset {
        tracing::warn!(error = %error_chain(&error), "cannot reset the connections to a former primary");
    }
}

fn v4(addresses: &BTreeSet<IpAddr>) -> impl Iterator<Item = Ipv4Addr> {
    addresses.iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    })
}
