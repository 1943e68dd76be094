//! Host routes to the virtual addresses of services.
//!
//! The firewall translates a destination only after a route to it was found. The overlay's route
//! cannot serve: its device is missing while the node restarts, and some backends have none. These
//! routes point to loopback instead. No packet arrives there, because the service rules translate
//! or drop each one.

use std::{collections::BTreeSet, net::Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};
use rtnetlink::packet_route::route::RouteMessage;

use super::{LOOPBACK_INDEX, RouteNetlink, is_ours, netlink_error, read_route, route_message};
use crate::HostError;

/// Returns whether this is one of our service routes.
pub(super) fn is_service_route(message: &RouteMessage) -> bool {
    let is_via_loopback =
        || read_route(message).is_some_and(|it| it.interface == Some(LOOPBACK_INDEX));
    is_ours(message) && is_via_loopback()
}

impl RouteNetlink {
    /// Sets the service routes to cover exactly these addresses.
    pub(crate) async fn ensure_service_routes(
        &self,
        addresses: impl Iterator<Item = Ipv4Addr>,
    ) -> Result<(), HostError> {
        let single: Vec<Ipv4Net> = addresses.map(Ipv4Net::from).collect();
        let mut missing: BTreeSet<Ipv4Net> = Ipv4Net::aggregate(&single).into_iter().collect();
        for message in self.all_routes().await?.into_iter().filter(is_service_route) {
            let network = read_route(&message).map(|route| route.network);
            if matches!(network, Some(IpNet::V4(network)) if missing.remove(&network)) {
                continue;
            }
            let deleted = self.handle.route().del(message).execute().await;
            deleted.map_err(|error| netlink_error("delete a service route", error))?;
        }
        for network in missing {
            let message = route_message(LOOPBACK_INDEX, network.into(), None, None);
            let added = self.handle.route().add(message).execute().await;
            added
                .map_err(|error| netlink_error(format!("add service route `{network}`"), error))?;
        }
        Ok(())
    }
}
