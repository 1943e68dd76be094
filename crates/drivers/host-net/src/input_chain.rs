//! Reads the host's input chains, and decides whether one denies a port.
//!
//! The rules are another program's, and only their common forms are understood. A port counts as
//! closed only if no rule that may be reached names it and accepts.

use std::collections::BTreeSet;

use smr_mesh::HostPort;

use crate::{
    HostError,
    firewall::{self, nft_error},
    input::{self, FIREWALLD_TABLE, INPUT_HOOK},
    legacy,
    netlink::Netlink,
    nft::{self, ChainInfo, Family, RuleInfo},
};

/// What manages a chain, which decides how a port is opened for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    /// ufw.
    Ufw,
    /// firewalld.
    Firewalld,
    /// NixOS's `networking.firewall`.
    Nixos,
    /// Rules that are loaded from a file or by a script, such as `rules.v4` or `nftables.conf`.
    Rules,
}

/// A base chain for packets to the host itself.
#[derive(Debug)]
pub(crate) struct InputChain {
    pub(crate) family: Family,
    /// The program that changes it, if it is one of legacy iptables.
    pub(crate) legacy_program: Option<&'static str>,
    pub(crate) info: ChainInfo,
    pub(crate) firewall: Firewall,
    /// Its rules, and those of the chains that it may enter.
    pub(crate) rules: Vec<RuleInfo>,
}

/// Returns the input chains of other programs.
pub(crate) async fn read_all(tag: &str) -> Result<Vec<InputChain>, HostError> {
    let mut all = read_nft(tag)?;
    for (program, family) in legacy::filter_programs().await {
        let (chains, rules) = legacy::filter_table(program).await?;
        for input in chains.iter().filter(|chain| is_input(chain)) {
            let chain = InputChain::new(family, input, &chains, rules.clone());
            all.push(InputChain { legacy_program: Some(program), ..chain });
        }
    }

    // These admit only containers and the overlay, so they say nothing about other clients.
    let prefix = input::comment_prefix(tag);
    for chain in &mut all {
        chain.rules.retain(|rule| !rule.comment.as_ref().is_some_and(|it| it.starts_with(&prefix)));
    }
    Ok(all)
}

fn is_input(chain: &ChainInfo) -> bool {
    chain.hook.is_some_and(|(hook, _)| hook == INPUT_HOOK)
}

fn read_nft(tag: &str) -> Result<Vec<InputChain>, HostError> {
    let list_error = |source| nft_error("list firewall rules", source);
    let mut socket = firewall::open()?;
    // The `allow` lists of published ports look like a firewall, but are none.
    let own_table = crate::ports::table_name(tag);

    let mut all = Vec::new();
    for family in [Family::Inet, Family::V4, Family::V6] {
        let chains = nft::chains(&mut socket, family).map_err(list_error)?;
        for input in chains.iter().filter(|chain| is_input(chain) && chain.table != own_table) {
            let rules = nft::rules(&mut socket, family, &input.table, None).map_err(list_error)?;
            let mut chain = InputChain::new(family, input, &chains, rules);
            for rule in &mut chain.rules {
                read_port_set(&mut socket, family, rule).map_err(list_error)?;
            }
            all.push(chain);
        }
    }
    Ok(all)
}

/// Adds the members of the rule's set to its ports.
fn read_port_set(socket: &mut Netlink, family: Family, rule: &mut RuleInfo) -> std::io::Result<()> {
    let Some(set) = rule.ports.set.take() else { return Ok(()) };
    for key in nft::members(socket, family, &rule.table, &set)? {
        // A set with ranges starts at 0, and one of tuples has longer keys. Assume all ports for both.
        match key.as_slice().try_into().map(u16::from_be_bytes) {
            Ok(port @ 1..) => rule.ports.ranges.push(port..=port),
            _ => {
                rule.ports.ranges.push(0..=u16::MAX);
                rule.ports.has_other_conditions = true;
            }
        }
    }
    Ok(())
}

/// Returns these chains, and all that they jump to.
fn reachable<'a>(rules: &'a [RuleInfo], starts: Vec<&'a str>) -> BTreeSet<String> {
    let (mut found, mut pending) = (BTreeSet::new(), starts);
    while let Some(chain) = pending.pop() {
        if found.insert(chain.to_owned()) {
            let own = rules.iter().filter(|rule| rule.chain == chain);
            pending.extend(own.filter_map(|rule| rule.enters.as_deref()));
        }
    }
    found
}

fn names_port(rule: &RuleInfo, port: HostPort) -> bool {
    rule.ports.allows_transport(port.transport)
        && rule.ports.ranges.iter().any(|range| range.contains(&port.number))
}

fn opens(rule: &RuleInfo, port: HostPort) -> bool {
    rule.accepts && names_port(rule, port)
}

fn closes(rule: &RuleInfo, port: HostPort) -> bool {
    rule.denies && names_port(rule, port) && !rule.ports.has_other_conditions
}

impl InputChain {
    pub(crate) fn new(
        family: Family,
        input: &ChainInfo,
        chains: &[ChainInfo],
        mut rules: Vec<RuleInfo>,
    ) -> Self {
        let in_table = || chains.iter().filter(|chain| chain.table == input.table);
        let has_chain = |name: &str| in_table().any(|chain| chain.name == name);
        let firewall = if input.table == FIREWALLD_TABLE {
            Firewall::Firewalld
        } else if has_chain("ufw-user-input") || has_chain("ufw6-user-input") {
            Firewall::Ufw
        } else if input.table == "nixos-fw" || has_chain("nixos-fw") {
            Firewall::Nixos
        } else {
            Firewall::Rules
        };

        // Docker accepts a container's port 80 in `FORWARD`, which opens nothing here. The targets of
        // verdict maps are not read, so a chain stays unless it is known to belong to another hook.
        let other_hooks = in_table().filter(|it| it.hook.is_some() && it.name != input.name);
        let foreign = reachable(&rules, other_hooks.map(|it| it.name.as_str()).collect());
        let own = reachable(&rules, vec![&input.name]);
        rules.retain(|rule| own.contains(&rule.chain) || !foreign.contains(&rule.chain));

        Self { family, legacy_program: None, info: input.clone(), firewall, rules }
    }

    /// Returns its name for users, like `inet filter input` or `iptables-legacy INPUT`.
    pub(crate) fn label(&self) -> String {
        let family = match self.family {
            Family::Inet => "inet",
            Family::V4 => "ip",
            Family::V6 => "ip6",
        };
        match self.legacy_program {
            Some(program) => format!("{program} {}", self.info.name),
            None => format!("{family} {} {}", self.info.table, self.info.name),
        }
    }

    /// Returns whether it denies the port: by a rule that comes before any that may accept it, or by
    /// default while no rule accepts it.
    pub(crate) fn is_closed(&self, port: HostPort) -> bool {
        match self.first_verdict(&self.info.name, port) {
            Some(rule) if closes(rule, port) => true,
            verdict => {
                verdict.map_or(self.info.drops, |rule| rule.denies)
                    && !self.rules.iter().any(|rule| opens(rule, port))
            }
        }
    }

    /// Returns whether some clients may reach a closed port anyway, such as those of a VPN or a load balancer.
    pub(crate) fn has_exceptions(&self, port: HostPort) -> bool {
        let may_accept = |rule: &RuleInfo| {
            let verdict = rule.enters.as_ref().and_then(|next| self.first_verdict(next, port));
            rule.accepts || rule.ports.has_verdict_map || verdict.is_some_and(|it| it.accepts)
        };

        self.rules.iter().any(|rule| {
            let is_for_clients = rule.ports.selects_clients
                && rule.ports.ranges.is_empty()
                && rule.ports.allows_transport(port.transport);
            let delegates_port = names_port(rule, port) && rule.enters.is_some();
            delegates_port || ((is_for_clients || names_port(rule, port)) && may_accept(rule))
        })
    }

    /// Returns the rule of the base chain at which the port's packets are denied, unless its policy does that.
    pub(crate) fn denying_rule(&self, port: HostPort) -> Option<&RuleInfo> {
        let mut own = self.rules.iter().filter(|rule| rule.chain == self.info.name);
        own.find(|rule| rule.returns || self.verdict(rule, port).is_some_and(|it| it.denies))
    }

    /// Returns the first rule that decides about the port, in a chain and in those that it always
    /// jumps to, as with NixOS and ufw. What follows a `return` may not be reached, and does not count.
    fn first_verdict(&self, chain: &str, port: HostPort) -> Option<&RuleInfo> {
        let own = self.rules.iter().filter(|rule| rule.chain == chain);
        own.take_while(|rule| !rule.returns).find_map(|rule| self.verdict(rule, port))
    }

    /// The recursion ends, because the kernel rejects loops of jumps.
    fn verdict<'a>(&'a self, rule: &'a RuleInfo, port: HostPort) -> Option<&'a RuleInfo> {
        if let Some(next) = &rule.always_enters {
            return self.first_verdict(next, port);
        }
        let decides_all = rule.unconditional && (rule.denies || rule.accepts);
        (decides_all || opens(rule, port) || closes(rule, port)).then_some(rule)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use smr_mesh::Transport;

    use super::*;

    pub(crate) const HTTP: HostPort = HostPort { transport: Transport::Tcp, number: 80 };

    /// Returns `INPUT` of a listing of `iptables -S`, whose lines are separated by `; `.
    pub(crate) fn chain(listing: &str) -> InputChain {
        let (chains, rules) = legacy::parse_table(&listing.replace("; ", "\n"));
        InputChain::new(Family::V4, &chains[0], &chains, rules)
    }

    #[test]
    fn a_chain_is_closed_if_nothing_opens_the_port() {
        for (listing, is_closed) in [
            ("-P INPUT ACCEPT", false),
            ("-P INPUT DROP; -A INPUT -i lo -j ACCEPT", true),
            ("-P INPUT ACCEPT; -A INPUT -j REJECT --reject-with icmp-host-prohibited", true),
            ("-P INPUT DROP; -A INPUT -j ACCEPT; -A INPUT -j DROP", false),
            ("-P INPUT DROP; -A INPUT -p tcp -m tcp --dport 80 -j ACCEPT", false),
            ("-P INPUT DROP; -A INPUT -p udp -m udp --dport 80 -j ACCEPT", true),
            ("-P INPUT DROP; -A INPUT -p tcp -m multiport --dports 53,70:90 -j ACCEPT", false),
            (
                "-P INPUT DROP; -N web; -A INPUT -p tcp -j web; -A web -p tcp --dport 80 -j ACCEPT",
                false,
            ),
            // Docker's rule for a container.
            (
                "-P INPUT DROP; -P FORWARD DROP; -N DOCKER; -A FORWARD -o docker0 -j DOCKER; \
                 -A DOCKER -p tcp -m tcp --dport 80 -j ACCEPT",
                true,
            ),
            // ufw with `default allow incoming`.
            (
                "-P INPUT ACCEPT; -N not-local; -A INPUT -j not-local; \
                 -A not-local -m addrtype --dst-type LOCAL -j RETURN; -A not-local -j DROP",
                false,
            ),
        ] {
            assert_eq!(chain(listing).is_closed(HTTP), is_closed, "{listing}");
        }
    }

    #[test]
    fn trusted_sources_and_interfaces_are_exceptions() {
        for (rule, is_exception) in [
            ("-s 192.0.2.0/24 -j ACCEPT", true),
            ("-i tailscale0 -j ACCEPT", true),
            ("-i eth1 -j trusted", true),
            ("-i lo -j ACCEPT", false),
            ("-i docker0 -j trusted", false),
            ("-s 192.0.2.0/24 -p tcp -m tcp --dport 22 -j ACCEPT", false),
            ("-m conntrack --ctstate ESTABLISHED -j ACCEPT", false),
        ] {
            let chain =
                chain(&format!("-P INPUT DROP; -N trusted; -A INPUT {rule}; -A trusted -j ACCEPT"));
            assert!(chain.is_closed(HTTP), "{rule}");
            assert_eq!(chain.has_exceptions(HTTP), is_exception, "{rule}");
        }
    }
}
