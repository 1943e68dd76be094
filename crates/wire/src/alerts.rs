//! Alerts: what is wrong, and who was told of it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that is wrong, or was lately. The leader writes it; every node has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Alert {
    /// What it is about: `containers/shop/shop-web-7`, `node/node-4`, `rollout/shop/web`, ...
    pub object: String,
    /// Name of the node it is on; empty where there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// What is wrong, in a word: `backoff`, `down`, `drifted`, ...
    pub state: String,
    /// Why.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The command that helps.
    pub help: String,
    /// Since when it is wrong.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// When it was well again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub ended: Option<Timestamp>,
    /// Whether it ended because its object was removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed: bool,
    /// When the leader took note of its begin, or of its end.
    #[schemars(with = "String")]
    pub noted: Timestamp,
    /// How often it began lately.
    pub times: u32,
    /// What each receiver was told.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub told: BTreeMap<String, Told>,
}

/// What a receiver was told of an alert, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Told {
    /// What.
    pub state: ToldState,
    /// When.
    #[schemars(with = "String")]
    pub time: Timestamp,
}

/// What a receiver knows of an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ToldState {
    /// A message about it is on its way, or was and nobody knows whether it arrived.
    Sending,
    /// That it began.
    Begin,
    /// That it ended.
    End,
}

/// How a receiver does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertReceiver {
    /// Its name in `smr.toml`.
    pub name: String,
    /// Its type there: `webhook`, `slack`, `discord`, `ntfy`, `gotify` or `mail`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Why it did not take the last message; it is tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What is wrong now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertList {
    /// Revision of the keyspace this is of.
    pub revision: u64,
    /// Whether it was answered from the node's own copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The alerts, by object.
    pub items: Vec<Alert>,
    /// Who is told, as the leader is configured.
    pub receivers: Vec<AlertReceiver>,
}

/// What became of a test message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertTest {
    /// Name of the node that leads, which sent it.
    pub node: String,
    /// What each receiver answered.
    pub answers: Vec<AlertAnswer>,
}

/// What one receiver answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AlertAnswer {
    /// Name of the receiver.
    pub receiver: String,
    /// Its type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it took the message.
    pub ok: bool,
    /// Its answer, or why there is none.
    pub message: String,
}
