//! Allocates a virtual address to each service in each of its networks.
//!
//! The addresses come from subnets of the overlay range that are leased for this purpose and belong
//! to no node. A subnet is divided into blocks, each used by a single network. A container on
//! several networks thus needs one route per 16 services, and an address's block identifies its
//! network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use ipnet::Ipv4Net;
use smr_model::ServiceKey;

use crate::{Leases, NetworkConfig, Pools, SubnetKey, choose_subnet, isolated::reserved};

/// The prefix length of a block, unless subnets are smaller.
const BLOCK_PREFIX_LEN: u8 = 28;
/// The maximum number of addresses allocated from one subnet.
const MAX_ADDRESSES_PER_SUBNET: usize = 16_384;
/// Services get at most one in this many subnets, which leaves the rest for nodes.
const SUBNET_SHARE_DIVISOR: u32 = 4;

/// Addresses by name of the network.
pub type Addresses = BTreeMap<String, Ipv4Addr>;

/// Returns the block that contains an address.
pub fn service_block(config: &NetworkConfig, address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new_assert(address, BLOCK_PREFIX_LEN.max(config.subnet_len())).trunc()
}

/// The input of address allocation.
#[derive(Debug, Clone, Copy)]
pub struct ServiceView<'a> {
    /// The network configuration.
    pub config: &'a NetworkConfig,
    /// All leases.
    pub leases: &'a Leases,
    /// The address pools of isolated networks, which are reserved for them.
    pub pools: &'a Pools,
    /// The services that need addresses, each with its networks.
    pub services: &'a BTreeMap<ServiceKey, BTreeSet<String>>,
    /// The current addresses.
    pub current: &'a BTreeMap<ServiceKey, Addresses>,
    /// The addresses of removed services, which clients may have cached.
    pub former: &'a BTreeMap<ServiceKey, FormerAddresses>,
}

/// The addresses of a removed service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormerAddresses {
    /// The addresses by network name.
    pub addresses: Addresses,
    /// Whether the service was removed so long ago that its addresses are reused before another
    /// subnet is leased.
    pub is_old: bool,
}

/// The result of address allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServicePlan {
    /// The addresses of every service.
    pub addresses: BTreeMap<ServiceKey, Addresses>,
    /// Subnets to lease before the addresses are used.
    pub lease: Vec<SubnetKey>,
    /// Subnets to release afterwards.
    pub release: Vec<SubnetKey>,
    /// Whether the addresses ran out.
    pub is_full: bool,
}

/// Allocates an address to every service in each of its networks.
///
/// A service keeps its addresses unless the overlay range has changed, and a recreated service gets
/// its previous addresses back. Addresses of removed services are not reused for a while, so that a
/// client that cached one does not reach another service.
pub fn allocate_addresses(view: &ServiceView<'_>) -> ServicePlan {
    let mut subnets = Subnets::from_view(view);
    let mut space = AddressSpace::new(view.config);
    let mut plan = ServicePlan::default();
    let is_on = |service: &ServiceKey, network: &String| {
        view.services.get(service).is_some_and(|networks| networks.contains(network))
    };
    let mut left = Vec::new();
    for (service, addresses) in view.current {
        for (network, address) in addresses {
            if !is_on(service, network) {
                left.push((service, network, *address, false));
            } else if subnets.ensure_leased(*address) && space.claim(network, *address) {
                let kept = plan.addresses.entry(service.clone()).or_default();
                kept.insert(network.clone(), *address);
            }
        }
    }
    left.extend(view.former.iter().flat_map(|(service, former)| {
        let addresses = former.addresses.iter();
        addresses.map(move |(network, address)| (service, network, *address, former.is_old))
    }));
    for (service, network, address, is_old) in left {
        if subnets.ensure_leased(address) && space.claim(network, address) {
            let released = space.released.entry(network.clone()).or_default();
            released.push((service.clone(), address, is_old));
        }
    }
    for subnet in &subnets.leased {
        space.add_subnet(subnet.v4);
    }
    for (service, networks) in view.services {
        let assigned = plan.addresses.entry(service.clone()).or_default();
        for network in networks {
            if assigned.contains_key(network) {
                continue;
            }
            let address = space.allocate(service, network).or_else(|| space.reuse_old(network));
            let address = address.or_else(|| {
                space.add_subnet(subnets.lease_another()?.v4);
                space.allocate(service, network)
            });
            plan.is_full |= address.is_none();
            assigned.extend(address.map(|address| (network.clone(), address)));
        }
    }
    let service_leases = view.leases.iter().filter(|(_, lease)| lease.is_service_lease());
    let is_used = |subnet: &SubnetKey| {
        subnets.leased.contains(subnet)
            && space.blocks.keys().any(|block| subnet.v4.contains(block))
    };
    let unused = service_leases.map(|(subnet, _)| *subnet).filter(|subnet| !is_used(subnet));
    plan.release = unused.collect();
    plan.lease = subnets.new;
    plan
}

/// The subnets available for virtual addresses.
struct Subnets<'a> {
    view: &'a ServiceView<'a>,
    /// The subnets leased for services, including new ones.
    leased: BTreeSet<SubnetKey>,
    new: Vec<SubnetKey>,
    /// All leases, including new ones and the networks' pools.
    taken: Leases,
}

impl<'a> Subnets<'a> {
    fn from_view(view: &'a ServiceView<'a>) -> Self {
        let leased = view
            .leases
            .iter()
            .filter(|(subnet, lease)| lease.is_service_lease() && subnet.fits(view.config));
        let leased = leased.map(|(subnet, _)| *subnet).collect();
        Self { view, leased, new: Vec::new(), taken: reserved(view.leases, view.pools, None) }
    }

    fn is_leased(&self, address: Ipv4Addr) -> bool {
        let len = self.view.config.subnet_len();
        let containing = Ipv4Net::new_assert(address, len).trunc();
        let from = SubnetKey::new(containing);
        self.leased.range(from..).next().is_some_and(|subnet| subnet.v4 == containing)
    }

    /// Returns whether the address can be kept. If its lease is gone, leases the subnet again if it
    /// is still free.
    fn ensure_leased(&mut self, address: Ipv4Addr) -> bool {
        let config = self.view.config;
        if self.is_leased(address) {
            return true;
        }
        let offset = u32::from(address).checked_sub(config.first_subnet_start());
        let offset =
            offset.map(|it| it / config.subnet_size()).filter(|it| *it < config.subnet_count());
        offset.is_some_and(|offset| self.lease(offset))
    }

    /// Leases subnet number `offset`, if it is free.
    fn lease(&mut self, offset: u32) -> bool {
        let first = subnet_start(self.view.config, offset);
        let chosen = choose_subnet(self.view.config, &self.taken, None, u64::from(offset) + 1);
        let Ok(subnet) = chosen else { return false };
        if subnet.v4.network() != first {
            return false;
        }
        self.taken.insert(subnet, crate::Lease::services());
        self.leased.insert(subnet);
        self.new.push(subnet);
        true
    }

    /// Leases another subnet: the last free one, away from those that nodes get by ID.
    fn lease_another(&mut self) -> Option<SubnetKey> {
        let config = self.view.config;
        let count = config.subnet_count();
        if self.leased.len() >= (count / SUBNET_SHARE_DIVISOR).max(1) as usize
            || choose_subnet(config, &self.taken, None, 1).is_err()
        {
            return None;
        }
        (0..count).rev().find(|offset| self.lease(*offset))?;
        self.new.last().copied()
    }
}

fn subnet_start(config: &NetworkConfig, offset: u32) -> Ipv4Addr {
    Ipv4Addr::from(config.first_subnet_start() + offset * config.subnet_size())
}

/// The addresses of all subnets.
struct AddressSpace<'a> {
    config: &'a NetworkConfig,
    /// Blocks that belong to a network.
    blocks: BTreeMap<Ipv4Net, String>,
    taken: BTreeSet<Ipv4Addr>,
    /// Free addresses, by the network that owns their block.
    free: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// Unassigned blocks, each with its usable addresses.
    unassigned: BTreeMap<Ipv4Net, BTreeSet<Ipv4Addr>>,
    /// Released addresses by network: the previous service, the address, and whether it may be
    /// reused.
    released: BTreeMap<String, Vec<(ServiceKey, Ipv4Addr, bool)>>,
}

impl<'a> AddressSpace<'a> {
    fn new(config: &'a NetworkConfig) -> Self {
        Self {
            config,
            blocks: BTreeMap::new(),
            taken: BTreeSet::new(),
            free: BTreeMap::new(),
            unassigned: BTreeMap::new(),
            released: BTreeMap::new(),
        }
    }

    /// Claims an address for a network. Returns false if it is taken or its block belongs to
    /// another network.
    fn claim(&mut self, network: &str, address: Ipv4Addr) -> bool {
        let owner = self
            .blocks
            .entry(service_block(self.config, address))
            .or_insert_with(|| network.to_owned());
        owner == network && self.taken.insert(address)
    }

    /// Adds the free addresses of a subnet, except the first and last, which some programs reject.
    fn add_subnet(&mut self, subnet: Ipv4Net) {
        for address in subnet
            .hosts()
            .take(MAX_ADDRESSES_PER_SUBNET)
            .filter(|address| !self.taken.contains(address))
        {
            let block = service_block(self.config, address);
            match self.blocks.get(&block) {
                Some(network) => self.free.entry(network.clone()).or_default().insert(address),
                None => self.unassigned.entry(block).or_default().insert(address),
            };
        }
    }

    /// Allocates an address for a service on a network, preferring the one it had before.
    fn allocate(&mut self, service: &ServiceKey, network: &str) -> Option<Ipv4Addr> {
        if let Some(released) = self.released.get_mut(network)
            && let Some(index) = released.iter().position(|(owner, ..)| owner == service)
        {
            return Some(released.swap_remove(index).1);
        }
        if let Some(address) = self.free.get_mut(network).and_then(BTreeSet::pop_first) {
            return Some(address);
        }
        let (block, mut addresses) = self.unassigned.pop_first()?;
        self.blocks.insert(block, network.to_owned());
        let address = addresses.pop_first();
        self.free.insert(network.to_owned(), addresses);
        address
    }

    /// Takes an address that another service released long enough ago.
    fn reuse_old(&mut self, network: &str) -> Option<Ipv4Addr> {
        let released = self.released.get_mut(network)?;
        let old = released.iter().position(|(_, _, is_old)| *is_old)?;
        Some(released.swap_remove(old).1)
    }
}
