//! Blocking calls to a node's control API.

use std::{net::SocketAddr, pin::Pin, time::Duration};

use futures_util::future::join_all;
use smr_cli_runtime::{error::Error, outcome::block_on, settings::Settings};
use smr_client::{Client, Options};
use smr_model::Health;
use smr_pki::Context;
use smr_wire::{ClusterStatus, MemberInfo, NodeView};

use crate::{
    qemu,
    quorum::Survey,
    record::{Machine, Machines},
};

/// The port of the control API, which also serves Docker's API.
pub(crate) const API_PORT: u16 = 1443;
/// Timeout for a response. Long enough for a node without a quorum to reject a read first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A node's address, and credentials for it.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Context);

impl Api {
    /// Runs requests with a new client, because connections do not outlive their runtime.
    pub(crate) fn call<T, E: Into<Error>>(
        &self,
        requests: impl AsyncFnOnce(Client) -> Result<T, E>,
    ) -> Result<T, Error> {
        let options = Options { response: RESPONSE_TIMEOUT, ..Options::default() };
        let client = Client::new(&self.0, options)?;
        let mut result = None;
        run(Box::pin(async {
            result = Some(requests(client).await);
            Ok(())
        }))?;
        result.expect("the future has completed").map_err(Into::into)
    }

    /// Returns the same credentials for another address.
    pub(crate) fn at(&self, address: &str) -> Result<Self, Error> {
        Ok(Self(self.0.clone().with_api(address)?))
    }

    /// Returns the node's own view of its cluster, which needs no quorum.
    pub(crate) fn status(&self) -> Result<ClusterStatus, Error> {
        self.call(async |client| client.with_stale_reads(true).cluster().await)
    }

    /// Like [`Api::status`], but fails if the address now belongs to a node with another name.
    pub(crate) fn status_of(&self, name: &str) -> Result<ClusterStatus, Error> {
        let status = self.status()?;
        let mut members = status.members.iter().map(|info| &info.member);
        if members.any(|member| member.id == status.node && member.name != name) {
            return Err(Error::machine(
                format!("another node answers at {}", self.0.api_url()),
                "",
            ));
        }
        Ok(status)
    }

    /// Lists the nodes from this node's local copy of the cluster state, which may be stale.
    pub(crate) fn nodes(&self) -> Result<Vec<NodeView>, Error> {
        Ok(self.call(async |client| client.with_stale_reads(true).nodes().await)?.items)
    }

    /// Returns the cluster status from a read that requires a quorum.
    pub(crate) fn confirmed_status(&self) -> Result<ClusterStatus, Error> {
        self.call(async |client| client.cluster().await)
    }

    /// Determines which members are running by calling each of them. The recorded health is not
    /// enough: the leader marks a stopped node as down only after `down_after`, and without a
    /// quorum the health is not updated at all.
    pub(crate) fn survey(&self) -> Result<Survey, Error> {
        let (status, has_quorum) = match self.confirmed_status() {
            Ok(status) => (status, true),
            Err(Error::Client(err)) if err.is_transient() => (self.status()?, false),
            Err(err) => return Err(err),
        };
        let answers = self.call(async |client| {
            let client = &client.with_stale_reads(true);
            let probes = status.members.iter().map(|info| async move {
                let is_down = has_quorum && info.health == Some(Health::Down);
                let id = info.member.id;
                // A call to a dead host takes seconds to fail, so use a short timeout for members
                // that are already marked as down.
                let limit = if is_down { Duration::from_secs(1) } else { RESPONSE_TIMEOUT };
                let answer = tokio::time::timeout(limit, client.program(&id.to_string())).await;
                matches!(answer, Ok(Ok(_))).then_some(id)
            });
            Ok::<_, Error>(join_all(probes).await)
        })?;
        let up = answers.into_iter().flatten().chain([status.node]).collect();
        Ok(Survey { status, has_quorum, up })
    }

    /// Returns whether these credentials and `other` trust the same CAs, and so belong to the same
    /// cluster.
    pub(crate) fn has_authorities_of(&self, other: &Context) -> bool {
        let pem =
            |context: &Context| context.credentials().ok().map(|it| it.authorities().to_pem());
        pem(&self.0).is_some_and(|own| Some(own) == pem(other))
    }
}

/// Calls `block_on` with a boxed future, so that it is not monomorphized for every request.
fn run(future: Pin<Box<dyn Future<Output = Result<(), Error>> + '_>>) -> Result<(), Error> {
    block_on(future)
}

/// Returns the address at which this computer is expected to reach a machine's node.
pub(crate) fn api_address(machine: &Machine) -> Option<String> {
    let direct = || machine.address.map(|ip| SocketAddr::new(ip, API_PORT).to_string());
    qemu::api_address(machine).or_else(direct)
}

/// Returns the credentials on this computer that may work for a machine's node.
pub(crate) fn saved_credentials(settings: &Settings, machine: &Machine) -> Vec<Api> {
    let own = Machines::open(settings).credentials(&machine.name).ok().flatten();
    let shared = machine.context.as_ref().and_then(|name| settings.contexts.get(name).ok());
    let address = api_address(machine);
    let mut found: Vec<Api> = Vec::new();
    for api in own.into_iter().chain(shared).map(Api) {
        let moved = address.as_ref().and_then(|address| api.at(address).ok());
        let moved = moved.filter(|it| it.0.api_url() != api.0.api_url());
        // Try the saved address first, because it may be a public address that forwards to the
        // node. Skip it for a virtual machine whose forwarded port has changed.
        found.extend((!qemu::is_virtual(machine) || moved.is_none()).then_some(api));
        found.extend(moved);
    }
    found
}

/// Returns this computer's credentials for the current context, and for each machine but one.
pub(crate) fn other_credentials(settings: &Settings, except: &str) -> Vec<Api> {
    let current = || Api(settings.context().ok()?).at(&settings.responding_url().ok()?).ok();
    let machines = Machines::open(settings).list().unwrap_or_default();

    let others = machines.iter().filter(|machine| machine.name != except);
    current().into_iter().chain(others.flat_map(|it| saved_credentials(settings, it))).collect()
}

/// Returns whether the node that gave this status is a restricted worker.
pub(crate) fn is_restricted(status: &ClusterStatus) -> bool {
    status.members.iter().any(|info| info.member.id == status.node && info.member.restricted)
}

/// Returns whether a cluster has the node `name` that gave `status`. A worker could claim another's id.
pub(crate) fn has_node(cluster: &ClusterStatus, name: &str, status: &ClusterStatus) -> bool {
    let is_it = |info: &MemberInfo| info.member.id == status.node && info.member.name == name;
    !status.id.is_empty() && cluster.id == status.id && cluster.members.iter().any(is_it)
}

/// Returns the API through which a node is managed: its own, or for a restricted worker, which can
/// neither drain itself nor see other nodes, that of a manager if this computer reaches one.
pub(crate) fn managing_api(
    settings: &Settings,
    name: &str,
    own: Api,
    status: &ClusterStatus,
) -> Api {
    if !is_restricted(status) {
        return own;
    }
    let is_manager =
        |api: &Api| api.status().is_ok_and(|it| !is_restricted(&it) && has_node(&it, name, status));
    other_credentials(settings, name).into_iter().find(is_manager).unwrap_or(own)
}

/// Returns the first of `candidates` at which the node `name` answers, or else the first error.
pub(crate) fn first_answer(
    candidates: Vec<Api>,
    name: &str,
) -> Result<(Api, ClusterStatus), Error> {
    let mut first_error = None;
    for api in candidates {
        match api.status_of(name) {
            Ok(status) => return Ok((api, status)),
            Err(err) => first_error = first_error.or(Some(err)),
        }
    }
    Err(first_error
        .unwrap_or_else(|| Error::machine(format!("no address of `{name}` is known"), "")))
}

/// Returns whether `node` runs on `machine`. The name alone is not enough, because another cluster
/// may have a node of the same name.
pub(crate) fn is_node_of(machine: &Machine, node: &NodeView) -> bool {
    let has_destination = node.machine.as_ref().is_some_and(|access| {
        access.destination == machine.destination && access.port == machine.port
    });
    let peer = node.member.as_ref().and_then(|it| it.peer.parse::<SocketAddr>().ok());
    let has_address = peer.is_some_and(|peer| Some(peer.ip()) == machine.address);
    node.status.name == machine.name && (has_destination || has_address)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn node(id: u64, name: &str, address: &str) -> NodeView {
        let time = "2026-01-31T10:00:00Z";
        serde_json::from_value(serde_json::json!({
            "id": id, "name": name, "addresses": [], "version": "0.1.0", "engine": "28.5.2",
            "engineReady": true, "startedAt": time, "health": { "state": "ready", "since": time },
            "member": { "id": id, "name": name, "peer": format!("{address}:9212"), "joined": time },
        }))
        .unwrap()
    }

    #[test]
    fn a_node_with_the_same_name_elsewhere_is_not_the_machines() {
        let mut machine =
            Machine { name: "a".into(), destination: "root@h".into(), ..Machine::default() };
        let mut other = node(1, "a", "a.example.com");
        assert!(!is_node_of(&machine, &other));
        machine.address = "192.0.2.1".parse().ok();
        assert!(!is_node_of(&machine, &node(1, "a", "192.0.2.2")));
        assert!(!is_node_of(&machine, &node(1, "b", "192.0.2.1")));
        assert!(is_node_of(&machine, &node(1, "a", "192.0.2.1")));
        other.machine = Some(machine.access());
        assert!(is_node_of(&machine, &other));
    }
}
