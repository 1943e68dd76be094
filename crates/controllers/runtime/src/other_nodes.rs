//! The control APIs of other nodes, called with this node's certificate.

use std::sync::Arc;

use smr_client::{Client, Error as ClientError};
use smr_control::Control;
use smr_model::Member;
use smr_pki::Credentials;
use smr_wire::{ApiError, Code, ReachRequest, ReachResponse};

/// A factory for clients of other nodes.
#[derive(Clone)]
pub struct OtherNodes {
    pub(crate) control: Control,
    credentials: Arc<dyn Fn() -> Credentials + Send + Sync>,
}

impl OtherNodes {
    /// Creates the factory. `credentials` returns the node's current certificate.
    pub fn new(
        control: Control,
        credentials: impl Fn() -> Credentials + Send + Sync + 'static,
    ) -> Self {
        Self { control, credentials: Arc::new(credentials) }
    }

    /// Returns a client for another node's control API.
    ///
    /// # Errors
    /// Fails if the node or its address is unknown.
    pub fn client(&self, node: u64) -> Result<(Client, Member), ApiError> {
        if self.control.is_restricted_worker() {
            let reason = "it cannot reach into other nodes; use a manager".to_owned();
            return Err(smr_control::Error::NotAManager { reason }.into());
        }
        let member = self.control.member(node)?;
        let name = member.as_ref().map_or_else(|| node.to_string(), |member| member.name.clone());
        let Some(member) = member.filter(|member| !member.api.is_empty()) else {
            let message = format!("the control API address of node `{name}` is unknown");
            return Err(ApiError::new(Code::Unavailable, message)
                .hint("`smrctl node ls` shows the status of the nodes"));
        };
        let options = smr_client::Options::default();
        let credentials = (self.credentials)();
        let client = if member.restricted {
            Client::for_worker((&member.api, node), &credentials, options)
        } else {
            Client::with_credentials(&member.api, &credentials, options)
        };
        let client = client.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
        Ok((client, member))
    }

    /// Has another node probe a host.
    ///
    /// # Errors
    /// Fails if that node is unreachable or refuses the request.
    pub async fn reach(self, node: u64, request: ReachRequest) -> Result<ReachResponse, ApiError> {
        let (client, member) = self.client(node)?;
        let request = ReachRequest { node: Some(member.name), ..request };
        client.reach(&request).await.map_err(forwarded_error)
    }
}

/// Converts the error of a forwarded request into this node's response.
pub(crate) fn forwarded_error(error: ClientError) -> ApiError {
    match error {
        ClientError::Api(error) => *error,
        other => {
            let message = format!("the target node is not responding: {other}");
            ApiError::new(Code::Unavailable, message)
                .hint("`smrctl node ls` shows the status of the nodes")
        }
    }
}
