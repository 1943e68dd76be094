//! Networks and volumes.

use smr_model::spec::{ENCRYPTED_OPTION, HOST_BINDING_OPTION, MTU_OPTION, network_restriction};

use super::{
    Converter, Object, escape_template, fit_object_name, sanitized_name,
    unsupported::{Refusal, is_ignored},
};
use crate::{
    collection::Labels,
    document::{Map, Yaml},
    location::Located,
    model::{Network, Volume},
};

impl Converter<'_> {
    pub(super) fn networks(&mut self) -> Vec<Object> {
        let mut objects = Vec::new();
        for (key, network) in &self.project.networks.entries {
            let path = format!("networks.{key}");
            if network.external.as_ref().is_some_and(|it| it.is) {
                if let Some(written) = &network.name
                    && let name = fit_object_name(sanitized_name(written))
                    && name != written.value
                {
                    let message = format!("`{}` must be an existing Docker network", written.value);
                    let hint = format!(
                        "if another project in the cluster declares it, use `name: {name}`"
                    );
                    self.report.note(&written.location, &path, &message, &hint);
                }
                continue;
            }
            let mut spec = Map::default();
            self.check_network_driver(&path, network);
            spec.put("driver", "overlay", &network.location);
            if let Some(internal) = network.internal.as_ref().filter(|it| it.value) {
                spec.put("internal", true, &internal.location);
            }
            let ipam = network.ipam.as_ref();
            if let Some(pool) = ipam.and_then(|it| it.config.as_ref()).and_then(|it| it.0.first()) {
                let message = "the cluster assigns addresses";
                let hint = "services reach each other by name; to set a range, use `ipv4AddressPool` in a `network` \
                    object";
                self.report.warning(&pool.location, &format!("{path}.ipam"), message, hint);
            }
            if let Some(ipv6) = network.enable_ipv6.as_ref().filter(|it| it.value) {
                let path = format!("{path}.enable_ipv6");
                self.report.warning(
                    &ipv6.location,
                    &path,
                    "has no effect: the network is IPv4-only",
                    "",
                );
            }
            self.network_driver_options(&path, network, &mut spec);
            let name = self.network_name(key);
            let implied = format!("{}_{key}", self.project.name);
            if let Some(written) =
                network.name.as_ref().filter(|it| it.value != name && it.value != implied)
            {
                let message = format!("`{}` is named `{name}` in the cluster", written.value);
                let hint = format!("write `name: {name}` here and in the projects that use it");
                self.report.warning(&written.location, &path, &message, &hint);
            }
            objects.push(Object {
                kind: "network",
                name,
                location: network.location.clone(),
                spec,
            });
        }
        objects
    }

    /// Another driver connects containers to something else than each other, such as a LAN.
    fn check_network_driver(&mut self, owner: &str, network: &Network) {
        let is_replaceable = |driver: &str| matches!(driver, "" | "bridge" | "overlay" | "default");
        let Some(driver) = network.driver.as_ref().filter(|it| !is_replaceable(it)) else { return };

        let message = format!(
            "the services would get a cluster network instead of one with the driver `{}`",
            driver.value
        );
        let remedy = "create it with `docker network create` on the node's own engine, and set `external: true`";
        let refusal = Refusal { owner, path: "driver", name: "driver", at: &driver.location };
        refusal.report(self.report, network.x_smr.as_ref(), &message, remedy);
    }

    fn network_driver_options(&mut self, owner: &str, network: &Network, spec: &mut Map) {
        let Some(written) = &network.driver_opts else { return };
        let settings = network.x_smr.as_ref();

        let mut options = Map::default();
        for (name, value) in written.0.with_values().filter(|it| !is_ignored(settings, it.0)) {
            let at = &value.location;
            match (name, network_restriction(name, value.value)) {
                (MTU_OPTION, _) => options.put(name, value.value, at),
                // Docker does not look at the value. The node knows whether the overlay encrypts.
                (ENCRYPTED_OPTION, _) if value.value != "false" => options.put(name, "true", at),
                // The ports get this address.
                (HOST_BINDING_OPTION, _) => {}
                (_, Some(effect)) => {
                    let message = format!("`{name}` {effect}, which a cluster network does not");
                    let remedy = "use `internal: true` or separate networks, or an `external` network of the node's own engine";
                    let refusal = Refusal { owner, path: "driver_opts", name, at };
                    refusal.report(self.report, settings, &message, remedy);
                }
                (_, None) => {
                    let message = format!("`{name}` has no effect on a cluster network");
                    self.report.warning(at, &format!("{owner}.driver_opts"), &message, "");
                }
            }
        }

        if !options.is_empty() {
            spec.put("options", options, &written.location);
        }
    }

    pub(super) fn is_external_network(&self, key: &str) -> bool {
        let network = self.project.networks.get(key);
        network.is_some_and(|it| it.external.as_ref().is_some_and(|it| it.is))
    }

    /// Returns the name of a network, used both for the object and on the engine.
    pub(super) fn network_name(&self, key: &str) -> String {
        let network = self.project.networks.get(key);
        let name = network.and_then(|it| it.name.as_ref()).map_or(key, |it| it.as_str());
        if self.is_external_network(key) {
            name.to_owned()
        } else {
            fit_object_name(sanitized_name(name))
        }
    }

    /// Returns whether a volume's name is a template for every service that mounts it. Otherwise it
    /// is reported as an invalid name.
    fn is_templated_volume(&self, key: &str, name: &str) -> bool {
        name.contains("{{")
            && self.project.services.entries.iter().all(|(service, it)| {
                let mut mounts = it.volumes.iter().flat_map(|it| &it.0);
                !mounts.any(|it| it.volume_name() == Some(key))
                    || self.swarm_template(service, name).is_some()
            })
    }

    pub(super) fn volumes(&mut self) -> Vec<Object> {
        let mut objects = Vec::new();
        for (key, volume) in &self.project.volumes.entries {
            if volume.external.as_ref().is_some_and(|it| it.is) {
                continue;
            }
            // A name with placeholders stands for many volumes, which their mounts create.
            if let Some(name) = volume.name.as_ref().filter(|it| self.is_templated_volume(key, it))
            {
                if volume.driver.as_ref().is_some_and(|it| it.as_str() != "local")
                    || volume.driver_opts.is_some()
                {
                    let message = "a volume with placeholders in its name cannot have a `driver` or `driver_opts`";
                    let hint = "create the volumes beforehand, and set `external: true`";
                    self.report.error(
                        &name.location,
                        &format!("volumes.{key}.name"),
                        message,
                        hint,
                    );
                }
                continue;
            }
            let mut spec = Map::default();
            if let Some(name) = &volume.name {
                spec.put("engineName", name.as_str(), &name.location);
            }
            if let Some(driver) = &volume.driver {
                spec.put("driver", driver.as_str(), &driver.location);
            }
            if let Some(options) = &volume.driver_opts {
                spec.put("driver_opts", pairs(options, str::to_owned), &options.location);
            }
            let name = fit_object_name(sanitized_name(key));
            objects.push(Object { kind: "volume", name, location: volume.location.clone(), spec });
        }
        objects
    }
}

/// Returns where a volume's data is, as far as the file tells. A host directory counts as local.
pub(super) fn volume_scope(volume: &Located<Volume>) -> smr_model::VolumeScope {
    let driver = volume.driver.as_ref().map_or("local", |it| it.as_str());
    let options = volume.driver_opts.iter().flat_map(|it| it.0.with_values());
    let options = options.map(|(key, it)| (key.to_owned(), it.value.to_owned())).collect();
    if smr_model::is_on_one_node(driver, &options) {
        return smr_model::VolumeScope::Local;
    }
    smr_model::VolumeScope::classify(driver, &options, false)
}

/// Converts labels or options to a mapping, applying `change` to each value.
pub(super) fn pairs(labels: &Labels, change: impl Fn(&str) -> String) -> Yaml {
    let mut map = Map::default();
    for (key, value) in labels.0.with_values() {
        map.put(key, change(value.value), &value.location);
    }
    map.into()
}

/// Converts labels to a mapping, escaping template syntax.
pub(super) fn labels(labels: &Labels) -> Yaml {
    pairs(labels, escape_template)
}
