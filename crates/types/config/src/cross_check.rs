//! Validation rules that involve several keys.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::{
    Problem,
    check::{host_and_port, join_host_port},
    setting::{Origin, Settings},
    units::format_duration,
};

/// Appends the conflicts between keys of `settings`, each at the position of the later key.
pub(crate) fn check(settings: &Settings, problems: &mut Vec<Problem>) {
    collisions(settings, problems);
    remote_telemetry(settings, problems);
    lifetimes(settings, problems);
    reachable(settings, problems);
    worker(settings, problems);
    timing(settings, problems);
    subnets(settings, problems);
    remote_etcd(settings, problems);
    repository(settings, problems);
    signatures(settings, problems);
    dashboard_certificate(settings, problems);
}

/// Checks that the dashboard's certificate and key are set together.
fn dashboard_certificate(settings: &Settings, problems: &mut Vec<Problem>) {
    let (certificate, key) = ("dashboard.certificate", "dashboard.key");
    for (present, other) in [(certificate, key), (key, certificate)] {
        if settings.is_explicit(present) && !settings.is_explicit(other) {
            let message = format!("also requires {other}");
            problems.push(origin(settings, present).problem(present.to_owned(), message));
        }
    }
}

/// Checks that the Git user and password are set together, and that webhooks have a secret.
fn repository(settings: &Settings, problems: &mut Vec<Problem>) {
    let has = |key: &str| settings.optional_text(key).is_some();
    let hooks = !settings.addresses("gitops.webhook_listen").is_empty();
    let needs = [
        (hooks, "gitops.webhook_listen", "gitops.webhook_secret_file"),
        (has("gitops.user"), "gitops.user", "gitops.password_file"),
        (has("gitops.password_file"), "gitops.password_file", "gitops.user"),
    ];
    for (_, key, other) in needs.into_iter().filter(|(is_set, _, other)| *is_set && !has(other)) {
        let message = format!("also requires {other}");
        problems.push(origin(settings, key).problem(key.to_owned(), message));
    }
}

/// Checks that required signatures have a trusted key. Also rejects keys without
/// `require_signature`, which would only appear to have an effect.
fn signatures(settings: &Settings, problems: &mut Vec<Problem>) {
    let (require, keys) = ("packs.require_signature", "packs.trusted_keys");
    let (error_key, message) = match (settings.bool(require), settings.texts(keys).is_empty()) {
        (true, true) => {
            (require, format!("also requires {keys}: no pack can be applied without a trusted key"))
        }
        (false, false) if !settings.is_explicit(require) => {
            (keys, format!("has no effect without {require} = true"))
        }
        _ => return,
    };
    problems.push(origin(settings, error_key).problem(error_key.to_owned(), message));
}

/// Checks that the overlay range fits several subnets and does not contain this node's addresses.
fn subnets(settings: &Settings, problems: &mut Vec<Problem>) {
    let cidr = settings.net("overlay.cidr");
    let length = settings.integer("overlay.subnet_len").unwrap_or_default();
    let prefix = i64::from(cidr.prefix_len());
    let explicit_key = |key: &'static str, other: &'static str| match origin(settings, key) {
        Origin::Default => other,
        _ => key,
    };
    if length <= prefix {
        let error_key = explicit_key("overlay.subnet_len", "overlay.cidr");
        let message = format!(
            "subnets of /{length} do not fit into overlay.cidr \"{cidr}\": overlay.subnet_len must \
             be at least {}",
            prefix + 1
        );
        problems.push(origin(settings, error_key).problem(error_key.to_owned(), message));
    }
    // The default range needs no check: on a conflict, the first node picks another one.
    if matches!(origin(settings, "overlay.cidr"), Origin::Default) {
        return;
    }
    for key in ["node.ips", "overlay.public_address"] {
        let single = settings.optional_text(key).map(str::to_owned).into_iter();
        let all = settings.texts(key).iter().cloned().chain(single);
        for ip in all.filter_map(|ip| ip.parse::<Ipv4Addr>().ok()) {
            if cidr.contains(&ip) {
                let message = format!(
                    "overlay.cidr \"{cidr}\" contains \"{ip}\" of {key}, an address of this \
                     machine; choose a range that is not in use, e.g. \"10.213.0.0/16\""
                );
                let error_key = "overlay.cidr";
                problems.push(origin(settings, error_key).problem(error_key.to_owned(), message));
            }
        }
    }
}

fn remote_etcd(settings: &Settings, problems: &mut Vec<Problem>) {
    for (index, address) in settings.addresses("etcd.listen").iter().enumerate() {
        if !address.ip().is_loopback() {
            let message = format!(
                "\"{address}\" is reachable from other machines without a certificate; use \
                 \"127.0.0.1:{}\"",
                address.port()
            );
            let name = format!("etcd.listen[{index}]");
            problems.push(origin(settings, "etcd.listen").problem(name, message));
        }
    }
}

fn collisions(settings: &Settings, problems: &mut Vec<Problem>) {
    let mut bound: Vec<(String, SocketAddr)> = Vec::new();
    for key in [
        "api.listen",
        "cluster.listen",
        "telemetry.listen",
        "etcd.listen",
        "gitops.webhook_listen",
        "dashboard.listen",
    ] {
        for (index, address) in settings.addresses(key).iter().enumerate() {
            let name = format!("{key}[{index}]");
            if let Some((other_name, other)) = bound.iter().find(|(_, a)| overlap(*a, *address)) {
                let why = if other.ip() == address.ip() {
                    ""
                } else if address.is_ipv6() || other.is_ipv6() {
                    " ([::] is every address, IPv4 included)"
                } else {
                    " (0.0.0.0 is every IPv4 address)"
                };
                let message = format!(
                    "\"{address}\" collides with {other_name} \"{other}\"{why}; use another port"
                );
                // Report the error at an explicitly set key, if there is one.
                let other_key = other_name.split('[').next().unwrap_or_default();
                let (at, error_key) = match origin(settings, key) {
                    Origin::Default => (origin(settings, other_key), other_key.to_owned()),
                    written => (written, name.clone()),
                };
                let message = if error_key == name {
                    message
                } else {
                    format!("\"{other}\" collides with {name} \"{address}\"{why}; use another port")
                };
                problems.push(at.problem(error_key, message));
            }
            bound.push((name, *address));
        }
    }
}

/// Returns whether two listen addresses conflict. `[::]` also covers IPv4.
fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |wide: IpAddr, narrow: IpAddr| match wide {
        IpAddr::V6(v6) if v6.is_unspecified() => true,
        IpAddr::V4(v4) if v4.is_unspecified() => narrow.is_ipv4(),
        wide => wide == narrow,
    };
    a.port() == b.port() && a.port() != 0 && (covers(a.ip(), b.ip()) || covers(b.ip(), a.ip()))
}

fn remote_telemetry(settings: &Settings, problems: &mut Vec<Problem>) {
    if settings.bool("telemetry.allow_remote") {
        return;
    }
    for (index, address) in settings.addresses("telemetry.listen").iter().enumerate() {
        if !address.ip().is_loopback() {
            let message = format!(
                "\"{address}\" is reachable from other machines without a certificate; use \
                 \"127.0.0.1:{}\" or set allow_remote = true",
                address.port()
            );
            let name = format!("telemetry.listen[{index}]");
            problems.push(origin(settings, "telemetry.listen").problem(name, message));
        }
    }
}

fn lifetimes(settings: &Settings, problems: &mut Vec<Problem>) {
    let authority = settings.duration("certificates.authority");
    for key in ["certificates.node", "certificates.user"] {
        let lifetime = settings.duration(key);
        if lifetime > authority {
            // Report the error at the explicitly set key, not at a default.
            let error_key = match origin(settings, key) {
                Origin::Default => "certificates.authority",
                _ => key,
            };
            let message = format!(
                "{key} (\"{}\") must not be longer than certificates.authority (\"{}\")",
                format_duration(lifetime),
                format_duration(authority)
            );
            problems.push(origin(settings, error_key).problem(error_key.to_owned(), message));
        }
    }
}

/// Returns the `host:port` advertised to other nodes, or `None` if there is no listener.
pub(crate) fn peer_address(settings: &Settings) -> Option<String> {
    let listen = settings.addresses("cluster.listen");
    let first = listen.first()?;
    if let Some(address) = settings.optional_text("cluster.address") {
        return Some(address.to_owned());
    }
    let domain = settings.texts("node.domains").iter().find(|domain| !domain.starts_with("*."));
    let ips = settings.texts("node.ips").iter().filter_map(|ip| ip.parse::<IpAddr>().ok());
    let host = domain
        .cloned()
        .or_else(|| ips.filter(|ip| !ip.is_loopback()).map(|ip| ip.to_string()).next())
        .unwrap_or_else(|| {
            let dialled = match first.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
                IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
                ip => ip,
            };
            dialled.to_string()
        });
    Some(join_host_port(&host, first.port()))
}

/// Checks that a node joining a remote cluster is reachable from other machines.
fn reachable(settings: &Settings, problems: &mut Vec<Problem>) {
    let join = settings.texts("cluster.join");
    let remote = join.iter().find(|url| !is_loopback_address(url.trim_start_matches("https://")));
    let Some(remote) = remote else { return };
    let listen = settings.addresses("cluster.listen");
    let error_key = |key: &'static str| match origin(settings, key) {
        Origin::Default => "cluster.join",
        _ => key,
    };
    let mut fault = |key: &str, message: String| {
        problems.push(origin(settings, key).problem(key.to_owned(), message));
    };
    if listen.iter().all(|address| address.ip().is_loopback()) {
        let what = if listen.is_empty() { "nowhere" } else { "on this machine only" };
        fault(
            error_key("cluster.listen"),
            format!(
                "to join \"{remote}\", the node must be reachable from other nodes, but it listens {what}; set \
                 cluster.listen, e.g. [\"[::]:9212\"]"
            ),
        );
    } else if let Some(address) =
        peer_address(settings).filter(|address| is_loopback_address(address))
    {
        fault(
            error_key("cluster.address"),
            format!(
                "cannot join \"{remote}\": other nodes cannot reach this one at \"{address}\"; set cluster.address, \
                 node.domains or node.ips"
            ),
        );
    }
}

/// Returns whether `host:port` is a loopback address.
fn is_loopback_address(address: &str) -> bool {
    // Port 0 means that the listener's port is not chosen yet.
    let address = address.strip_suffix(":0").unwrap_or(address);
    host_and_port(address).is_some_and(|(host, _)| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

fn worker(settings: &Settings, problems: &mut Vec<Problem>) {
    let joins = !settings.texts("cluster.join").is_empty()
        || settings.optional_text("cluster.token_file").is_some();
    if settings.text("cluster.role") == "worker" && !joins {
        let message = "\"worker\" is only for nodes that join a cluster, because the first node must be a voter; set \
            cluster.join or cluster.token_file";
        problems.push(
            origin(settings, "cluster.role").problem("cluster.role".to_owned(), message.to_owned()),
        );
    }
}

fn timing(settings: &Settings, problems: &mut Vec<Problem>) {
    for (long, factor, short) in [
        ("cluster.election_timeout", 3, "cluster.heartbeat"),
        ("cluster.down_after", 2, "cluster.election_timeout"),
    ] {
        let (length, minimum) = (settings.duration(long), settings.duration(short) * factor);
        if length < minimum {
            let error_key = match origin(settings, long) {
                Origin::Default => short,
                _ => long,
            };
            let message = format!(
                "{long} (\"{}\") must be at least {factor} times {short}: \"{}\" or more",
                format_duration(length),
                format_duration(minimum)
            );
            problems.push(origin(settings, error_key).problem(error_key.to_owned(), message));
        }
    }
}

fn origin<'a>(settings: &'a Settings, key: &str) -> &'a Origin {
    settings.get(key).map_or(&Origin::Default, |setting| &setting.origin)
}
