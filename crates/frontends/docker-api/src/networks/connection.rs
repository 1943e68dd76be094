//! `docker network connect` and `disconnect`. They edit the definition, which the node applies to
//! the existing container.

use http::StatusCode;
use smr_control::RelayBody;
use smr_model::spec::{ContainersSpec, NetworkRef};

use super::Network;
use crate::{
    call::{Call, read_json},
    reply::{Failure, Reply, empty},
};

pub(super) async fn connect(call: Call, body: RelayBody) -> Reply {
    let request = read_json(body).await?;
    let network = call.api.find_network(&call.name).await?;
    let container =
        call.api.find_container(request["Container"].as_str().unwrap_or_default()).await?;
    let aliases = request["EndpointConfig"]["Aliases"].as_array().into_iter().flatten();
    let aliases = aliases.filter_map(|alias| Some(alias.as_str()?.to_owned())).collect();
    let reference = NetworkRef { aliases, ..network.reference.clone() };
    call.change_definition(&container, |spec| {
        check_changeable(spec, &network)?;
        if spec.networks.iter().any(|it| it.name == reference.name) {
            let message = format!(
                "endpoint with name {} already exists in network {}",
                container.name, network.name
            );
            return Err(Failure::new(StatusCode::FORBIDDEN, message));
        }
        spec.networks.push(reference.clone());
        Ok(())
    })
    .await?;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn disconnect(call: Call, body: RelayBody) -> Reply {
    let request = read_json(body).await?;
    let network = call.api.find_network(&call.name).await?;
    let container =
        call.api.find_container(request["Container"].as_str().unwrap_or_default()).await?;
    call.change_definition(&container, |spec| {
        check_changeable(spec, &network)?;
        let index = spec.networks.iter().position(|it| it.name == network.reference.name);
        let message =
            format!("container {} is not connected to network {}", container.id, network.name);
        spec.networks.remove(index.ok_or_else(|| Failure::internal(message))?);
        Ok(())
    })
    .await?;
    Ok(empty(StatusCode::OK))
}

fn check_changeable(spec: &ContainersSpec, network: &Network) -> Result<(), Failure> {
    if matches!(network.name.as_str(), "host" | "none") {
        let name = &network.name;
        return Err(Failure::invalid(format!(
            "cannot connect to or disconnect from network {name}: create the container with --network {name}"
        )));
    }
    if !spec.has_addresses() {
        return Err(Failure::invalid(
            "container sharing network namespace with another container or host, or without a network, cannot be \
             connected to any other network",
        ));
    }
    Ok(())
}
