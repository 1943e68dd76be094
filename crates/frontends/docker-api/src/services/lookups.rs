//! Finds the networks, secrets, configs, nodes and ports that a spec refers to.

use std::collections::BTreeMap;

use serde_json::Value;
use smr_docker_spec::network::INGRESS;
use smr_model::{Kind, ObjectKey, Protocol, Spec, docker_names::swarm_node_id, spec::NetworkRef};
use smr_swarm_spec::{
    identity::DATA_KEY,
    service::{self, Names, PortOwner},
};

use crate::{call::Call, networks::Network, reply::Failure, swarm_objects::SwarmObject};

/// A snapshot of the local copy.
#[derive(Default)]
pub(super) struct Lookups {
    networks: Vec<Network>,
    /// Secrets and configs.
    data: Vec<SwarmObject>,
    nodes: Vec<String>,
    /// All services except the one being converted.
    pub(super) services: Vec<SwarmObject>,
    /// An image with its `Config`.
    image: (String, Value),
}

impl Lookups {
    /// Loads only the networks.
    pub(super) async fn networks(call: &Call) -> Result<Self, Failure> {
        Ok(Self { networks: call.api.networks().await?, ..Self::default() })
    }

    /// Loads everything for the service with this id.
    pub(super) async fn all(call: &Call, id: &str) -> Result<Self, Failure> {
        let mut all = Self::networks(call).await?;
        all.data = call.api.swarm_objects(Kind::Secret).await?;
        all.data.extend(call.api.swarm_objects(Kind::Resource).await?);
        all.nodes = call.control().nodes().members()?.into_iter().map(|it| it.name).collect();
        all.services = call.api.swarm_objects(Kind::Containers).await?;
        all.services.retain(|it| it.id != id);
        Ok(all)
    }

    /// Fetches the image's `Config` from the nodes if the normalized spec inherits the image's
    /// health check command.
    pub(super) async fn add_image(&mut self, call: &Call, spec: &Value) -> Result<(), Failure> {
        let name = spec["TaskTemplate"]["ContainerSpec"]["Image"].as_str().unwrap_or_default();
        if service::inherits_health_command(spec)
            && let Some(image) = call.find_image(name).await?
        {
            self.image = (name.to_owned(), image.config);
        }
        Ok(())
    }
}

impl Names for Lookups {
    fn network(&self, reference: &str) -> Option<(String, NetworkRef)> {
        /// The length of an id in `docker network ls`.
        const SHORT_ID_LEN: usize = 12;
        let find = |test: &dyn Fn(&Network) -> bool| self.networks.iter().find(|it| test(it));
        let found = find(&|it| it.id == reference || it.name == reference)
            .or_else(|| find(&|it| it.reference.name == reference && reference != INGRESS))
            .or_else(|| {
                find(&|it| reference.len() >= SHORT_ID_LEN && it.id.starts_with(reference))
            })?;
        Some((found.id.clone(), found.reference.clone()))
    }

    fn data(&self, kind: Kind, id: &str) -> Option<(ObjectKey, String)> {
        let mut candidates = self.data.iter().filter(|it| it.object.definition.kind() == kind);
        let object = &candidates.find(|it| it.id == id || it.name == id)?.object;
        let (Spec::Secret(spec) | Spec::Resource(spec)) = &object.definition.spec else {
            return None;
        };
        // An object from a definition file may have arbitrary key names.
        let key = match spec.data.keys().chain(spec.binary_data.keys()).collect::<Vec<_>>()[..] {
            [only] => only.as_str(),
            ref keys => keys.iter().find(|key| **key == DATA_KEY)?.as_str(),
        };
        Some((object.key(), key.to_owned()))
    }

    fn node(&self, id: &str) -> Option<String> {
        self.nodes.iter().find(|name| swarm_node_id(name) == id).cloned()
    }

    fn published_ports(&self) -> BTreeMap<(u16, Protocol), PortOwner> {
        let mut owners = BTreeMap::new();
        for other in &self.services {
            let Spec::Containers(spec, _) = &other.object.definition.spec else { continue };
            for (port, is_ingress) in service::fixed_ports(spec) {
                if is_ingress || !owners.contains_key(&port) {
                    owners.insert(
                        port,
                        PortOwner { name: other.name.clone(), id: other.id.clone(), is_ingress },
                    );
                }
            }
        }
        owners
    }

    fn image_config(&self, image: &str) -> &Value {
        if self.image.0 == image { &self.image.1 } else { &Value::Null }
    }
}
