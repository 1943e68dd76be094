//! Lists the host's links, addresses and routes.
//!
//! Each container adds to these lists and causes a check that reads them, so an entry must cost little. rtnetlink would
//! decode the hundreds of counters and settings of each link, slowly enough for the next container to interrupt the list.

use std::{io, sync::PoisonError, time::Duration};

use ipnet::IpNet;
use rtnetlink::{
    packet_core::Parseable,
    packet_route::{address::AddressMessage, route::RouteMessage},
};

use super::{RouteNetlink, read_address};
use crate::{
    HostError,
    netlink::{Attributes, DUMP, Message, REQUEST, attribute, attributes, text},
    route_changes::is_about_container,
};

const GET_LINK: u16 = 18;
const GET_ADDRESS: u16 = 22;
const NEW_ROUTE: u16 = 24;
const GET_ROUTE: u16 = 26;

/// The sizes of `struct ifinfomsg`, `ifaddrmsg` and `rtmsg`.
const LINK_HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8;
const ROUTE_HEADER_LEN: usize = 12;

const INET: u8 = 2;
const INET6: u8 = 10;

/// How often to wait for a pause in the changes that interrupt a list.
const MAX_WAITS: u64 = 8;

/// A link of the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) mtu: u32,
    pub(crate) up: bool,
    pub(crate) alias: Option<String>,
    pub(crate) mac: Vec<u8>,
    /// Whether this is a bridge that passes its own traffic through the firewall.
    pub(crate) is_filtered: bool,
    /// Such as `bridge` or `vxlan`; empty for hardware.
    pub(super) kind: String,
    /// The index of the link that this one is a port of, such as a bridge.
    pub(super) master: Option<u32>,
}

impl Link {
    pub(super) fn is_bridge(&self) -> bool {
        self.kind == "bridge"
    }

    /// Returns whether it is of a kind that an overlay backend creates.
    pub(super) fn is_tunnel(&self) -> bool {
        matches!(&*self.kind, "vxlan" | "wireguard")
    }

    /// The numbers are those of `IFLA_*` in `linux/if_link.h`.
    fn parse(body: &[u8]) -> Option<Self> {
        const UP: u32 = 1;
        const KIND: u16 = 1;
        const KIND_DATA: u16 = 2;
        const CALLS_IPTABLES: u16 = 36;
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u32::from_ne_bytes);

        let (header, rest) = body.split_at_checked(LINK_HEADER_LEN)?;
        let mut link = Self {
            index: number(&header[4..8])?,
            up: number(&header[8..12])? & UP != 0,
            ..Self::default()
        };
        for (kind, value) in attributes(rest) {
            match kind {
                1 => link.mac = value.to_vec(),
                3 => link.name = text(value),
                4 => link.mtu = number(value)?,
                10 => link.master = number(value),
                18 => {
                    link.kind = attribute(value, KIND).map(text).unwrap_or_default();
                    let options = attribute(value, KIND_DATA).filter(|_| link.is_bridge());
                    link.is_filtered =
                        options.and_then(|it| attribute(it, CALLS_IPTABLES)) == Some(&[1]);
                }
                20 => link.alias = Some(text(value)),
                _ => {}
            }
        }
        Some(link)
    }
}

// An entry that cannot be decoded is skipped, so that one unusual link does not hide all others.
impl RouteNetlink {
    pub(crate) async fn links(&self) -> Result<Vec<Link>, HostError> {
        const EXTENSION_MASK: u16 = 29;
        const SKIP_STATISTICS: u32 = 1 << 3;

        let options = Attributes::new().bytes(EXTENSION_MASK, &SKIP_STATISTICS.to_ne_bytes());
        let bodies = self
            .list("interfaces", GET_LINK, [&[0; LINK_HEADER_LEN], options.as_slice()].concat())
            .await?;
        Ok(bodies.iter().filter_map(|body| Link::parse(body)).collect())
    }

    pub(super) async fn addresses(&self) -> Result<Vec<(AddressMessage, IpNet)>, HostError> {
        let bodies = self.list("addresses", GET_ADDRESS, vec![0; ADDRESS_HEADER_LEN]).await?;
        let messages = bodies.iter().filter_map(|body| AddressMessage::parse(&body[..]).ok());
        Ok(messages
            .filter_map(|message| read_address(&message).map(|net| (message, net)))
            .collect())
    }

    /// Leaves out the link-local and multicast routes that every link has.
    pub(super) async fn all_routes(&self) -> Result<Vec<RouteMessage>, HostError> {
        let mut routes = Vec::new();
        for family in [INET, INET6] {
            let mut header = vec![0; ROUTE_HEADER_LEN];
            header[0] = family;

            // A kernel without IPv6 answers with the routes of all families.
            let mut bodies = self.list("routes", GET_ROUTE, header).await?;
            bodies.retain(|body| {
                body.first() == Some(&family) && !is_about_container(NEW_ROUTE, body)
            });
            routes.extend(bodies.iter().filter_map(|body| RouteMessage::parse(&body[..]).ok()));
        }
        Ok(routes)
    }

    async fn list(&self, what: &str, kind: u16, body: Vec<u8>) -> Result<Vec<Vec<u8>>, HostError> {
        let request = Message { kind, flags: REQUEST | DUMP, body };
        let dump = || self.lists.lock().unwrap_or_else(PoisonError::into_inner).dump(&request);

        let mut result = dump();
        for wait in 1..=MAX_WAITS {
            if !result.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::Interrupted) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10 * wait)).await;
            result = dump();
        }
        result.map_err(|source| HostError::Route { action: format!("list {what}"), source })
    }
}
