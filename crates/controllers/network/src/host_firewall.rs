//! The host's firewall and the node's own ports: opens them if `node.open_firewall` is set, and
//! reports those that routes need and that stay closed.
//!
//! Unlike published ports, these are sockets of the host, so its input rules apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use smr_config::{Config, NodePort, PortUse};
use smr_control::Control;
use smr_host_net::{ClosedPort, Firewall};
use smr_ingress::CLOSED_PORTS_SETTING;
use smr_mesh::{HostPort, Transport};
use smr_model::{Health, TroubleSubject};
use smr_wire::{ApiError, ClosedRoutePort, RoutePortCheck};
use tokio::sync::watch;

use crate::{NetworkContext, NodeClientFactory, error_chain::error_chain, status::publish};

/// Reading a firewall may run a program, so an open one is checked rarely.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const CHECK_INTERVAL_WHILE_CLOSED: Duration = Duration::from_secs(5);
/// How long another node may take to check its firewall.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The ports on which the proxy listens, each with whether a monitored route needs it.
pub(crate) type ProxyPorts = BTreeMap<HostPort, bool>;

fn host_port(port: NodePort) -> HostPort {
    let transport = if port.purpose == PortUse::Overlay { Transport::Udp } else { Transport::Tcp };
    HostPort { transport, number: port.number }
}

pub(crate) async fn run(context: NetworkContext) {
    let both = async { tokio::join!(keep_open(&context), report_closed(&context)) };
    context.stop.run_until_cancelled(both).await;
}

/// The rules remain when the node stops, so that clients can wait for its next process.
async fn keep_open(context: &NetworkContext) {
    let NetworkContext { config, shared, .. } = context;
    let tag = &config.overlay.interface;
    if !config.node.opens_firewall {
        // The user may just have withdrawn the consent.
        if let Err(error) = smr_host_net::open_ports(tag, &[]).await {
            tracing::debug!(error = %error_chain(&error), "cannot inspect the host firewall");
        }
        return;
    }

    let report = |outcome: Result<Vec<String>, smr_host_net::HostError>| {
        for change in outcome.iter().flatten() {
            tracing::info!("updated the host firewall: {change}");
        }
        let problem = outcome.err().map(|error| error_chain(&error));
        shared.set_problems("open ports", problem.into_iter().collect());
    };

    let mut proxy_ports = shared.proxy_ports.subscribe();
    let mut overlay_port = shared.overlay_port.subscribe();
    let wanted =
        watch::Sender::new(ports_in_use(config, &proxy_ports.borrow(), *overlay_port.borrow()));
    let follow = async {
        loop {
            tokio::select! {
                Ok(()) = proxy_ports.changed() => {}
                Ok(()) = overlay_port.changed() => {}
                else => return,
            }
            publish(&wanted, ports_in_use(config, &proxy_ports.borrow(), *overlay_port.borrow()));
        }
    };

    tokio::select! {
        () = follow => {}
        Err(error) = smr_host_net::keep_ports_open(tag, wanted.subscribe(), report) => report(Err(error)),
    }
}

/// Without routes, another program may have port 80 and rely on the firewall.
fn ports_in_use(config: &Config, proxy: &ProxyPorts, overlay_port: Option<u16>) -> Vec<HostPort> {
    let in_use = config.node_ports().into_iter().filter_map(|port| match port.purpose {
        PortUse::Api | PortUse::Cluster => Some(host_port(port)),
        PortUse::Overlay => {
            Some(host_port(NodePort { number: overlay_port.unwrap_or(port.number), ..port }))
        }
        PortUse::Http | PortUse::Https => Some(host_port(port)).filter(|it| proxy.contains_key(it)),
    });
    in_use.collect()
}

/// Returns the ports for routes that the firewall closes, and that the node will not open.
async fn closed_route_ports(config: &Config, is_opening: bool) -> Vec<ClosedPort> {
    let ports = config.node_ports().into_iter().filter(|it| it.purpose.is_for_routes());
    let ports: Vec<HostPort> = ports.map(host_port).collect();

    let found = smr_host_net::closed_ports(&config.overlay.interface, &ports).await;
    let mut closed = found.unwrap_or_default();
    closed.retain(|it| !(is_opening && it.firewall == Firewall::Rules));
    closed
}

async fn report_closed(context: &NetworkContext) {
    let NetworkContext { config, shared, .. } = context;
    let mut proxy_ports = shared.proxy_ports.subscribe();

    loop {
        let served = proxy_ports.borrow_and_update().clone();
        let mut closed = Vec::new();
        if !served.is_empty() {
            closed = closed_route_ports(config, shared.is_opening_ports(config)).await;
            closed.retain(|it| served.contains_key(&it.port));
        }
        shared.set_problems(CLOSED_PORTS_SETTING, describe(&closed).into_iter().collect());
        let interval = if closed.is_empty() { CHECK_INTERVAL } else { CHECK_INTERVAL_WHILE_CLOSED };

        // A site for a VPN, or behind a load balancer, is closed to others on purpose.
        closed.retain(|it| served[&it.port] && !it.has_exceptions);
        let subject = TroubleSubject::Host { setting: CLOSED_PORTS_SETTING.to_owned() };
        let trouble = describe(&closed).map(|message| (subject, message));
        shared.set_troubles(CLOSED_PORTS_SETTING, trouble.into_iter().collect());

        let _ = tokio::time::timeout(interval, proxy_ports.changed()).await;
    }
}

/// Returns one sentence about these ports, if there are any.
fn describe(closed: &[ClosedPort]) -> Option<String> {
    let join = |items: &mut dyn Iterator<Item = String>| {
        let mut seen = BTreeSet::new();
        items.filter(|it| seen.insert(it.clone())).collect::<Vec<_>>().join(" and ")
    };

    (!closed.is_empty()).then(|| {
        format!(
            "the firewall chain {} blocks {}, which routes need: {}",
            join(&mut closed.iter().map(|it| format!("`{}`", it.chain))),
            join(&mut closed.iter().map(|it| it.port.to_string())),
            join(&mut closed.iter().map(ClosedPort::remedy)),
        )
    })
}

/// Checks this node's firewall now, whether or not it has routes yet.
pub(crate) async fn check_own(config: &Config, node: &str, is_opening: bool) -> RoutePortCheck {
    let mut closed = closed_route_ports(config, is_opening).await;
    closed.retain(|it| !it.has_exceptions);

    let mut check = RoutePortCheck::default();
    for port in config.node_ports().into_iter().filter(|it| it.purpose.is_for_routes()) {
        let is_tls = port.purpose == PortUse::Https;
        let own: Vec<_> = closed.iter().filter(|it| it.port == host_port(port)).cloned().collect();
        match describe(&own) {
            Some(message) => {
                check.closed.push(ClosedRoutePort { node: node.to_owned(), is_tls, message })
            }
            None if is_tls => check.admits_https = true,
            None => check.admits_http = true,
        }
    }
    check
}

/// Adds the other nodes to this node's check. If it admits visitors itself, only those that have
/// reported a closed port are asked, so that a healthy cluster costs no request.
pub(crate) async fn check_others(
    mut check: RoutePortCheck,
    control: &Control,
    client: &NodeClientFactory,
) -> Result<RoutePortCheck, ApiError> {
    let (health, reported) =
        (control.nodes().node_health()?, smr_certificates::closed_ports(control)?);
    let admits_all = check.admits_http && check.admits_https;
    let mut others: Vec<u64> = control.nodes().members()?.iter().map(|member| member.id).collect();
    others.retain(|node| {
        *node != control.node_id()
            && health.get(node).is_none_or(|it| it.state != Health::Down)
            && (!admits_all || reported.contains_key(node))
    });

    let ask = async |node| client(node).await.ok()?.0.check_route_ports(true).await.ok();
    let answers = others.into_iter().map(|node| tokio::time::timeout(NODE_TIMEOUT, ask(node)));
    for answer in join_all(answers).await {
        // A node that does not answer may admit visitors.
        let unknown = RoutePortCheck { admits_http: true, admits_https: true, closed: Vec::new() };
        let other = answer.ok().flatten().unwrap_or(unknown);
        check.admits_http |= other.admits_http;
        check.admits_https |= other.admits_https;
        check.closed.extend(other.closed);
    }
    Ok(check)
}

impl crate::NetworkShared {
    /// Returns whether the node opens its ports, and has not failed to.
    pub(crate) fn is_opening_ports(&self, config: &Config) -> bool {
        config.node.opens_firewall && !self.has_problem("open ports")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_for_routes_is_opened_only_while_the_proxy_has_it() {
        let host = smr_config::Host { hostname: "n1".to_owned(), home: "/root".into() };
        let text = "[node]\nips = [\"192.0.2.1\"]\n[cluster]\nlisten = [\"[::]:9212\"]\n";
        let config = Config::parse(text, "smr.toml", &host).unwrap();
        let ports = |proxy: &ProxyPorts, overlay_port| {
            let ports = ports_in_use(&config, proxy, overlay_port);
            ports.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let https = HostPort { transport: Transport::Tcp, number: 443 };

        assert_eq!(ports(&ProxyPorts::new(), None), ["9212/tcp", "51820/udp"]);
        assert_eq!(
            ports(&[(https, false)].into(), Some(51821)),
            ["9212/tcp", "51821/udp", "443/tcp"]
        );
    }
}
