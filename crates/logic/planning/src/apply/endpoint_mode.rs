//! Decides whether an object has virtual addresses: at creation, and whenever `endpoint` or
//! `members` is set.
//!
//! The decision is stored in a separate record so that the definition stays as applied. The leader
//! fills in the addresses (`smr_endpoints::Services`).

use std::collections::BTreeMap;

use smr_keyspace::{FORMER_SERVICE_ADDRESSES, SERVICE_ADDRESSES, service_of};
use smr_model::{
    Definition, FormerServiceAddresses, ObjectKey, ServiceAddresses, Spec, spec::EndpointMode,
};
use smr_wire::{ApplyAction, Warning};

use crate::{Error, Planner, TxnPart};

impl Planner<'_> {
    /// Adds to `part` the operations that create or remove the object's virtual address record.
    pub(crate) fn decide_endpoint(
        &self,
        definition: &Definition,
        is_new: bool,
        is_compose_service: bool,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        let Spec::Containers(spec, _) = &definition.spec else { return Ok(()) };
        let key = definition.key();
        let Some(service) = service_of(&key) else { return Ok(()) };
        let path = SERVICE_ADDRESSES.key(service);
        let exists = self.has_row(&path)?;
        let needs_vip = match spec.endpoint.or(spec.members_endpoint()) {
            Some(EndpointMode::Vip) => true,
            Some(EndpointMode::Dns) => false,
            None if !is_new => exists,
            // Ignore any existing record: an older version may have left it behind when it removed
            // a previous object.
            None => is_compose_service && spec.suits_virtual_address(),
        };
        if needs_vip && !exists {
            part.compares.push(path.unchanged(0));
            part.ops.push(path.put(&ServiceAddresses::default()));
        } else if !needs_vip {
            self.remove_service_addresses(&key, part)?;
        }
        Ok(())
    }

    /// Adds to `part` the operations that release the object's virtual addresses. They stay
    /// reserved for it for a while.
    pub(crate) fn remove_service_addresses(
        &self,
        key: &ObjectKey,
        part: &mut TxnPart,
    ) -> Result<(), Error> {
        let Some(service) = service_of(key) else { return Ok(()) };
        let (current, former) =
            (SERVICE_ADDRESSES.key(service), FORMER_SERVICE_ADDRESSES.key(service));
        let Some((released, revision)) = self.row_with_revision(&current)? else { return Ok(()) };
        let (mut addresses, seen) = self
            .row_with_revision(&former)?
            .map(|(it, seen)| (it.addresses, seen))
            .unwrap_or_default();
        addresses.extend(released.addresses);
        part.compares.extend([current.unchanged(revision), former.unchanged(seen)]);
        part.ops.extend([
            current.delete(),
            former.put(&FormerServiceAddresses {
                addresses,
                aliases: released.aliases,
                since: self.now,
            }),
        ]);
        Ok(())
    }

    /// Returns the virtual addresses of one object, formatted for display.
    pub fn service_addresses_of(&self, key: &ObjectKey) -> Result<BTreeMap<String, String>, Error> {
        let Some(service) = service_of(key) else { return Ok(BTreeMap::new()) };
        Ok(self.row(&SERVICE_ADDRESSES.key(service))?.map(format_addresses).unwrap_or_default())
    }

    /// Returns a warning if an updated object lacks a virtual address that the user would
    /// expect.
    pub(crate) fn endpoint_warning(
        &self,
        definition: &Definition,
        action: ApplyAction,
        is_compose_service: bool,
    ) -> Result<Option<Warning>, Error> {
        let Spec::Containers(spec, _) = &definition.spec else { return Ok(None) };
        let is_default =
            spec.endpoint.is_none() && is_compose_service && spec.suits_virtual_address();
        let key = definition.key();
        let Some(service) = service_of(&key) else { return Ok(None) };
        if action != ApplyAction::Updated
            || !is_default
            || self.has_row(&SERVICE_ADDRESSES.key(service))?
        {
            return Ok(None);
        }
        let message = format!(
            "the address of `{key}` changes when its containers are recreated; set `deploy.endpoint_mode: vip` \
             for a stable virtual IP, or `dnsrr` to keep the current behavior"
        );
        Ok(Some(Warning { message }))
    }
}

/// Formats the addresses as strings, by network name.
pub fn format_addresses(record: ServiceAddresses) -> BTreeMap<String, String> {
    record.addresses.into_iter().map(|(network, address)| (network, address.to_string())).collect()
}
