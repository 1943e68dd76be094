//! The addresses of members: their syntax, their reachability, and the certificate names they need.

use std::net::{IpAddr, Ipv6Addr};

use smr_control::{ClusterError, Error};
use smr_model::Member;
use smr_pki::Subject;
use smr_wire::JoinRequest;

/// Returns the certificate subject of a member: its name and addresses.
pub(crate) fn subject(request: &JoinRequest, member: &Member) -> Result<Subject, Error> {
    if member.restricted {
        return Ok(Subject::worker(&member.name, member.id)?);
    }
    let (mut domains, mut ips) = (request.domains.clone(), request.ips.clone());
    for address in [member.peer.as_str(), member.api.trim_start_matches("https://")] {
        let Some(host) = host_of(address) else { continue };
        match host.parse() {
            Ok(ip) => ips.push(ip),
            Err(_) => domains.push(host.to_owned()),
        }
    }
    Ok(Subject::member(&member.name, member.id, &domains, &ips)?)
}

/// Returns the host part of `host:port`.
fn host_of(address: &str) -> Option<&str> {
    let host = address.trim_end_matches('/').rsplit_once(':')?.0;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (!host.is_empty()).then_some(host)
}

/// Returns whether the text is `host:port`.
pub(crate) fn is_address(text: &str) -> bool {
    let port = text.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let is_host = |host: &str| {
        if text.starts_with('[') {
            return host.parse::<Ipv6Addr>().is_ok();
        }
        host.len() <= 253 && host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    port.is_some_and(|port| port > 0) && host_of(text).is_some_and(is_host)
}

/// Returns whether the text is `https://host:port`.
pub(crate) fn is_api_url(text: &str) -> bool {
    text.strip_prefix("https://")
        .is_some_and(|rest| is_address(rest.strip_suffix('/').unwrap_or(rest)))
}

/// Rejects a restricted worker's addresses if they are invalid, or those of another member.
pub(crate) fn check_own_addresses(worker: &Member, members: &[Member]) -> Result<(), Error> {
    let is_taken = members.iter().any(|other| other.id != worker.id && other.peer == worker.peer);
    if !is_taken && is_address(&worker.peer) && (worker.api.is_empty() || is_api_url(&worker.api)) {
        return Ok(());
    }
    Err(Error::Parameter {
        name: "peer",
        value: worker.peer.chars().take(80).collect(),
        allowed: "a `host:port` that no other member has".to_owned(),
    })
}

/// Rejects a mix of loopback and other peer addresses. Loopback works only if all nodes share one
/// machine.
pub(crate) fn check_reachable(peer: &str, members: &[Member]) -> Result<(), Error> {
    let is_local = |address: &str| {
        host_of(address).is_some_and(|host| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        })
    };
    let mut members = members.iter().filter(|member| !member.peer.is_empty());
    match members.find(|member| is_local(&member.peer) != is_local(peer)) {
        None => Ok(()),
        Some(other) if is_local(peer) => Err(Error::Parameter {
            name: "peer",
            value: peer.to_owned(),
            allowed: format!(
                "an address that other machines can reach (`cluster.address` of the new node), because `{}` has such \
                 an address",
                other.name
            ),
        }),
        Some(Member { name, peer, .. }) => {
            Err(ClusterError::NodeOnLoopback { name: name.clone(), peer: peer.clone() }.into())
        }
    }
}
