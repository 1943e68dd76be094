//! Warns when several objects publish the same port, and explains which object each node serves.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::OBJECTS;
use smr_model::{ObjectKey, Protocol, ingress_ports, port_ranges, spec::ContainersSpec};
use smr_state::Revision;
use smr_wire::Warning;

use crate::{
    Error, Planner, Replacement,
    checks::ingress::{Definitions, containers},
};

/// Returns an object's fixed host ports among `wanted`, each with whether it is an ingress port.
fn host_ports(spec: &ContainersSpec, wanted: &BTreeSet<u16>) -> BTreeMap<(u16, Protocol), bool> {
    let mut found = BTreeMap::new();
    for (port, range) in port_ranges(&spec.ports) {
        let numbers = range.fixed_host().into_iter().flat_map(|host| wanted.range(host));
        found.extend(numbers.map(|number| ((*number, range.protocol), port.is_ingress())));
    }
    found
}

impl Planner<'_> {
    /// Returns a warning for each requested object that starts to share a port with another object,
    /// if any of the sharing objects publishes the port on every node. Each comes with the oldest of those.
    pub fn shared_port_warnings(
        &self,
        request: &[Replacement<'_>],
        all: &Definitions<'_>,
    ) -> Result<Vec<(Warning, ObjectKey)>, Error> {
        let mut forwarded = BTreeSet::new();
        for definition in all.values() {
            let ports = containers(definition).map(|it| ingress_ports(&it.ports));
            forwarded.extend(ports.into_iter().flatten().map(|it| it.host));
        }
        let host_ports = |spec: &ContainersSpec| host_ports(spec, &forwarded);
        let mut publishers: BTreeMap<(u16, Protocol), Vec<(&ObjectKey, bool)>> = BTreeMap::new();
        for (key, definition) in all {
            for (port, is_ingress) in containers(definition).map(host_ports).unwrap_or_default() {
                publishers.entry(port).or_default().push((key, is_ingress));
            }
        }
        let mut warnings = Vec::new();
        // Warn once per set of objects, not once for each port of a range.
        let mut reported = BTreeSet::new();
        for change in request.iter().filter(|it| it.changes_published_ports()) {
            let before = change.stored_containers().map(host_ports).unwrap_or_default();
            for (port, is_ingress) in containers(change.wanted).map(host_ports).unwrap_or_default()
            {
                let Some(sharing) = publishers.get(&port).filter(|it| it.len() > 1) else {
                    continue;
                };
                if before.get(&port) == Some(&is_ingress) || !reported.insert(sharing) {
                    continue;
                }
                let ingress = sharing.iter().filter(|(_, is_ingress)| *is_ingress);
                let Some(first) = self.first_created(ingress.map(|(key, _)| *key))? else {
                    continue;
                };
                let names: Vec<String> =
                    sharing.iter().map(|(key, _)| format!("`{key}`")).collect();
                let message = format!(
                    "port `{}/{}` is published by {}, so they never share a node; a node with one of their replicas \
                     leads to that object, and all other nodes lead to `{first}`",
                    port.0,
                    port.1.as_str(),
                    names.join(" and ")
                );
                warnings.push((Warning { message }, first.clone()));
            }
        }
        Ok(warnings)
    }

    /// Returns the object that was created first. Objects of one transaction are ordered by key.
    fn first_created<'k>(
        &self,
        keys: impl Iterator<Item = &'k ObjectKey>,
    ) -> Result<Option<&'k ObjectKey>, Error> {
        let mut created = BTreeSet::new();
        for key in keys {
            let path = OBJECTS.key(key);
            let kv = self.raw_row(&path)?;
            created.insert((
                kv.map_or(Revision::MAX, |kv| kv.create_revision),
                String::from(path),
                key,
            ));
        }
        Ok(created.first().map(|(_, _, key)| *key))
    }
}
