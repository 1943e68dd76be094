//! Translates the legacy and current flags of `smrmgr start` to configuration keys.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use smr_cli_runtime::{
    args::{ManagerStartArgs, OverrideArgs},
    error::Error,
};
use smr_config::{Config, Host, Override};
use smr_pki::{Context, ContextStore};

use crate::node;

/// Default listen addresses of a public node, for the control API and for peers.
const PUBLIC_API_LISTEN: &str = "0.0.0.0:1443";
const PUBLIC_PEER_LISTEN: &str = "0.0.0.0:9212";

/// Returns the overrides that the flags add to the base configuration.
pub(super) fn overrides(
    args: &ManagerStartArgs,
    base: &Config,
    host: &Host,
) -> Result<Vec<Override>, Error> {
    overrides_with_source_address(args, base, host, source_address)
}

/// Returns the local source address for reaching `target`. No packet is sent to it.
fn source_address(target: &str) -> Option<IpAddr> {
    let targets = target.trim_start_matches("https://").to_socket_addrs().ok()?;
    let source_for = |target: SocketAddr| {
        let unspecified: IpAddr =
            if target.is_ipv4() { [0, 0, 0, 0].into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((unspecified, 0)).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    targets.into_iter().find_map(source_for)
}

fn overrides_with_source_address(
    args: &ManagerStartArgs,
    base: &Config,
    host: &Host,
    own_address: impl Fn(&str) -> Option<IpAddr>,
) -> Result<Vec<Override>, Error> {
    let mut flags = OverrideArgs {
        name: args.name.clone(),
        domains: args.domain.iter().cloned().collect(),
        listen: args.endpoint.iter().map(|endpoint| listen_address(endpoint)).collect(),
        token_file: args.token_file.clone(),
        workers: None,
        option: args.option.clone(),
        ..OverrideArgs::default()
    };
    // `-a` is the node name in old scripts and its address in newer ones. `-i` is the address in
    // old scripts and an optional image in newer ones.
    if let Some(address) = &args.address {
        match address.parse::<IpAddr>() {
            Ok(_) => flags.ips.push(address.clone()),
            Err(_) if flags.name.is_none() => flags.name = Some(address.clone()),
            Err(_) => {
                return Err(Error::usage(
                    format!("`{address}` is not an IP address"),
                    "the name is already set by `-n`",
                ));
            }
        }
    }
    flags.ips.extend(args.image.iter().filter(|image| image.parse::<IpAddr>().is_ok()).cloned());
    // In old scripts `-c` is the address to connect to, which is no longer needed.
    let texts = args.client_args.iter().filter(|text| !text.starts_with("https://"));
    for text in texts.chain(&args.extra) {
        client_args(text, &mut flags)?;
    }
    // `-p` is the peer port in old scripts and a peer's address in newer ones.
    let mut peer = args.peer.as_deref();
    if let Some(port) = peer.and_then(|peer| peer.parse::<u16>().ok()) {
        flags.cluster_listen = vec![format!("0.0.0.0:{port}")];
        peer = None;
    }
    if let Some(target) = join_target(args, peer, base)? {
        // Unless an address is configured, advertise the source address used to reach the target.
        let hosts = flags.domains.iter().chain(&flags.ips).map(String::as_str);
        let has_address =
            hosts.chain([host_of(&base.cluster.address)]).any(|host| !is_loopback_host(host));
        if !has_address && !is_loopback_host(host_of(&target)) {
            let source = own_address(&target).filter(|address| !address.is_loopback());
            flags.ips.extend(source.map(|address| address.to_string()));
        }
        flags.join.push(target);
    }
    listen_publicly(args, base, host, &mut flags);
    name_from_domain(base, &mut flags);
    node::overrides(&flags)
}

/// Makes the node listen on all interfaces if it has an external name or address, or joins a remote
/// cluster. Explicit listen addresses are kept.
fn listen_publicly(args: &ManagerStartArgs, base: &Config, host: &Host, flags: &mut OverrideArgs) {
    let is_public = args.domain.as_deref().is_some_and(|domain| !is_loopback_host(domain))
        || flags.ips.iter().any(|ip| !is_loopback_host(ip))
        || flags.join.iter().any(|url| !is_loopback_host(host_of(url)));
    if !is_public {
        return;
    }
    let defaults = Config::defaults(host);
    if flags.listen.is_empty() && base.api.listen == defaults.api.listen {
        flags.listen.push(PUBLIC_API_LISTEN.to_owned());
    }
    if flags.cluster_listen.is_empty() && base.cluster.listen == defaults.cluster.listen {
        flags.cluster_listen.push(PUBLIC_PEER_LISTEN.to_owned());
    }
}

/// Names an unnamed node after the first label of its domain.
fn name_from_domain(base: &Config, flags: &mut OverrideArgs) {
    if flags.name.is_some() || base.node.is_named {
        return;
    }
    let domain = flags.domains.iter().find(|domain| !is_loopback_host(domain));
    let label = domain.and_then(|domain| domain.split('.').next());
    flags.name = label.filter(|label| !matches!(*label, "" | "*")).map(str::to_lowercase);
}

/// Returns the address of the cluster to join, from `-j host:port`, `-j -p URL`, or `-j` with the
/// active context. With a token, no address is needed.
fn join_target(
    args: &ManagerStartArgs,
    peer: Option<&str>,
    base: &Config,
) -> Result<Option<String>, Error> {
    let target = match args.join.as_deref() {
        // `JOIN_CLUSTER` in the environment is `true` or `false`.
        None | Some("false") => return Ok(None),
        Some("" | "true") => peer,
        Some(target) => Some(target),
    };
    if let Some(target) = target {
        return Ok(Some(normalize_url(target)));
    }
    let has_token = args.token_file.is_some()
        || base.cluster.token_file.is_some()
        || std::env::var_os(node::TOKEN_VARIABLE).is_some();
    if has_token || !base.cluster.join.is_empty() {
        return Ok(None);
    }
    match ContextStore::open(&base.contexts.dir).current() {
        Ok(context) => Ok(Some(context.api_url().to_owned())),
        Err(smr_pki::ContextError::NoActive) => Err(Error::NoJoinCredentials),
        Err(err) => Err(err.into()),
    }
}

/// Normalises a target to `https://host:port`. Like the original simplecontainer, accepts a bare
/// address or `http://`. Invalid targets are left for configuration validation to reject.
fn normalize_url(target: &str) -> String {
    match Context::new("peer", target.trim(), String::new().into()) {
        Ok(context) => context.api_url().to_owned(),
        Err(_) if target.contains("://") => target.to_owned(),
        Err(_) => format!("https://{target}"),
    }
}

/// Extracts the host from `https://host:port`.
fn host_of(url: &str) -> &str {
    let address = url.trim_start_matches("https://");
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Parses nested flags, as in `-c "--port.control 127.0.0.1:1443 --port.overlay 127.0.0.1:9212"`.
fn client_args(text: &str, flags: &mut OverrideArgs) -> Result<(), Error> {
    let invalid = |what: String| {
        Error::usage(
            what,
            "only `--port.control IP:PORT` and `--port.overlay IP:PORT` are supported; set everything else in smr.toml",
        )
    };
    let words = shell_words::split(text).map_err(|err| invalid(format!("`{text}`: {err}")))?;
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let (flag, value) = match word.split_once('=') {
            Some((flag, value)) => (flag.to_owned(), Some(value.to_owned())),
            None => (word, words.next()),
        };
        let value = value.ok_or_else(|| invalid(format!("`{flag}` needs a value")))?;
        match flag.as_str() {
            "--port.control" | "--listen" => flags.listen = vec![listen_address(&value)],
            "--port.overlay" | "--overlayport" => {
                flags.cluster_listen = vec![listen_address(&value)]
            }
            // Ignored: the store has no external clients.
            "--port.etcd" => {}
            _ => return Err(invalid(format!("unknown flag `{flag}` in `{text}`"))),
        }
    }
    Ok(())
}

/// Converts the forms of old scripts (`localhost:1443`, `:1443`, `1443`) to a socket address.
fn listen_address(address: &str) -> String {
    if let Some(port) = address.strip_prefix("localhost:") {
        return format!("127.0.0.1:{port}");
    }
    let port = address.strip_prefix(':').unwrap_or(address);
    match (address.parse::<SocketAddr>(), port.parse::<u16>()) {
        (Err(_), Ok(port)) => format!("0.0.0.0:{port}"),
        _ => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser as _;
    use jiff::Timestamp;
    use smr_pki::{Authority, Role, Subject};

    use super::*;
    use smr_cli_runtime::args::{ManagerCommand, Smrmgr};

    /// A stub for the local source address lookup.
    fn way(target: &str) -> Option<IpAddr> {
        target.starts_with("https://10.0.0.1:").then(|| [10, 0, 0, 2].into())
    }

    fn keys_at(home: &Path, line: &str) -> Result<Vec<String>, String> {
        let host = Host { hostname: "host".to_owned(), home: home.to_owned() };
        let words = shell_words::split(line).unwrap();
        let parsed = Smrmgr::try_parse_from(words).map_err(|err| err.to_string())?;
        match parsed.command {
            ManagerCommand::Start(args) => {
                overrides_with_source_address(&args, &Config::defaults(&host), &host, way)
                    .map(|keys| {
                        keys.into_iter().map(|o| format!("{}={}", o.key, o.value)).collect()
                    })
                    .map_err(|err| err.to_string())
            }
            _ => unreachable!(),
        }
    }

    fn keys(line: &str) -> Result<Vec<String>, String> {
        keys_at(Path::new("/nonexistent"), line)
    }

    fn are(line: &str, expected: &[&str]) {
        assert_eq!(keys(line).unwrap(), expected, "{line}");
    }

    #[test]
    fn legacy_and_newer_flags_set_the_same_keys() {
        are(
            "smrmgr start -a smr-agent-1 -d smr.example.com",
            &[
                "node.name=smr-agent-1",
                "node.domains=smr.example.com",
                "api.listen=0.0.0.0:1443",
                "cluster.listen=0.0.0.0:9212",
            ],
        );
        are(
            "smrmgr start -a smr-agent-1 -e localhost:1443",
            &["node.name=smr-agent-1", "api.listen=127.0.0.1:1443"],
        );
        are(
            r#"smrmgr start -c "--port.control 127.0.0.1:1443 --port.overlay 127.0.0.1:9212""#,
            &["api.listen=127.0.0.1:1443", "cluster.listen=127.0.0.1:9212"],
        );
        are(
            "smrmgr start -n n1 -a 10.0.0.1",
            &[
                "node.name=n1",
                "node.ips=10.0.0.1",
                "api.listen=0.0.0.0:1443",
                "cluster.listen=0.0.0.0:9212",
            ],
        );
        are(
            r#"smrmgr start -d a.example.com -c "--port.control :2443" -p 9300 -x "--port.etcd 1""#,
            &[
                "node.name=a",
                "node.domains=a.example.com",
                "api.listen=0.0.0.0:2443",
                "cluster.listen=0.0.0.0:9300",
            ],
        );
        are("smrmgr start -d localhost", &["node.domains=localhost"]);
        are("smrmgr start", &[]);
    }

    #[test]
    fn every_form_of_joining_names_the_same_peer() {
        let joined = [
            "node.name=node-2",
            "node.domains=node-2.example.com",
            "api.listen=0.0.0.0:1443",
            "cluster.join=https://node-1.example.com:1443",
            "cluster.listen=0.0.0.0:9212",
        ];
        let node_2 = "smrmgr start -d node-2.example.com";
        are(&format!("{node_2} -j -p https://node-1.example.com:1443"), &joined);
        are(&format!("{node_2} -j node-1.example.com:1443"), &joined);
        let mut named = joined;
        named[0] = "node.name=smr-agent-2";
        let old = "smrmgr start -a smr-agent-2 -d node-2.example.com -j node-1.example.com:1443";
        are(old, &named);
        are("smrmgr start --token-file /t -j", &["cluster.token_file=/t"]);
        for peer in ["10.0.0.1", "http://10.0.0.1:1443", "https://10.0.0.1/"] {
            are(
                &format!("smrmgr start -n n2 -j -p {peer}"),
                &[
                    "node.name=n2",
                    "node.ips=10.0.0.2",
                    "api.listen=0.0.0.0:1443",
                    "cluster.join=https://10.0.0.1:1443",
                    "cluster.listen=0.0.0.0:9212",
                ],
            );
        }
    }

    #[test]
    fn a_lone_j_joins_the_cluster_of_the_active_context() {
        let home = tempfile::tempdir().unwrap();
        let err = keys_at(home.path(), "smrmgr start -j").unwrap_err();
        assert_eq!(err, "joining a cluster requires a context for that cluster or a join token");
        let day = std::time::Duration::from_hours(24);
        let authority = Authority::create(day, Timestamp::now()).unwrap();
        let subject = Subject::user("me", Role::Admin).unwrap();
        let bundle = authority.issue(&subject, day, Timestamp::now()).unwrap().bundle();
        let store = ContextStore::open(home.path().join(".smrctl/contexts"));
        store.save(&Context::new("c", "https://node-1.example.com:1443", bundle).unwrap()).unwrap();
        store.switch("c").unwrap();
        let keys = keys_at(home.path(), "smrmgr start -n n2 -j").unwrap();
        let expected = [
            "node.name=n2",
            "api.listen=0.0.0.0:1443",
            "cluster.join=https://node-1.example.com:1443",
            "cluster.listen=0.0.0.0:9212",
        ];
        assert_eq!(keys, expected);
        let here = keys_at(home.path(), "smrmgr start -j localhost:2443").unwrap();
        assert_eq!(here, ["cluster.join=https://localhost:2443"]);
    }

    #[test]
    fn invalid_flags_are_rejected() {
        assert_eq!(keys("smrmgr start -n a -a b"), Err("`b` is not an IP address".into()));
        assert_eq!(
            keys(r#"smrmgr start -c "--bogus 1""#),
            Err("unknown flag `--bogus` in `--bogus 1`".into())
        );
        assert_eq!(
            keys(r#"smrmgr start -c "--port.control""#),
            Err("`--port.control` needs a value".into())
        );
    }
}
