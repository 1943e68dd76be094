//! Warns when a name gets another address. Clients such as nginx resolve it only when they start.

use std::collections::BTreeMap;

use smr_model::{Definition, Spec};

use super::DeployedProject;

impl DeployedProject<'_> {
    /// Returns a warning for each service whose clients may keep a dead address after these definitions.
    pub fn address_warnings(&self, definitions: &[Definition]) -> Vec<String> {
        const RESTART: &str = "restart the clients that resolve it only once, such as nginx";
        let mut owners = BTreeMap::new();
        for (name, (spec, _)) in &self.services {
            owners.extend(
                spec.aliases.iter().map(String::as_str).chain([*name]).map(|alias| (alias, name)),
            );
        }
        let mut warnings = Vec::new();
        for Definition { meta, spec, .. } in
            definitions.iter().filter(|it| it.meta.group == self.group)
        {
            let Spec::Containers(spec, _) = spec else { continue };
            let name = &meta.name;
            if self.services.contains_key(name.as_str()) {
                let mut networks =
                    spec.networks.iter().filter(|it| it.group.is_empty()).map(|it| &it.name);
                warnings.extend(networks.find(|it| self.host_networks.contains_key(*it)).map(|network| {
                    format!(
                        "each new container of `{name}` has another address on `{network}`: {RESTART}, or use a network of the \
                         cluster, which `docker network create -d overlay` makes through its socket"
                    )
                }));
                continue;
            }
            let former = spec.aliases.iter().find_map(|alias| owners.get_key_value(alias.as_str()));
            warnings.extend(former.map(|(alias, other)| {
                format!("`{alias}` now leads to `{name}`, which has another address: once `{other}` is removed, {RESTART}")
            }));
        }
        warnings
    }
}
