//! Swarm's ingress network. Published ports need no network here, so it is a placeholder that
//! nothing can join. Scripts remove and recreate it to change its subnet, which must not fail them.

use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use smr_cluster_admin::{ControlExt as _, SwarmRecord};
use smr_docker_spec::{
    network::{INGRESS, NetworkDetails},
    resource::check_name,
};
use smr_model::spec::{NetworkRef, OVERLAY};
use smr_pki::Role;

use super::Network;
use crate::{
    DockerApi,
    call::Call,
    ids::derived_id,
    ignored::swarm_settings,
    reply::{Failure, Reply, json},
};

impl DockerApi {
    /// Returns the ingress network, which exists once `docker swarm init` has run.
    pub(super) fn ingress_network(&self, networks: &[Network]) -> Result<Option<Network>, Failure> {
        let (record, revision) = self.control.admin().swarm()?;
        let name = record.ingress.unwrap_or_else(|| INGRESS.to_owned());
        if revision == 0 || name.is_empty() || networks.iter().any(|it| it.name == name) {
            return Ok(None);
        }
        Ok(networks.first().map(|bridge| Network {
            id: derived_id(&format!("{}/{name}", bridge.id)),
            name,
            reference: NetworkRef { name: INGRESS.to_owned(), ..NetworkRef::default() },
            details: NetworkDetails {
                driver: OVERLAY.to_owned(),
                is_attachable: false,
                ..bridge.details.clone()
            },
            object: None,
        }))
    }
}

/// Handles `docker network create --ingress`. `networks` are the others.
pub(super) async fn create(call: &Call, request: &Value, networks: &[Network]) -> Reply {
    let name = request["Name"].as_str().unwrap_or_default();
    check_name("network", name)?;
    if let Some(present) = call.api.ingress_network(networks)? {
        return Err(Failure::conflict(format!(
            "ingress network ({}) is already present",
            present.id
        )));
    }
    let warning =
        "the settings of an ingress network have no effect: published ports need no network";
    rename(call, name, warning).await?;
    let id = networks.first().map(|bridge| derived_id(&format!("{}/{name}", bridge.id)));
    Ok(json(StatusCode::CREATED, &json!({ "Id": id, "Warning": warning })))
}

pub(super) async fn remove(call: &Call) -> Result<(), Failure> {
    rename(call, "", "removing the ingress network has no effect: published ports stay open").await
}

async fn rename(call: &Call, name: &str, warning: &str) -> Result<(), Failure> {
    if call.actor.role != Role::Admin {
        let message =
            "the ingress network is a setting of the swarm; only an administrator can change it";
        return Err(Failure::new(StatusCode::FORBIDDEN, message));
    }
    let admin = call.control().admin();
    let (record, seen) = admin.swarm()?;
    let record = SwarmRecord { ingress: Some(name.to_owned()), ..record };
    if !admin.put_swarm(record, seen, &call.actor, Timestamp::now()).await? {
        return Err(Failure::out_of_sequence());
    }
    call.report_ignored(&swarm_settings(), &[warning.to_owned()]).await;
    Ok(())
}
