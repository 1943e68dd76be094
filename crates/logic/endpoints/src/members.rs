//! The sets of members, and the addresses that their members last had.
//!
//! Programs such as Redis Sentinel treat a peer whose name does not resolve as a fault of their own, and
//! stop failing over. So a member's name keeps its last address while it is down, unless another
//! container has taken that.

use std::collections::BTreeMap;

use smr_model::{ReplicaKey, ServiceKey};

use crate::{rank::Addresses, record::Spec};

/// What names need to know about a service with members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Membership {
    /// The name of its set, if the definition gives one.
    pub(crate) set: Option<String>,
    pub(crate) replicas: u32,
    pub(crate) has_primary: bool,
}

impl Membership {
    pub(crate) fn from_spec(spec: &Spec) -> Option<Self> {
        let members = spec.members.as_ref()?;
        Some(Self {
            set: Some(members.set.clone()).filter(|it| !it.is_empty()),
            replicas: spec.replicas.unwrap_or(1),
            has_primary: members.primary.is_some(),
        })
    }

    /// Returns whether the service's name is that of one member.
    pub(crate) fn is_single(&self) -> bool {
        self.set.is_some() && self.replicas == 1
    }
}

#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) services: BTreeMap<ServiceKey, Membership>,
    /// The node and the addresses of each member's last running container.
    pub(crate) last: BTreeMap<ReplicaKey, (u64, Addresses)>,
}

impl Members {
    pub(crate) fn of(&self, group: &str, name: &str) -> Option<&Membership> {
        // Most clusters have no members, and need not build the key.
        self.services.first_key_value()?;
        self.services.get(&ServiceKey::new(group, name))
    }

    /// Returns the services that name this set.
    pub(crate) fn of_set<'a>(&'a self, group: &str, set: &str) -> Vec<&'a ServiceKey> {
        let from_group = self.services.range(ServiceKey::new(group, "")..);
        let of_group = from_group.take_while(|(key, _)| key.group == group);
        of_group.filter(|(_, it)| it.set.as_deref() == Some(set)).map(|(key, _)| key).collect()
    }

    /// Records that a replica runs with these addresses. Returns the members that lose theirs to it.
    pub(crate) fn observe(
        &mut self,
        key: &ReplicaKey,
        node: u64,
        addresses: &Addresses,
    ) -> Vec<ReplicaKey> {
        let is_taken = |other: &ReplicaKey, (on, last): &mut (u64, Addresses)| {
            other != key
                && *on == node
                && last.values().any(|it| addresses.values().any(|new| new == it))
        };
        let lost = self.last.extract_if(.., is_taken).map(|(key, _)| key).collect();

        if self.is_member(key) && !addresses.is_empty() {
            self.last.insert(key.clone(), (node, addresses.clone()));
        }
        lost
    }

    /// Forgets the replicas that are no longer members, and returns them.
    pub(crate) fn forget_former(&mut self) -> Vec<ReplicaKey> {
        let former: Vec<_> = self.last.keys().filter(|it| !self.is_member(it)).cloned().collect();
        self.last.retain(|key, _| !former.contains(key));
        former
    }

    fn is_member(&self, key: &ReplicaKey) -> bool {
        self.of(&key.group, &key.name).is_some_and(|it| key.index <= it.replicas)
    }
}

#[cfg(test)]
mod tests;
