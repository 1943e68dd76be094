//! The addresses that `init` and `join` make the node listen on and advertise. They override only
//! default values, never those set in `smr.toml` or by a flag.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use smr_config::{Config, Host};
use smr_swarm_spec::node::{host_of, membership::NodeOptions};
use tokio::net::{UdpSocket, lookup_host};

/// Addresses reserved for documentation, which match only the default route.
const ELSEWHERE: [&str; 2] = ["192.0.2.1:9", "[2001:db8::1]:9"];

/// The node's advertised and listen addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addresses {
    /// The address that other nodes connect to.
    advertise: IpAddr,
    /// The address to listen on besides loopback; `None` for all.
    listen: Option<IpAddr>,
}

/// Chooses the addresses for a request. `manager` is the `host:port` of the cluster to join.
/// Returns `None` if the request specifies no address and the configured address is usable.
pub(super) async fn choose(
    base: &Config,
    options: &NodeOptions,
    manager: Option<&str>,
) -> anyhow::Result<Option<Addresses>> {
    let listen = match &options.listen {
        Some(host) => Some(resolve(host).await?),
        None => None,
    };
    let advertise = match (&options.advertise, listen) {
        (Some(host), _) => resolve(host).await?,
        (None, Some(listen)) => listen,
        (None, None) if !is_loopback(&base.cluster.address) && closed_key(base).is_none() => {
            return Ok(None);
        }
        (None, None) => {
            let targets = manager.as_ref().map_or(&ELSEWHERE[..], std::slice::from_ref);
            // The Docker CLI matches this exact message and appends a hint.
            source_address(targets, None)
                .await
                .context("could not choose an IP address to advertise")?
        }
    };
    let addresses = Some(Addresses { advertise, listen });
    let config = apply(base.clone(), addresses);
    ensure!(!config.cluster.listen.is_empty(), "`cluster.listen` is empty in smr.toml; remove it");
    if let Some(key) = closed_key(&config).filter(|_| !advertise.is_loopback()) {
        anyhow::bail!("`{key}` is set to loopback only, where other nodes cannot reach this one");
    }
    Ok(addresses)
}

/// Returns the configuration with the addresses in place of its defaults.
pub(super) fn apply(mut config: Config, addresses: Option<Addresses>) -> Config {
    let Some(Addresses { advertise, listen }) = addresses else { return config };
    let defaults = Config::defaults(&Host { hostname: "node".to_owned(), home: "/".into() });
    let all: IpAddr = match advertise {
        _ if advertise.is_loopback() => advertise,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let ip = listen.unwrap_or(all);
    for (list, default) in [
        (&mut config.api.listen, defaults.api.listen),
        (&mut config.cluster.listen, defaults.cluster.listen),
    ] {
        if *list == default {
            // A wildcard address includes loopback, and `[::]` also includes IPv4 loopback.
            let is_included = |it: IpAddr| ip.is_unspecified() && (ip.is_ipv6() || it.is_ipv4());
            list.retain(|it| it.ip() != ip && !is_included(it.ip()));
            list.insert(0, SocketAddr::new(ip, default[0].port()));
        }
    }
    if let Some(first) = config.cluster.listen.first()
        && is_loopback(&config.cluster.address)
    {
        config.cluster.address = SocketAddr::new(advertise, first.port()).to_string();
    }
    if !advertise.is_loopback() && !config.node.ips.contains(&advertise) {
        config.node.ips.push(advertise);
    }
    config
}

/// Returns the configuration key of a listener that is bound only to loopback, if any.
fn closed_key(config: &Config) -> Option<&'static str> {
    let lists = [("api.listen", &config.api.listen), ("cluster.listen", &config.cluster.listen)];
    lists.iter().find(|(_, list)| list.iter().all(|it| it.ip().is_loopback())).map(|it| it.0)
}

fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Parses `host` as an IP address, or else returns the address of the interface with that name.
async fn resolve(host: &str) -> anyhow::Result<IpAddr> {
    match host.parse() {
        Ok(ip) => Ok(ip),
        Err(_) if host == "lo" => Ok(Ipv4Addr::LOCALHOST.into()),
        Err(_) => source_address(&ELSEWHERE, Some(host))
            .await
            .with_context(|| format!("`{host}` is not an IP address or an interface that has one")),
    }
}

/// Asks the kernel for the source address of packets to the first target that has a route.
/// Connecting a UDP socket sends nothing.
async fn source_address(targets: &[&str], interface: Option<&str>) -> Option<IpAddr> {
    for target in targets {
        for target in lookup_host(target).await.into_iter().flatten() {
            let source = async {
                let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(any).await?;
                if let Some(interface) = interface {
                    socket.bind_device(Some(interface.as_bytes()))?;
                }
                socket.connect(target).await?;
                socket.local_addr()
            };
            if let Some(source) = source.await.ok().filter(|it| !it.ip().is_unspecified()) {
                return Some(source.ip());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn opened(text: &str, advertise: &str) -> anyhow::Result<String> {
        let host = Host { hostname: "n".to_owned(), home: "/root".into() };
        let base = Config::parse(text, "smr.toml", &host).unwrap();
        let options = NodeOptions { advertise: Some(advertise.to_owned()), ..Default::default() };
        let addresses = choose(&base, &options, None).await?;
        let Config { api, cluster, .. } = apply(base, addresses);
        Ok(format!("{:?} {:?} {}", api.listen, cluster.listen, cluster.address))
    }

    #[tokio::test]
    async fn only_defaults_are_replaced() {
        assert_eq!(
            opened("", "192.0.2.7").await.unwrap(),
            "[0.0.0.0:1443, [::1]:1443] [0.0.0.0:9212, [::1]:9212] 192.0.2.7:9212"
        );
        assert_eq!(
            opened("", "127.0.0.1").await.unwrap(),
            "[127.0.0.1:1443, [::1]:1443] [127.0.0.1:9212, [::1]:9212] 127.0.0.1:9212"
        );
        let own = "[cluster]\nlisten = [\"[::]:7000\"]\naddress = \"n.example:7001\"\n";
        assert_eq!(opened(own, "fd00::7").await.unwrap(), "[[::]:1443] [[::]:7000] n.example:7001");
        let closed = opened("[api]\nlisten = [\"127.0.0.1:7000\"]\n", "192.0.2.7").await;
        assert!(closed.unwrap_err().to_string().contains("`api.listen`"));
    }
}
