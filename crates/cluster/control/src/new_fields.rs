//! Rejects new fields while any member runs an older version that would ignore them.

use serde::Deserialize;
use smr_model::{
    DOCKER_API, Definition, FAILOVER_VERSION, INGRESS, NEW_FIELDS, Spec, spec::ContainersSpec,
};
use smr_state::RangeQuery;

use crate::{Control, Error, keyspace};

/// The fields of a node status that identify its supported definition version.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Knows {
    name: String,
    definitions: u32,
}

impl Control {
    /// Rejects definitions with fields that a member does not support.
    pub(crate) fn check_new_fields(&self, definitions: &[Definition]) -> Result<(), Error> {
        self.check_version(definitions, NEW_FIELDS, Definition::new_fields)?;
        self.check_version(definitions, DOCKER_API, Definition::docker_api_fields)?;
        self.check_version(definitions, INGRESS, |it| in_spec(it, ContainersSpec::ingress_fields))?;
        self.check_version(definitions, FAILOVER_VERSION, |it| {
            in_spec(it, ContainersSpec::failover_fields)
        })
    }

    /// Rejects the fields that `fields_of` finds if a member is older than `version`.
    fn check_version(
        &self,
        definitions: &[Definition],
        version: u32,
        fields_of: fn(&Definition) -> Vec<String>,
    ) -> Result<(), Error> {
        let mut all = definitions.iter().map(|it| (it.key(), fields_of(it)));
        let Some((key, fields)) = all.find(|(_, fields)| !fields.is_empty()) else {
            return Ok(());
        };
        match self.older_node(version)? {
            Some(node) => Err(Error::OlderNode { key: Box::new(key), fields, node }),
            None => Ok(()),
        }
    }

    /// Returns the name of a member that does not support definition version `version`, if any.
    pub(crate) fn older_node(&self, version: u32) -> Result<Option<String>, Error> {
        let nodes = self.scan(RangeQuery::prefix(keyspace::NODES))?;
        let known = nodes
            .kvs
            .iter()
            .map(|kv| serde_json::from_slice::<Knows>(&kv.value).unwrap_or_default());
        Ok(known.filter(|node| node.definitions < version).map(|node| node.name).next())
    }
}

fn in_spec(definition: &Definition, fields_of: fn(&ContainersSpec) -> Vec<String>) -> Vec<String> {
    let Spec::Containers(spec, _) = &definition.spec else { return Vec::new() };
    fields_of(spec).iter().map(|field| format!("spec.{field}")).collect()
}
