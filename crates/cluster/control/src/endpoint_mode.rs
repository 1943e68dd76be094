//! Decides whether an object has virtual addresses: at creation, and whenever `endpoint` is set
//! explicitly.
//!
//! The decision is stored in a separate record so that the definition stays as applied. The leader
//! fills in the addresses (`smr_endpoints::Services`).

use std::collections::BTreeMap;

use smr_model::{
    Definition, Feature, FormerServiceAddresses, Kind, ObjectKey, ServiceAddresses, Spec,
    spec::EndpointMode,
};
use smr_placement::GroupName;
use smr_state::{KeyValue, Op, RangeQuery};
use smr_wire::{ApplyAction, Warning};

use crate::{
    Control, Error,
    cluster::{encode, parse, unchanged},
    control::now,
    keyspace,
    steps::Step,
};

impl Control {
    /// Adds to `step` the operations that create or remove the object's virtual address record.
    pub(crate) fn decide_endpoint(
        &self,
        definition: &Definition,
        is_new: bool,
        is_compose_service: bool,
        step: &mut Step,
    ) -> Result<(), Error> {
        let Spec::Containers(spec, _) = &definition.spec else { return Ok(()) };
        let key = definition.key();
        let path = keyspace::service_addresses(&key.group, &key.name);
        let existing = self.inner.store.get(&path)?;
        let needs_vip = match spec.endpoint {
            Some(EndpointMode::Vip) => {
                existing.is_some() || self.older_node(Feature::ServiceAddresses)?.is_none()
            }
            Some(EndpointMode::Dns) => false,
            None if !is_new => existing.is_some(),
            // Ignore any existing record: an older version may have left it behind when it removed
            // a previous object.
            None => {
                is_compose_service
                    && spec.suits_virtual_address()
                    && self.older_node(Feature::ServiceAddresses)?.is_none()
            }
        };
        if needs_vip && existing.is_none() {
            step.compares.push(unchanged(path.clone(), 0));
            step.ops.push(Op::put(path, encode(&ServiceAddresses::default())));
        } else if !needs_vip {
            self.remove_service_addresses(&key, step)?;
        }
        Ok(())
    }

    /// Adds to `step` the operations that release the object's virtual addresses. They stay
    /// reserved for it for a while.
    pub(crate) fn remove_service_addresses(
        &self,
        key: &ObjectKey,
        step: &mut Step,
    ) -> Result<(), Error> {
        if key.kind != Kind::Containers {
            return Ok(());
        }
        let path = keyspace::service_addresses(&key.group, &key.name);
        let Some(existing) = self.inner.store.get(&path)? else { return Ok(()) };
        step.compares.push(unchanged(path.clone(), existing.mod_revision));
        step.ops.push(Op::delete(path));
        let path = keyspace::former_service_addresses(&key.group, &key.name);
        let former = self.record::<FormerServiceAddresses>(&path)?;
        let (mut addresses, seen) = match former {
            Some((former, seen)) => (former.addresses, seen),
            None => (BTreeMap::new(), 0),
        };
        addresses.extend(parse::<ServiceAddresses>(&existing)?.addresses);
        step.compares.push(unchanged(path.clone(), seen));
        step.ops.push(Op::put(path, encode(&FormerServiceAddresses { addresses, since: now() })));
        Ok(())
    }

    /// Returns all virtual addresses by group and name, from the local copy.
    pub fn service_addresses(&self) -> Result<BTreeMap<GroupName, ServiceAddresses>, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::SERVICE_ADDRESSES))?;
        // A record in a newer, unreadable format counts as empty.
        let read = |kv: &KeyValue| {
            let object = keyspace::parse_service_addresses(&kv.key)?;
            Some((object, serde_json::from_slice(&kv.value).unwrap_or_default()))
        };
        Ok(found.kvs.iter().filter_map(read).collect())
    }

    /// Returns the virtual addresses of one object, formatted for display.
    pub(crate) fn service_addresses_of(
        &self,
        key: &ObjectKey,
    ) -> Result<BTreeMap<String, String>, Error> {
        if key.kind != Kind::Containers {
            return Ok(BTreeMap::new());
        }
        let path = keyspace::service_addresses(&key.group, &key.name);
        let found = self.record::<ServiceAddresses>(&path)?;
        Ok(found.map(|(record, _)| format_addresses(record)).unwrap_or_default())
    }

    /// Returns a warning if a created or updated object lacks a virtual address that the user would
    /// expect.
    pub(crate) fn endpoint_warning(
        &self,
        definition: &Definition,
        action: ApplyAction,
        is_compose_service: bool,
    ) -> Result<Option<Warning>, Error> {
        let Spec::Containers(spec, _) = &definition.spec else { return Ok(None) };
        let is_explicit = spec.endpoint == Some(EndpointMode::Vip);
        let is_default =
            spec.endpoint.is_none() && is_compose_service && spec.suits_virtual_address();
        let key = definition.key();
        let path = keyspace::service_addresses(&key.group, &key.name);
        if action == ApplyAction::Unchanged
            || !(is_explicit || is_default)
            || self.inner.store.get(&path)?.is_some()
        {
            return Ok(None);
        }
        let message = match self.older_node(Feature::ServiceAddresses)? {
            Some(node) if is_explicit => format!(
                "`{key}` gets its virtual IP once node `{node}` is upgraded; until then its name resolves to the \
                 addresses of its replicas"
            ),
            Some(node) if action == ApplyAction::Created => format!(
                "`{key}` gets no virtual IP because node `{node}` runs an older version; set `deploy.endpoint_mode: \
                 vip` to get one after the upgrade"
            ),
            None if is_default && action == ApplyAction::Updated => format!(
                "the address of `{key}` changes when its containers are recreated; set `deploy.endpoint_mode: vip` \
                 for a stable virtual IP, or `dnsrr` to keep the current behavior"
            ),
            _ => return Ok(None),
        };
        Ok(Some(Warning { message }))
    }
}

/// Formats the addresses as strings, by network name.
pub(crate) fn format_addresses(record: ServiceAddresses) -> BTreeMap<String, String> {
    record.addresses.into_iter().map(|(network, address)| (network, address.to_string())).collect()
}
