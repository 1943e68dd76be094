//! Object and replica keys, in canonical and short form.

use std::{fmt, str::FromStr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    kind::{Kind, UnknownKind},
    spelling,
};

/// Default prefix and version of objects.
pub const DEFAULT_PREFIX: &str = "simplecontainer.io/v1";

/// Returns the group of a Compose project's objects. A group cannot contain `_`.
pub fn project_group(project: &str) -> String {
    project.replace('_', "-").trim_matches('-').to_owned()
}

/// The identity of an object: `prefix/version/kind/group/name`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct ObjectKey {
    /// Prefix and version, separated by exactly one `/`, for example `simplecontainer.io/v1`.
    pub prefix: String,
    /// Kind of the object.
    pub kind: Kind,
    /// Namespace of the object.
    pub group: String,
    /// Name, unique within kind and group.
    pub name: String,
}

impl ObjectKey {
    /// Creates a key under [`DEFAULT_PREFIX`].
    pub fn new(kind: Kind, group: impl Into<String>, name: impl Into<String>) -> Self {
        Self { prefix: DEFAULT_PREFIX.to_owned(), kind, group: group.into(), name: name.into() }
    }

    /// Returns whether it stands for a node or the cluster, as the subject of an event.
    pub fn is_of_cluster(&self) -> bool {
        self.kind == Kind::Custom && matches!(&*self.group, "node" | "cluster")
    }

    /// Returns the short form that users type, `kind/group/name`.
    pub fn short(&self) -> String {
        format!("{}/{}/{}", self.kind, self.group, self.name)
    }

    /// Returns the canonical form, `prefix/version/kind/<kind>/group/name`.
    pub fn canonical(&self) -> String {
        format!("{}/kind/{}/{}/{}", self.prefix, self.kind, self.group, self.name)
    }
}

impl fmt::Display for ObjectKey {
    /// Writes the short form, or the canonical form if the prefix is not the default.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prefix == DEFAULT_PREFIX { f.pad(&self.short()) } else { f.pad(&self.canonical()) }
    }
}

/// An error parsing an object reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The input is empty.
    #[error("empty input")]
    Empty,
    /// The input has consecutive, leading or trailing slashes.
    #[error("format elements cannot be empty: `{text}`")]
    EmptyElement {
        /// The text as given.
        text: String,
    },
    /// The number of elements matches no known form.
    #[error(
        "`{text}` is not a valid format; valid formats are: prefix/version/kind/KIND/group/name, \
         kind/group/name, kind/name, kind"
    )]
    Elements {
        /// The text as given.
        text: String,
    },
    /// The kind element is unknown.
    #[error(transparent)]
    Kind(#[from] UnknownKind),
}

/// A possibly partial reference to objects, as typed on a command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRef {
    /// Prefix and version; [`DEFAULT_PREFIX`] when not given.
    pub prefix: String,
    /// The kind.
    pub kind: Kind,
    /// The group; absent for `kind` and `kind/name` forms.
    pub group: Option<String>,
    /// The name; absent for the `kind` form.
    pub name: Option<String>,
    /// The seventh element of a canonical key, for example a replica name.
    pub field: Option<String>,
    /// Whether it was written as `NAME` or `GROUP/NAME`. It may then be a name from a Docker client.
    pub is_kind_implied: bool,
}

impl ObjectRef {
    /// Returns the full key, or `None` if the reference has no name. A missing group defaults to
    /// `default_group`.
    pub fn key(&self, default_group: &str) -> Option<ObjectKey> {
        Some(ObjectKey {
            prefix: self.prefix.clone(),
            kind: self.kind,
            group: self.group.clone().unwrap_or_else(|| default_group.to_owned()),
            name: self.name.clone()?,
        })
    }
}

impl FromStr for ObjectRef {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() {
            return Err(KeyError::Empty);
        }
        let elements: Vec<&str> = text.splitn(7, '/').collect();
        if elements.iter().any(|e| e.is_empty()) {
            return Err(KeyError::EmptyElement { text: text.to_owned() });
        }
        let short = |kind: &str, group: Option<&str>, name: Option<&str>| {
            Ok(Self {
                prefix: DEFAULT_PREFIX.to_owned(),
                kind: kind.parse()?,
                group: group.map(str::to_owned),
                name: name.map(str::to_owned),
                field: None,
                is_kind_implied: false,
            })
        };
        match elements.as_slice() {
            [kind] => short(kind, None, None),
            [kind, name] => short(kind, None, Some(name)),
            [kind, group, name] => short(kind, Some(group), Some(name)),
            ["kind" | "state", kind, group, name] => short(kind, Some(group), Some(name)),
            [prefix, version, "kind" | "state", kind, group, name] => Ok(Self {
                prefix: spelling::prefix(&format!("{prefix}/{version}")),
                ..short(kind, Some(group), Some(name))?
            }),
            [prefix, version, "kind" | "state", kind, group, name, field] => Ok(Self {
                prefix: spelling::prefix(&format!("{prefix}/{version}")),
                field: Some((*field).to_owned()),
                ..short(kind, Some(group), Some(name))?
            }),
            _ => Err(KeyError::Elements { text: text.to_owned() }),
        }
    }
}

/// One replica of a `containers` object. Group, name and index are separate fields because a
/// generated name is ambiguous when the group or name contains `-`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct ReplicaKey {
    /// Group of the `containers` object.
    pub group: String,
    /// Name of the `containers` object.
    pub name: String,
    /// Index, counted from 1.
    pub index: u32,
}

impl ReplicaKey {
    /// Creates a replica key.
    pub fn new(group: impl Into<String>, name: impl Into<String>, index: u32) -> Self {
        Self { group: group.into(), name: name.into(), index }
    }

    /// Returns `<group>-<name>-<index>`, used as container name, host name and DNS label.
    pub fn generated_name(&self) -> String {
        format!("{}-{}-{}", self.group, self.name, self.index)
    }

    /// Returns the name of the init container, `<group>-<name>-<index>-init`.
    pub fn init_name(&self) -> String {
        format!("{}-init", self.generated_name())
    }

    /// Returns the key of the `containers` object this replica belongs to, under the default
    /// prefix.
    pub fn object(&self) -> ObjectKey {
        ObjectKey::new(Kind::Containers, &self.group, &self.name)
    }
}

impl fmt::Display for ReplicaKey {
    /// Writes `containers/<group>/<generated name>`, as shown in tables.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "containers/{}/{}", self.group, self.generated_name())
    }
}
