//! Opens the host's firewall so that containers can reach DNS and the etcd API, and other nodes
//! reach this one through the overlay.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use ipnet::Ipv4Net;
use smr_agent::{Networks, bridge_address};
use smr_config::Config;
use smr_engine::Network;
use smr_host_net::{InputRule, Protocol, keep_input_rules};
use tokio::sync::watch;

use crate::{NetworkContext, error_chain::error_chain, etcd_api};

/// Maintains the rules until the node stops. They remain afterwards, like the overlay's rules.
pub(crate) async fn run(context: NetworkContext, mut networks: watch::Receiver<Networks>) {
    let stop = context.stop.clone();
    let (wanted, wanted_rx) = watch::channel(Vec::new());
    let report = |outcome: Result<Vec<String>, _>| {
        let problems = match outcome {
            Ok(changes) => {
                for change in changes {
                    tracing::info!("updated the host firewall: {change}");
                }
                Vec::new()
            }
            Err(error) => {
                vec![format!("DNS queries from containers may fail: {}", error_chain(&error))]
            }
        };
        context.shared.set_problems("firewall", problems);
    };
    let tag = context.config.overlay.interface.clone();
    let keep = keep_input_rules(&tag, wanted_rx, report);
    let mut addresses = context.shared.dns_addresses();
    let mut devices = context.shared.device_addresses();
    let follow = async {
        loop {
            let resolver = addresses.borrow_and_update().sockets.clone();
            let mut all = required_rules(&context.config, &resolver, &networks.borrow_and_update());
            if devices.borrow_and_update().len() > 1 {
                all.extend(rules_for_nodes(&context));
            }

            wanted.send_if_modified(|current| {
                let changed = *current != all;
                *current = all;
                changed
            });
            let changed = tokio::select! {
                changed = networks.changed() => changed,
                changed = addresses.changed() => changed,
                changed = devices.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = follow => {}
        ended = keep => if let Err(error) = ended {
            context.shared.set_problems("firewall", vec![error_chain(&error)]);
        },
    }
}

/// Returns the ports at which other nodes reach this one if its own address accepts no connection.
fn rules_for_nodes(context: &NetworkContext) -> BTreeSet<InputRule> {
    let Some(own) = context.shared.node_subnet() else { return BTreeSet::new() };
    let (from, to) = (own.network.network, own.subnet.v4.network());

    let sockets = context.config.api.listen.iter().chain(&context.config.cluster.listen);
    let ports = sockets.filter(|socket| socket.ip().is_unspecified()).map(SocketAddr::port);
    ports.map(|port| InputRule { from, to, protocol: Protocol::Tcp, port }).collect()
}

/// Returns the host ports that containers on these networks need, given the resolver's sockets.
fn required_rules(
    config: &Config,
    resolver: &BTreeSet<SocketAddr>,
    networks: &Networks,
) -> Vec<InputRule> {
    let etcd = (config.etcd.enabled && config.etcd.containers).then_some(etcd_api::PORT);
    // The resolver on the default network also answers for networks that were removed.
    let lasting = networks.get("bridge").and_then(bridge_address);
    let targets = |gateway: Ipv4Addr| {
        let addresses = [gateway].into_iter().chain(lasting.filter(|it| *it != gateway));
        let sockets = addresses.flat_map(|to| {
            resolver.iter().filter(move |it| it.ip() == to).map(move |it| (to, it.port()))
        });
        let names =
            sockets.flat_map(|(to, port)| [Protocol::Udp, Protocol::Tcp].map(|it| (to, it, port)));
        names.chain(etcd.map(|port| (gateway, Protocol::Tcp, port)))
    };
    let subnet_and_gateway = |network: &Network| {
        let to: Ipv4Addr = bridge_address(network)?;
        let subnets = network.subnets.iter().filter_map(|it| it.parse::<Ipv4Net>().ok());
        Some((subnets.map(|it| it.trunc()).find(|it| it.contains(&to))?, to))
    };
    let bridges = networks.values().filter_map(subnet_and_gateway);
    bridges
        .flat_map(|(from, gateway)| {
            targets(gateway).map(move |(to, protocol, port)| InputRule { from, to, protocol, port })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_query_dns_at_the_address_of_their_own_or_the_default_bridge() {
        let network = |driver: &str, subnet: &str| Network {
            name: subnet.to_owned(),
            driver: driver.to_owned(),
            subnets: vec![subnet.to_owned()],
            ..Network::default()
        };
        let all = [network("bridge", "172.18.0.0/16"), network("macvlan", "192.0.2.0/24")];
        let networks: Networks = all.into_iter().map(|it| (it.name.clone(), it)).collect();
        let host = smr_config::Host { hostname: "n1".to_owned(), home: "/root".into() };
        let mut config = Config::parse("", "smr.toml", &host).unwrap();
        let resolver = ["172.18.0.1:10053", "172.19.0.1:10053"].map(|it| it.parse().unwrap());
        let reported = |config: &Config, resolver: &[SocketAddr]| {
            let resolver = resolver.iter().copied().collect();
            let all = required_rules(config, &resolver, &networks);
            all.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let names =
            ["172.18.0.0/16 to 172.18.0.1 udp 10053", "172.18.0.0/16 to 172.18.0.1 tcp 10053"];
        let etcd = ["172.18.0.0/16 to 172.18.0.1 tcp 2379"];
        assert_eq!(reported(&config, &resolver), [&names[..], &etcd].concat());
        assert_eq!(reported(&config, &[]), etcd);
        config.etcd.containers = false;
        assert_eq!(reported(&config, &resolver), names);

        let mut networks = networks.clone();
        networks.insert("bridge".to_owned(), network("bridge", "172.19.0.0/16"));
        let rules = required_rules(&config, &resolver.into(), &networks);
        assert!(rules.iter().any(|it| it.to_string() == "172.18.0.0/16 to 172.19.0.1 udp 10053"));
    }
}
