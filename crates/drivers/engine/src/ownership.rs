//! Ownership labels. They are written at creation and checked before every stop or removal, so that
//! smr does not touch resources that it did not create.

use std::collections::BTreeMap;

use jiff::Timestamp;
use smr_model::ReplicaKey;

/// Label and value on everything that smr creates.
pub(crate) const MANAGED_LABEL: (&str, &str) = ("managed", "smr");
/// Label with the cluster's id.
pub(crate) const CLUSTER_LABEL: &str = "smr.cluster";
/// Label with the node's id.
pub(crate) const NODE_LABEL: &str = "smr.node";
const GROUP_LABEL: &str = "smr.group";
const NAME_LABEL: &str = "smr.name";
const INDEX_LABEL: &str = "smr.index";
const ROLE_LABEL: &str = "smr.role";
const SPEC_LABEL: &str = "smr.spec";
const GENERATION_LABEL: &str = "smr.generation";

/// Labels for scripts. A label of the definition with the same key takes precedence.
pub(crate) const SCRIPT_LABELS: [&str; 3] = ["group", "name", "created"];

/// Label of an image-declared volume. The value is the name of the container it was created for.
pub(crate) const IMAGE_VOLUME: &str = "smr.image-volume-of";

/// The role of a container in its replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The application container.
    #[default]
    Main,
    /// Runs to completion before the main container.
    Init,
    /// Runs a single user command next to the replica.
    OneOff,
}

impl Role {
    /// Returns the label value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Main => "main",
            Self::Init => "init",
            Self::OneOff => "one-off",
        }
    }
}

/// The cluster and node that an engine is scoped to. A resource is owned only if its labels match
/// both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Id of the cluster.
    pub cluster: String,
    /// Id of the node, as text. Unlike the name, it never changes.
    pub node: String,
}

impl Owner {
    /// Returns whether the labels identify this cluster and node as the creator.
    pub fn owns(&self, labels: &BTreeMap<String, String>) -> bool {
        let has_label =
            |key: &str, value: &str| labels.get(key).is_some_and(|actual| actual == value);
        has_label(MANAGED_LABEL.0, MANAGED_LABEL.1)
            && has_label(CLUSTER_LABEL, &self.cluster)
            && has_label(NODE_LABEL, &self.node)
    }

    /// Returns the labels for every resource of this node.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let pairs = [
            (MANAGED_LABEL.0, MANAGED_LABEL.1),
            (CLUSTER_LABEL, self.cluster.as_str()),
            (NODE_LABEL, self.node.as_str()),
        ];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}

/// A container's owner, replica and spec version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    /// Id of the cluster.
    pub cluster: String,
    /// Id of the node, as text.
    pub node: String,
    /// The replica.
    pub replica: ReplicaKey,
    /// The container's role.
    pub role: Role,
    /// Keyed digest of the rendered specification.
    pub spec_hash: String,
    /// Generation of the object it was created from.
    pub generation: u64,
}

impl Ownership {
    /// Returns the owning cluster and node.
    pub fn owner(&self) -> Owner {
        Owner { cluster: self.cluster.clone(), node: self.node.clone() }
    }

    /// Returns the ownership labels, plus `group`, `name` and `created` for use by scripts.
    pub fn labels(&self, created: Timestamp) -> BTreeMap<String, String> {
        let mut labels = self.owner().labels();
        let own = [
            ("group", self.replica.group.clone()),
            ("name", self.replica.generated_name()),
            ("created", created.as_second().to_string()),
            (GROUP_LABEL, self.replica.group.clone()),
            (NAME_LABEL, self.replica.name.clone()),
            (INDEX_LABEL, self.replica.index.to_string()),
            (ROLE_LABEL, self.role.as_str().to_owned()),
            (SPEC_LABEL, self.spec_hash.clone()),
            (GENERATION_LABEL, self.generation.to_string()),
        ];
        labels.extend(own.map(|(key, value)| (key.to_owned(), value)));
        labels
    }

    /// Parses the ownership labels. Returns `None` if any is missing or invalid.
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        if labels.get(MANAGED_LABEL.0).map(String::as_str) != Some(MANAGED_LABEL.1) {
            return None;
        }
        let text = |key: &str| labels.get(key).cloned();
        Some(Self {
            cluster: text(CLUSTER_LABEL)?,
            node: text(NODE_LABEL)?,
            replica: ReplicaKey::new(
                text(GROUP_LABEL)?,
                text(NAME_LABEL)?,
                text(INDEX_LABEL)?.parse().ok()?,
            ),
            role: match text(ROLE_LABEL)?.as_str() {
                "main" => Role::Main,
                "init" => Role::Init,
                "one-off" => Role::OneOff,
                _ => return None,
            },
            spec_hash: text(SPEC_LABEL)?,
            generation: text(GENERATION_LABEL)?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ownership() -> Ownership {
        Ownership {
            cluster: "c1".into(),
            node: "n1".into(),
            replica: ReplicaKey::new("my-shop", "web-front", 12),
            role: Role::Init,
            spec_hash: "abc".into(),
            generation: 7,
        }
    }

    #[test]
    fn labels_read_back_what_was_written_even_with_dashes_in_names() {
        let own = ownership();
        let labels = own.labels(Timestamp::UNIX_EPOCH);
        assert_eq!(Ownership::from_labels(&labels), Some(own.clone()));
        assert_eq!(labels["name"], "my-shop-web-front-12");
        assert!(own.owner().owns(&labels));
    }

    #[test]
    fn another_node_or_cluster_or_an_unmarked_container_is_not_ours() {
        let own = ownership();
        for key in [MANAGED_LABEL.0, CLUSTER_LABEL, NODE_LABEL] {
            let mut labels = own.labels(Timestamp::UNIX_EPOCH);
            labels.insert(key.into(), "other".into());
            assert!(!own.owner().owns(&labels), "{key}");
            labels.remove(key);
            assert!(!own.owner().owns(&labels), "{key}");
        }
    }
}
