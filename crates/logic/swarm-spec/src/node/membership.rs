//! The requests of `docker swarm init` and `join`.

use std::net::{IpAddr, Ipv6Addr};

use serde_json::Value;
use smr_model::Availability;

use super::{
    Refusal, SWARM_PORT,
    cluster::{Settings, SwarmSpec, autolock, in_configuration, is_changed},
    host_of, parse_availability, text, with_port,
};

/// Maximum number of managers that a join request may name.
const MAX_MANAGERS: usize = 16;

/// The options that `init` and `join` share.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeOptions {
    /// The IP address or interface at which other nodes reach this one; `None` to detect it.
    pub advertise: Option<String>,
    /// The IP address or interface to listen on; `None` for all.
    pub listen: Option<String>,
    /// The availability that the node starts with.
    pub availability: Availability,
    /// Warnings about settings that have no effect.
    pub warnings: Vec<String>,
}

impl NodeOptions {
    /// Parses the options from an `init` or `join` request.
    pub fn parse(request: &Value) -> Result<Self, Refusal> {
        let mut warnings = Vec::new();
        let advertise = own_host(request, "AdvertiseAddr", &mut warnings)?;
        let listen = own_host(request, "ListenAddr", &mut warnings)?;
        let is_wildcard = |it: &str| it.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        if advertise.is_some_and(is_wildcard) {
            return Err(Refusal::Invalid(
                "advertise address must be a non-zero IP address or network interface (with optional port number)"
                    .to_owned(),
            ));
        }
        if !["", advertise.unwrap_or_default()].contains(&text(&request["DataPathAddr"])) {
            return Err(in_configuration("the data path address", "overlay.public_address"));
        }
        Ok(Self {
            advertise: advertise.map(str::to_owned),
            listen: listen.filter(|it| !is_wildcard(it)).map(str::to_owned),
            availability: match text(&request["Availability"]) {
                "" => Availability::Active,
                text => parse_availability(text)?,
            },
            warnings,
        })
    }
}

/// Parses the options that are specific to `init`.
pub fn parse_init(request: &Value, settings: &Settings) -> Result<SwarmSpec, Refusal> {
    if request["ForceNewCluster"] == true {
        return Err(Refusal::Unsupported(
            "to continue a cluster that has lost its quorum, stop this node and run `smr recover`"
                .to_owned(),
        ));
    }
    if request["AutoLockManagers"] == true {
        return Err(autolock());
    }
    if request["DefaultAddrPool"].get(0).is_some() {
        return Err(in_configuration("the address pool", "overlay.cidr"));
    }
    // The client sends 24 if the option is not given.
    let length = &request["SubnetSize"];
    if *length != 24 && is_changed(length, settings.subnet_len.into()) {
        return Err(in_configuration("the size of subnets", "overlay.subnet_len"));
    }
    if is_changed(&request["DataPathPort"], settings.overlay_port.into()) {
        return Err(in_configuration("the data path port", "overlay.port"));
    }
    SwarmSpec::parse(&request["Spec"], settings)
}

/// Returns the control API endpoints to try when joining, in order. `known` lists the endpoints in
/// the join token.
///
/// The token's endpoints come first, because their hosts are in the managers' certificates. A host
/// that appears only in the request may have joined after the token was created; it is tried on the
/// port of the token's first endpoint.
pub fn join_endpoints(request: &Value, known: &[String]) -> Result<Vec<String>, Refusal> {
    let named = request["RemoteAddrs"].as_array().into_iter().flatten();
    let named: Vec<&str> = named.map(|it| host_of(text(it))).collect();
    if !(1..=MAX_MANAGERS).contains(&named.len()) || !named.iter().all(|it| is_host(it)) {
        let message = format!("1 to {MAX_MANAGERS} addresses of managers are required to join");
        return Err(Refusal::Invalid(message));
    }
    let host = |url: &str| host_of(url.trim_start_matches("https://")).to_owned();
    let port = known.first().and_then(|url| url.rsplit(':').next()?.parse().ok());
    let (mut endpoints, others): (Vec<String>, Vec<String>) =
        known.iter().cloned().partition(|url| named.contains(&host(url).as_str()));
    endpoints.extend(others);
    let unknown = named.iter().filter(|it| !known.iter().any(|url| host(url) == **it));
    endpoints.extend(unknown.filter_map(|it| Some(format!("https://{}", with_port(it, port?)))));
    Ok(endpoints)
}

/// Returns the host of the address in `field`, which refers to this node. Swarm's default port stands
/// for the ports in `smr.toml`. Any other is reported: a node has two, and join tokens carry them.
fn own_host<'a>(
    request: &'a Value,
    field: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<&'a str>, Refusal> {
    let address = text(&request[field]);
    let host = host_of(address);
    if !host.is_empty() && !is_host(host) {
        return Err(Refusal::Invalid(format!("`{field}` must be an IP address or an interface")));
    }
    if address.trim_matches(['[', ']']) != host && address != with_port(host, SWARM_PORT) {
        let port = address.rsplit(':').next().and_then(|it| it.parse::<u16>().ok());
        let port =
            port.ok_or_else(|| Refusal::Invalid(format!("`{field}` has an invalid port")))?;
        warnings.push(format!(
            "the port {port} in {field} has no effect: set `api.listen` and `cluster.listen` in smr.toml"
        ));
    }
    Ok(Some(host).filter(|it| !it.is_empty()))
}

fn is_host(text: &str) -> bool {
    let is_name = text.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
    (is_name && (1..=253).contains(&text.len())) || text.parse::<Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_are_read_with_and_without_the_default_port() {
        let parse =
            |it| NodeOptions::parse(&json!({"AdvertiseAddr": it, "ListenAddr": "[::]:2377"}));
        for (address, host) in [
            ("192.0.2.1:2377", "192.0.2.1"),
            ("eth0", "eth0"),
            ("fd00::1", "fd00::1"),
            ("[fd00::1]:2377", "fd00::1"),
        ] {
            let options = parse(address).unwrap();
            assert_eq!((options.advertise.as_deref(), options.listen), (Some(host), None));
        }
        assert!(parse("192.0.2.1:2377").unwrap().warnings.is_empty());
        assert!(parse("192.0.2.1:7777").unwrap().warnings[0].contains("port 7777"));
        assert!(matches!(parse("192.0.2.1:x"), Err(Refusal::Invalid(_))));
        assert!(matches!(parse("0.0.0.0"), Err(Refusal::Invalid(_))));
        assert!(matches!(parse("a/b"), Err(Refusal::Invalid(_))));
    }

    #[test]
    fn the_named_manager_is_asked_first_on_the_port_in_the_token() {
        let known = ["https://a:2443".to_owned(), "https://b:3443".to_owned()];
        let endpoints = join_endpoints(&json!({"RemoteAddrs": ["c", "b:2377"]}), &known);
        assert_eq!(endpoints.unwrap(), ["https://b:3443", "https://a:2443", "https://c:2443"]);
        assert!(join_endpoints(&json!({"RemoteAddrs": []}), &known).is_err());
    }
}
