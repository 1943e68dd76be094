//! Finds services that newly name a network that does not exist. Their next replica could not start.

use smr_keyspace::OBJECTS;
use smr_model::{Definition, Kind, ObjectKey, Spec, spec::NetworkRef};
use smr_wire::Warning;

use crate::{ApplyRequest, Error, Planner, Precondition, Replacement};

/// The networks that need no object.
const BUILT_IN: [&str; 5] = ["bridge", "cluster", "default", "host", "none"];

const HINT: &str = "create the network first, or correct its name";

impl Planner<'_> {
    /// Refuses an edit that adds such a network. Files only get a warning, because a script may apply
    /// the network next.
    pub(crate) fn check_networks_exist(
        &self,
        apply: &ApplyRequest,
        replacements: &[Replacement<'_>],
    ) -> Result<Vec<Warning>, Error> {
        let mut warnings = Vec::new();
        if !apply.is_from_files {
            return Ok(warnings);
        }

        for Replacement { wanted, stored } in replacements {
            let key = wanted.key();
            let is_edited = |it: &Precondition| matches!(it, Precondition::Revision(edited, _) if *edited == key);
            let known = stored.map(networks).unwrap_or_default();

            for (index, network) in networks(wanted).iter().enumerate() {
                let is_known = known.iter().any(|it| it.name == network.name);
                if is_known || self.has_network(network, &apply.definitions)? {
                    continue;
                }

                let message = format!("the network `{}` does not exist", network.name);
                if apply.preconditions.iter().any(is_edited) {
                    let path = format!("spec.networks[{index}]");
                    return Err(Error::invalid(&key, path, message, HINT));
                }
                let message = format!("`{}` cannot start: {message}; {HINT}", key.short());
                warnings.push(Warning { message });
            }
        }
        Ok(warnings)
    }

    /// An engine knows a network by its name alone, so that of any group counts.
    fn has_network(&self, network: &NetworkRef, applied: &[Definition]) -> Result<bool, Error> {
        let is_named = |key: &ObjectKey| key.kind == Kind::Network && key.name == network.name;
        let written = ObjectKey::new(Kind::Network, &network.group, &network.name);

        Ok(BUILT_IN.contains(&network.name.as_str())
            || applied.iter().any(|it| is_named(&it.key()))
            || self.has_row(&OBJECTS.key(&written))?
            || self.has_external_network(&network.name)?
            || self.keys(&OBJECTS)?.iter().any(is_named))
    }
}

fn networks(definition: &Definition) -> &[NetworkRef] {
    match &definition.spec {
        Spec::Containers(spec, _) => &spec.networks,
        _ => &[],
    }
}
