//! Adjusts an applied definition where its meaning depends on the state of the cluster.
//!
//! A Compose file is converted without knowledge of the cluster. The adjustments happen before the definition is
//! compared with the stored one, so applying the same file again changes nothing.

use smr_keyspace::{LOCATIONS, NODES, OBJECTS, service_of};
use smr_model::{Definition, Kind, Spec, spec::ContainersSpec};

use crate::{Error, Planner};

impl Planner<'_> {
    pub(crate) fn normalize(
        &self,
        wanted: &mut Definition,
        stored: Option<&Definition>,
    ) -> Result<(), Error> {
        let key = wanted.key();
        let runs = service_of(&key).is_some();
        let first = smr_model::ReplicaKey::new(&wanted.meta.group, &wanted.meta.name, 1);
        let Spec::Containers(spec, _) = &mut wanted.spec else { return Ok(()) };
        let stored = stored.and_then(|it| match &it.spec {
            Spec::Containers(spec, _) => Some(&**spec),
            _ => None,
        });
        // An existing worker may rely on being restarted after exit code 0.
        spec.complete_on_success &= stored.is_none_or(|it| it.complete_on_success);
        self.check_host_bindings(&key, spec)?;
        self.resolve_port_modes(&wanted.meta.group, spec, stored)?;
        self.resolve_network_case(spec, stored)?;
        if let Some(stored) = stored {
            smr_reconcile::mark_writable_copies(spec, stored);
        }
        if let Some(stored) = stored.filter(|it| runs && it.volumes.iter().any(|it| it.movable))
            && let Some(known) = self.row(&LOCATIONS.key(&first))?
            && smr_reconcile::is_same_service(spec, stored, &known)
        {
            (**spec).clone_from(stored);
        }
        Ok(())
    }

    /// A project that declares the network `Front` gets the object `front`, because object names are lower case.
    /// Another project that uses `Front` as an external network means that object, unless an engine has a network with
    /// the exact name.
    fn resolve_network_case(
        &self,
        spec: &mut ContainersSpec,
        stored: Option<&ContainersSpec>,
    ) -> Result<(), Error> {
        for network in &mut spec.networks {
            let lower = network.name.to_ascii_lowercase();
            let is_in_use = stored.is_some_and(|it| it.networks.contains(network));
            if network.group.is_empty()
                && lower != network.name
                && !is_in_use
                && self.has_network_object(&lower)?
                && !self.has_external_network(&network.name)?
            {
                network.name = lower;
            }
        }
        Ok(())
    }

    fn has_network_object(&self, name: &str) -> Result<bool, Error> {
        let objects = self.scan(OBJECTS.of_kind(Kind::Network).query().keys_only())?;
        Ok(OBJECTS.keys(&objects.kvs).iter().any(|key| key.name == name))
    }

    pub(crate) fn has_external_network(&self, name: &str) -> Result<bool, Error> {
        let nodes = self.scan(NODES.query())?;
        Ok(NODES.readable(&nodes.kvs).any(|(_, node, _)| node.external_networks.contains(name)))
    }
}
