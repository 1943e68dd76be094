//! Networks and volumes.

use super::{Converter, Object, escape_template, fit_object_name, sanitized_name};
use crate::{
    collection::Labels,
    document::{Map, Yaml},
    location::Located,
    model::Volume,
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
            let driver = network.driver.as_ref().map_or("", |it| it.as_str());
            if !matches!(driver, "" | "bridge" | "overlay" | "default") {
                let at = &network.driver.as_ref().map_or(&network.location, |it| &it.location);
                let message = format!("driver `{driver}` is limited to a single node");
                let hint = "the services use a cluster network instead; to use an existing Docker network, set \
                    `external: true`";
                self.report.warning(at, &path, &message, hint);
            }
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
            if let Some(options) = &network.driver_opts {
                let mtu = "com.docker.network.driver.mtu";
                let driver_options: Vec<_> = options.0.with_values().collect();
                if let Some((_, mtu_value)) = driver_options.iter().find(|(key, _)| *key == mtu) {
                    let value = Map::default().with(mtu, mtu_value.value);
                    spec.put("options", value, &mtu_value.location);
                }
                if let Some((key, value)) = driver_options.iter().find(|(key, _)| *key != mtu) {
                    let message = format!("`{key}` has no effect on a cluster network");
                    self.report.warning(
                        &value.location,
                        &format!("{path}.driver_opts"),
                        &message,
                        "",
                    );
                }
            }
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

    /// Returns the name of a network, used both for the object and on the engine.
    pub(super) fn network_name(&self, key: &str) -> String {
        let network = self.project.networks.get(key);
        let name = network.and_then(|it| it.name.as_ref()).map_or(key, |it| it.as_str());
        let is_external = network.is_some_and(|it| it.external.as_ref().is_some_and(|it| it.is));
        if is_external { name.to_owned() } else { fit_object_name(sanitized_name(name)) }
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
