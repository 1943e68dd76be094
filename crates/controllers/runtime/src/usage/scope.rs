//! The scope of a usage query.

use smr_model::{Kind, ObjectKey, ReplicaKey};
use smr_wire::{ApiError, Code, UsageList};

/// The nodes and replicas that a usage query covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scope {
    /// Nodes and replicas.
    All,
    /// Nodes only.
    Nodes,
    /// The replicas of one workload.
    Workload(ObjectKey),
}

impl Scope {
    /// Parses [`smr_wire::UsageQuery::of`].
    pub(super) fn parse(of: Option<&str>) -> Result<Self, ApiError> {
        match of {
            None | Some("") => Ok(Self::All),
            Some("nodes") => Ok(Self::Nodes),
            Some(of) => match of.split_once('/') {
                Some((group, name)) if !group.is_empty() && !name.is_empty() => {
                    Ok(Self::Workload(ObjectKey::new(Kind::Containers, group, name)))
                }
                _ => {
                    Err(ApiError::new(Code::BadRequest, format!("parameter `of` cannot be `{of}`"))
                        .hint("use `nodes`, or a workload's group and name, such as `shop/web`"))
                }
            },
        }
    }

    pub(super) fn includes(&self, replica: &ReplicaKey) -> bool {
        match self {
            Self::All => true,
            Self::Nodes => false,
            Self::Workload(key) => replica.object() == *key,
        }
    }

    /// Removes entries outside the scope, because nodes of the previous release return everything.
    pub(super) fn narrow(&self, list: &mut UsageList) {
        match self {
            Self::All => {}
            Self::Nodes => list.replicas.clear(),
            Self::Workload(key) => {
                list.nodes.clear();
                let prefix = format!("containers/{}/{}-{}-", key.group, key.group, key.name);
                list.replicas.retain(|it| {
                    let index = it.replica.strip_prefix(&prefix);
                    index.is_some_and(|index| index.bytes().all(|byte| byte.is_ascii_digit()))
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use smr_wire::ReplicaUsage;

    use super::*;

    fn list() -> UsageList {
        let replica = |name: &str| ReplicaUsage {
            replica: format!("containers/{name}"),
            node: "n1".to_owned(),
            reserved_cpu_millis: None,
            reserved_memory: None,
            limit_cpu_millis: None,
            limit_memory: None,
            samples: Vec::new(),
        };
        let names = ["shop/shop-web-1", "shop/shop-web-api-1", "mail/mail-web-1"];
        UsageList { replicas: names.map(replica).into(), ..UsageList::default() }
    }

    #[test]
    fn usage_can_be_scoped_to_one_workload() {
        let scope = Scope::parse(Some("shop/web")).unwrap();
        let mut reported = list();
        scope.narrow(&mut reported);
        let names: Vec<&str> = reported.replicas.iter().map(|it| it.replica.as_str()).collect();
        assert_eq!(names, ["containers/shop/shop-web-1"]);
        assert!(scope.includes(&ReplicaKey::new("shop", "web", 1)));
        assert!(!Scope::Nodes.includes(&ReplicaKey::new("shop", "web", 1)));
        Scope::Nodes.narrow(&mut reported);
        assert!(reported.replicas.is_empty());
    }

    #[test]
    fn a_scope_that_is_not_a_workload_is_rejected() {
        assert_eq!(Scope::parse(None).unwrap(), Scope::All);
        assert_eq!(Scope::parse(Some("nodes")).unwrap(), Scope::Nodes);
        for wrong in ["web", "/web", "shop/"] {
            assert_eq!(Scope::parse(Some(wrong)).unwrap_err().code, Code::BadRequest, "{wrong}");
        }
    }
}
