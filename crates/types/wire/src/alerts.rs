//! Alerts and their notification state.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ProblemSubject, ReplicaKey, ServiceKey};

use crate::Secret;

/// An active or recently resolved alert. Written by the leader and replicated to all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alert {
    /// The affected resource: `containers/shop/shop-web-7`, `node/node-4`, `rollout/shop/web`, ...
    #[schemars(with = "String")]
    pub object: ProblemSubject,
    /// Name of the affected node; empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// Short name of the problem: `backoff`, `down`, `drifted`, ...
    pub state: String,
    /// Description of the cause.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// A suggested command.
    pub help: String,
    /// Whether its subject still works, such as a certificate that expires soon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
    /// In the list of problems: the services that it affects, as `GROUP/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub services: Vec<ServiceKey>,
    /// In the list of problems: the replicas that it keeps from working.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaKey>,
    /// Time the problem began.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Whether its cause has ended. It resolves once its subject has stayed healthy for the quiet period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering: bool,
    /// Time the alert resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub ended: Option<Timestamp>,
    /// Whether it resolved because its object was removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// Time the leader recorded that it fired or resolved.
    #[schemars(with = "String")]
    #[serde(rename = "noted")]
    pub changed_at: Timestamp,
    /// Number of times it fired recently.
    pub times: u32,
    /// The last notification for each receiver.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "told")]
    pub last_notifications: BTreeMap<String, LastNotification>,
}

/// The last notification of an alert to one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Told")]
pub struct LastNotification {
    /// State of the notification.
    pub state: NotificationState,
    /// Time of the notification.
    #[schemars(with = "String")]
    pub time: Timestamp,
}

/// The notification state of an alert for one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ToldState")]
pub enum NotificationState {
    /// A notification is in progress, or its delivery is unconfirmed.
    Sending,
    /// Notified that the alert fired.
    #[serde(rename = "begin")]
    FiringSent,
    /// Notified that the alert resolved.
    #[serde(rename = "end")]
    ResolvedSent,
}

/// Status of an alert receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AlertReceiver {
    /// Its name.
    pub name: String,
    /// Its type: `webhook`, `slack`, `discord`, `ntfy`, `gotify`, `mail` or `heartbeat`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Error from the last delivery attempt, which will be retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Time of the first of the failed attempts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub failing_since: Option<Timestamp>,
    /// Whether it is stored in the cluster, instead of in the leader's `smr.toml`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_cluster: bool,
}

/// An alert receiver that is stored in the cluster. No response contains it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceiverSpec {
    /// Its type, as in [`AlertReceiver`].
    #[serde(rename = "type")]
    pub kind: String,
    /// The URL to send to.
    pub url: Secret,
    /// The token; for mail, the password of `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// The user name for the mail server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The sender of mail.
    pub from: String,
    /// The recipients of mail.
    pub to: Vec<String>,
    /// Additional CA certificates to trust, in PEM format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
}

/// Parameters for adding a receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceiverQuery {
    /// Store it without sending a test message first.
    pub skip_test: bool,
}

/// A receiver that was added or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverChanged {
    /// Its name.
    pub name: String,
    /// Whether the cluster had a receiver of that name before.
    pub existed: bool,
    /// Its response to the test message, if one was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<String>,
}

/// The active alerts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The alerts, by object.
    pub items: Vec<Alert>,
    /// The receivers configured on the leader.
    pub receivers: Vec<AlertReceiver>,
    /// What an administrator should know about the cluster's protection. None of it is an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The groups of the projects whose stored variables have changed since their last apply.
    #[serde(default, rename = "unreleasedVariables", skip_serializing_if = "Vec::is_empty")]
    pub unreleased_variables: Vec<String>,
    /// Which failures nobody would be notified of, and the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unnotified: Option<String>,
}

/// The result of sending a test message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertTest {
    /// Name of the leader, which sent it.
    pub node: String,
    /// The result for each receiver.
    pub answers: Vec<AlertAnswer>,
}

/// The result of a test message for one receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertAnswer {
    /// Name of the receiver.
    pub receiver: String,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it accepted the message.
    pub ok: bool,
    /// The status of its response, or the error.
    pub message: String,
    /// The start of the text of its response. That may repeat a token, so only administrators get it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}

impl AlertAnswer {
    /// Returns the message, followed by the receiver's own text.
    pub fn full_message(&self) -> String {
        match self.text.as_str() {
            "" => self.message.clone(),
            text => format!("{}: {text}", self.message),
        }
    }
}
