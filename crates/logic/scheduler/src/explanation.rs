//! Per-node explanation of a replica's placement.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::Reason;

/// An explanation of a replica's placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The replica, for example `containers/shop/shop-web-1`.
    pub replica: String,
    /// The placement rule that applies, for example `strategy binpack` or `spread uniform: node 2`.
    pub rule: String,
    /// Id of the node that the replica is assigned to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The reason the replica is pending or waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// All nodes: first those that fit, best first, then the rejected ones by id.
    pub nodes: Vec<NodeVerdict>,
}

/// The scheduler's evaluation of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeVerdict {
    /// Id of the node.
    pub id: u64,
    /// Name of the node.
    pub name: String,
    /// Whether the replica is assigned to this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub chosen: bool,
    /// The filters that reject this node. The node fits if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<Refused>,
    /// The ranking factors of a node that fits, for example `1 preference broken, 2 other of its
    /// replicas, 5 replicas, 40 % reserved`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub score: String,
}

/// A filter that rejects a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Refused {
    /// Name of the filter: `health`, `engine`, `availability`, `spread`, `constraint`, `platform`,
    /// `volume`, `affinity`, `maxPerNode`, `port`, `cpu` or `memory`.
    pub filter: String,
    /// The reason, for example `lacks memory (need 10 GiB, free 2 GiB)`.
    pub message: String,
}

impl fmt::Display for Explanation {
    /// Writes one line for the replica and one per node.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.replica, self.rule)?;
        if let Some(reason) = &self.reason {
            write!(f, "; {}", reason.message)?;
        }
        for node in &self.nodes {
            let marker = if node.chosen { '*' } else { ' ' };
            write!(f, "\n{marker} {} ({}): ", node.name, node.id)?;
            if node.refused.is_empty() {
                write!(f, "fits: {}", node.score)?;
            } else {
                let why: Vec<&str> = node.refused.iter().map(|it| it.message.as_str()).collect();
                f.write_str(&why.join("; "))?;
            }
        }
        Ok(())
    }
}
