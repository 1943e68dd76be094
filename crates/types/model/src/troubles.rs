//! What a node sees going wrong, and no stored state shows.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The present troubles of one node. It writes them when one begins or ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTroubles {
    /// At most [`MAX_ITEMS`](Self::MAX_ITEMS).
    pub items: Vec<Trouble>,
}

/// One thing that does not work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// What does not work.
    pub subject: TroubleSubject,
    /// When the node first saw it.
    pub since: Timestamp,
    /// What the node saw.
    pub message: String,
}

/// What a [`Trouble`] is about. If a node has too many, the later variants are left out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum TroubleSubject {
    /// The node cannot serve a port that it should.
    Port {
        /// Number and protocol, as in `80/tcp`.
        port: String,
        /// The services behind it, as `GROUP/NAME`.
        services: Vec<String>,
    },
    /// The cluster has routes, and the node accepts no connection for them. The cause has its own trouble.
    NoVisitors,
    /// The node's `cluster.token_file` is for another cluster, which it cannot join while it has this one's state.
    JoinToken,
    /// The host has lost a setting that its containers or their clients need.
    Host {
        /// What it has lost, such as `forwarding`.
        setting: String,
    },
    /// Nearly all requests that the node's proxy got for a route have failed.
    Route {
        /// The service that has the route, as `GROUP/NAME`.
        service: String,
        /// Host and path.
        route: String,
        /// Whether it leads to a `target` instead of the service's replicas.
        is_external: bool,
    },
    /// A container that is not the cluster's has the image of a replica, and writes to its data.
    SecondWriter {
        /// The replica's service, as `GROUP/NAME`.
        service: String,
    },
    /// For a replica, the engine resolves the name of a service in its project to another project's container.
    ShadowedName {
        /// The service whose name it is, as `GROUP/NAME`.
        service: String,
    },
    /// The overlay has no path to another node, not even through a relay.
    Overlay {
        /// The other node.
        peer: u64,
    },
    /// A manager cannot connect to a voter. The leader reports it, since that manager may be unable to write.
    Connection {
        /// The manager.
        from: u64,
        /// The voter.
        to: u64,
    },
    /// A member does not keep up with the leader, which reports it.
    Lag {
        /// The member.
        node: u64,
    },
    /// A node answers its peers, but not on its control API. The leader reports it, and the voters that of the leader.
    ControlPort {
        /// The node.
        node: u64,
    },
    /// A kind of a newer version.
    #[serde(other)]
    Unknown,
}

impl NodeTroubles {
    /// The most troubles that one node reports.
    pub const MAX_ITEMS: usize = 200;
    /// The most characters of a message.
    pub const MAX_MESSAGE_CHARS: usize = 300;

    /// Returns what a restricted worker may report: nothing about the links of other nodes.
    #[must_use]
    pub fn of_restricted_worker(mut self) -> Self {
        self.items.retain(|trouble| match trouble.subject {
            TroubleSubject::Port { .. }
            | TroubleSubject::NoVisitors
            | TroubleSubject::JoinToken
            | TroubleSubject::Host { .. }
            | TroubleSubject::Route { .. }
            | TroubleSubject::SecondWriter { .. }
            | TroubleSubject::ShadowedName { .. }
            | TroubleSubject::Overlay { .. } => true,
            TroubleSubject::Connection { .. }
            | TroubleSubject::Lag { .. }
            | TroubleSubject::ControlPort { .. }
            | TroubleSubject::Unknown => false,
        });
        self.items.truncate(Self::MAX_ITEMS);

        for trouble in &mut self.items {
            trouble.message = trouble.message.chars().take(Self::MAX_MESSAGE_CHARS).collect();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_worker_reports_only_about_itself_and_unknown_kinds_hide_no_others() {
        let trouble = |subject| json!({"subject": subject, "since": Timestamp::UNIX_EPOCH, "message": "x".repeat(999)});
        let stored = json!({"items": [
            trouble(json!({"kind": "ofANewerVersion", "field": 1})),
            trouble(json!({"kind": "lag", "node": 1})),
            trouble(json!({"kind": "overlay", "peer": 2})),
        ]});

        let troubles: NodeTroubles = serde_json::from_value(stored).unwrap();
        assert_eq!(troubles.items[0].subject, TroubleSubject::Unknown);

        let [kept] = &troubles.of_restricted_worker().items[..] else { panic!("one is its own") };
        assert_eq!(kept.subject, TroubleSubject::Overlay { peer: 2 });
        assert_eq!(kept.message.len(), NodeTroubles::MAX_MESSAGE_CHARS);
    }
}
