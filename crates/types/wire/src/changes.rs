//! What an apply changes and takes away, in the terms of its user. Only names appear here, never a
//! variable's value.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{ChangeOp, ObjectKey};

/// The kind of thing that a change or a loss concerns. Each says what the `name` beside it is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ChangeSubject {
    /// The service as a whole.
    Service,
    /// Its image.
    Image,
    /// A variable, by its name.
    Variable,
    /// A secret or file, by the key of its object or its path in the container.
    File,
    /// The number of replicas.
    Replicas,
    /// A route, by host and path.
    Route,
    /// What protects a route or port, by the name of that.
    Guard,
    /// A port, by its number on the host, or else in the container.
    Port,
    /// A mount, by its path in the container.
    Mount,
    /// The backup.
    Backup,
    /// The standby.
    Standby,
    /// A job, by its name.
    Job,
    /// Any other field, by its name in the definition.
    #[serde(other)]
    Setting,
}

impl ChangeSubject {
    /// Describes the one with this name: `variable MAIL_HOST`.
    pub fn describe(self, name: &str) -> String {
        let noun = match self {
            Self::Service => "service",
            Self::Image => "image",
            Self::Variable => "variable",
            Self::File => "file",
            Self::Replicas => "replicas",
            Self::Route => "route",
            Self::Guard => "guard of",
            Self::Port => "port",
            Self::Mount => "mount",
            Self::Backup => "backup",
            Self::Standby => "standby",
            Self::Job => "job",
            Self::Setting => "setting",
        };
        if name.is_empty() { noun.to_owned() } else { format!("{noun} {name}") }
    }
}

/// One change of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceChange {
    /// What kind of thing changes.
    pub subject: ChangeSubject,
    /// Which one; empty if a service has only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// How it changes.
    pub op: ChangeOp,
}

impl fmt::Display for ServiceChange {
    /// Writes an item of a list: `new image, variable MAIL_HOST`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.subject.describe(&self.name);
        match (self.op, self.subject) {
            (ChangeOp::Remove, _) => write!(f, "{what} removed"),
            (ChangeOp::Add, _) | (_, ChangeSubject::Image) => write!(f, "new {what}"),
            (ChangeOp::Replace, _) => f.write_str(&what),
        }
    }
}

/// The changes of one service of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedService {
    /// The service.
    pub key: ObjectKey,
    /// Its changes, in the order of their subjects.
    pub changes: Vec<ServiceChange>,
    /// How its containers are replaced, if that is worth a word: `2 replicas, one at a time`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub rollout: String,
}

impl ChangedService {
    /// How many changes [`summary`](Self::summary) names.
    const NAMED: usize = 4;

    /// Lists the first changes: `new image, variable MAIL_HOST and 2 more`.
    pub fn summary(&self) -> String {
        let named: Vec<_> =
            self.changes.iter().take(Self::NAMED).map(ToString::to_string).collect();
        match self.changes.len() - named.len() {
            _ if named.is_empty() => "starts again".to_owned(),
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        }
    }
}

/// Something that the cluster has, and that an apply takes away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The object that has it.
    pub key: ObjectKey,
    /// What kind of thing it is.
    pub subject: ChangeSubject,
    /// Which one; empty if a service has only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Who changed it in the cluster since the project's last apply, if anybody did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub edited_by: Option<String>,
    /// All of that as one sentence.
    pub message: String,
}
