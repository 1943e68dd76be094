//! Detection of other nodes of the same cluster that use this engine.

use std::collections::{BTreeSet, HashMap};

use bollard::query_parameters::ListContainersOptionsBuilder;

use super::{DockerEngine, failure::OperationContext};
use crate::{
    error::Error,
    ownership::{CLUSTER_LABEL, MANAGED_LABEL, NODE_LABEL},
};

impl DockerEngine {
    /// Returns the ids of other nodes in the owner's cluster that have containers or networks here.
    /// They either share the engine, or are this machine's identity from before it rejoined.
    pub async fn other_nodes(&self) -> Result<BTreeSet<String>, Error> {
        let labels = [MANAGED_LABEL, (CLUSTER_LABEL, self.owner.cluster.as_str())];
        let labels: Vec<String> = labels.map(|(key, value)| format!("{key}={value}")).into();
        let filters = HashMap::from([("label", labels)]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let containers = self
            .connection
            .call(
                &OperationContext::engine("list containers"),
                self.connection.limits.read,
                |api| {
                    let options = options.clone();
                    async move { api.docker.list_containers(Some(options)).await }
                },
            )
            .await?;
        let networks =
            self.networks_where(&OperationContext::engine("list networks"), filters).await?;
        let of_containers =
            containers.into_iter().filter_map(|it| it.labels?.get(NODE_LABEL).cloned());
        let of_networks = networks.into_iter().filter_map(|it| it.labels.get(NODE_LABEL).cloned());
        Ok(of_containers.chain(of_networks).filter(|node| *node != self.owner.node).collect())
    }
}
