//! The addresses of an engine's bridge network. As in Docker, a starting container gets the lowest
//! free address, so a rule that outlives its container soon points to a different container.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use super::{Addresses, Container};

const FIRST: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 2);

/// The bridge of one engine.
#[derive(Debug, Default)]
pub(crate) struct Bridge {
    taken: BTreeSet<Ipv4Addr>,
    /// The addresses of exited containers. They stay reserved until the agent could notice the
    /// exit.
    unused: Vec<Ipv4Addr>,
    /// For each bridge address, the full set of addresses of the last container that held it.
    pub(crate) last_holders: BTreeMap<Ipv4Addr, Addresses>,
}

impl Bridge {
    /// Assigns an address to a container, unless it already has one.
    pub(super) fn connect(&mut self, container: &mut Container) {
        if container.bridge_address.is_some() {
            return;
        }
        let mut address = FIRST;
        while !self.taken.insert(address) {
            address = Ipv4Addr::from_bits(address.to_bits() + 1);
        }
        container.bridge_address = Some(address);
        self.last_holders.insert(address, container.addresses());
    }

    pub(super) fn disconnect(&mut self, container: &mut Container) {
        self.unused.extend(container.bridge_address.take());
    }

    /// Frees the addresses of the containers that have exited.
    pub(crate) fn release_unused(&mut self) {
        for address in self.unused.drain(..) {
            self.taken.remove(&address);
        }
    }
}
