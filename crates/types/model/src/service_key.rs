//! The identity of a service.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Kind, ObjectKey, ReplicaKey};

/// Identifies a service: an object of the kind `containers`. It is written `GROUP/NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServiceKey {
    /// Group of the `containers` object.
    pub group: String,
    /// Name of the `containers` object.
    pub name: String,
}

impl ServiceKey {
    /// Creates a service key.
    pub fn new(group: impl Into<String>, name: impl Into<String>) -> Self {
        Self { group: group.into(), name: name.into() }
    }

    /// Returns the key of the `containers` object, under the default prefix.
    pub fn object(&self) -> ObjectKey {
        ObjectKey::new(Kind::Containers, &self.group, &self.name)
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}/{}", self.group, self.name))
    }
}

/// A text that does not have the form `GROUP/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` does not name a service; write GROUP/NAME")]
pub struct InvalidServiceKey(String);

impl FromStr for ServiceKey {
    type Err = InvalidServiceKey;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.split_once('/')
            .filter(|(group, name)| !group.is_empty() && !name.is_empty() && !name.contains('/'))
            .map(|(group, name)| Self::new(group, name))
            .ok_or_else(|| InvalidServiceKey(text.to_owned()))
    }
}

impl TryFrom<String> for ServiceKey {
    type Error = InvalidServiceKey;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ServiceKey> for String {
    fn from(service: ServiceKey) -> Self {
        service.to_string()
    }
}

impl ObjectKey {
    /// Returns the service with this group and name. The kind is not checked.
    pub fn service(&self) -> ServiceKey {
        ServiceKey::new(&self.group, &self.name)
    }
}

impl ReplicaKey {
    /// Returns the service that this replica belongs to.
    pub fn service(&self) -> ServiceKey {
        ServiceKey::new(&self.group, &self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_a_group_and_a_name() {
        let service = ReplicaKey::new("shop", "web", 2).service();
        assert_eq!(service.to_string(), "shop/web");
        assert_eq!("shop/web".parse(), Ok(service.object().service()));

        for text in ["", "web", "/web", "shop/", "containers/shop/web"] {
            assert!(text.parse::<ServiceKey>().is_err(), "{text}");
        }
    }
}
