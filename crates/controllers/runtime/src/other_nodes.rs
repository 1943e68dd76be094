//! The control APIs of other nodes, called with this node's certificate.

use std::{net::SocketAddr, sync::Arc};

use futures_util::future::BoxFuture;
use smr_alerts::ControlPortProbe;
use smr_client::{Client, Error as ClientError};
use smr_control::Control;
use smr_model::Member;
use smr_peer::{PeerError, Peers};
use smr_pki::Credentials;
use smr_wire::{ApiError, Code, ReachRequest, ReachResponse};

/// A factory for clients of other nodes.
#[derive(Clone)]
pub struct OtherNodes {
    pub(crate) control: Control,
    peers: Peers,
    credentials: Arc<dyn Fn() -> Credentials + Send + Sync>,
}

impl OtherNodes {
    /// Creates the factory. `credentials` returns the node's current certificate.
    pub fn new(
        control: Control,
        peers: Peers,
        credentials: impl Fn() -> Credentials + Send + Sync + 'static,
    ) -> Self {
        Self { control, peers, credentials: Arc::new(credentials) }
    }

    /// Returns a client for another node's control API.
    ///
    /// # Errors
    /// Fails if the node or its address is unknown, or it accepts no connection.
    pub async fn client(&self, node: u64) -> Result<(Client, Member), ApiError> {
        if self.control.is_restricted_worker() {
            let reason = "it cannot reach into other nodes; use a manager".to_owned();
            return Err(smr_control::Error::NotAManager { reason }.into());
        }
        let member = self.control.nodes().member(node)?;
        let name = member.as_ref().map_or_else(|| node.to_string(), |member| member.name.clone());
        let Some(member) = member.filter(|member| !member.api.is_empty()) else {
            let message = format!("the control API address of node `{name}` is unknown");
            return Err(ApiError::new(Code::Unavailable, message)
                .hint("`smrctl node ls` shows the status of the nodes"));
        };

        let port = member.api.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        let overlay_url = match self.peers.overlay_route(node).await {
            Ok(address) => address.zip(port).map(|it| format!("https://{}", SocketAddr::from(it))),
            Err(error @ PeerError::Unreachable { .. }) => {
                return Err(not_responding(&error.report()));
            }
            // The control API has its own rules for certificates, and its own messages.
            Err(_) => None,
        };

        let (options, credentials) = (smr_client::Options::default(), (self.credentials)());
        let client = match overlay_url {
            url if member.restricted => Client::for_worker(
                (url.as_ref().unwrap_or(&member.api), node),
                &credentials,
                options,
            ),
            Some(url) => Client::for_node((&url, node), &credentials, options),
            None => Client::with_credentials(&member.api, &credentials, options),
        };
        let client = client.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
        Ok((client, member))
    }

    /// Has another node probe a host.
    ///
    /// # Errors
    /// Fails if that node is unreachable or refuses the request.
    pub async fn reach(self, node: u64, request: ReachRequest) -> Result<ReachResponse, ApiError> {
        let (client, member) = self.client(node).await?;
        let request = ReachRequest { node: Some(member.name), ..request };
        client.reach(&request).await.map_err(forwarded_error)
    }
}

impl ControlPortProbe for OtherNodes {
    fn failure(&self, node: u64) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let (client, _) = self.client(node).await.ok()?;

            // Any response, even a refusal, shows that the port is open.
            match client.version().await.err()? {
                ClientError::Unreachable { source, .. } => Some(source.to_string()),
                error @ ClientError::Timeout { .. } => Some(error.to_string()),
                _ => None,
            }
        })
    }
}

/// Converts the error of a forwarded request into this node's response.
pub(crate) fn forwarded_error(error: ClientError) -> ApiError {
    match error {
        ClientError::Api(error) => *error,
        other => not_responding(&other.to_string()),
    }
}

fn not_responding(cause: &str) -> ApiError {
    ApiError::new(Code::Unavailable, format!("the target node is not responding: {cause}"))
        .hint("`smrctl node ls` shows the status of the nodes")
}
