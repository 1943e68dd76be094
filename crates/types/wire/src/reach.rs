//! Checks whether members can reach a host before it joins.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to probe the cluster ports of a host on which `smrmgr prepare` is listening.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReachRequest {
    /// The candidate addresses of the host; at most 16.
    pub addresses: Vec<IpAddr>,
    /// The text that the host answers with, 32 hexadecimal digits.
    pub nonce: String,
    /// Name of the member that probes; the node that receives the request when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// The results of one member's probes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReachResponse {
    /// Name of the member that probed.
    pub node: String,
    /// One result per address and port, in the order of the addresses.
    pub results: Vec<ReachResult>,
}

/// The result of probing one port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReachResult {
    /// The address that was probed.
    pub address: IpAddr,
    /// The port that was probed.
    pub port: u16,
    /// Whether the port is a UDP port.
    pub udp: bool,
    /// What happened.
    pub outcome: ReachOutcome,
}

/// What a probe found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReachOutcome {
    /// The host answered with the nonce.
    Answered,
    /// Something answered, but not with the nonce: another host or program has this address and port.
    Other,
    /// The connection was refused.
    Refused,
    /// There is no route, or a firewall rejected the packet.
    Unreachable,
    /// Nothing answered in time.
    Silent,
}
