//! Refuses a node that is older than the previous release, because it would ignore parts of a request.

use futures_util::future::{BoxFuture, join};
use smr_model::{ProgramAge, require_supported};
use smr_wire::{ApiError, Code, endpoints::GET_VERSION};

use crate::{Client, Error};

impl Client {
    /// Sends a request to a node whose version may not be known yet. A read goes out beside the
    /// question, which saves a round trip. A write waits for the answer.
    pub(crate) async fn execute_if_supported(
        &self,
        request: reqwest::Request,
    ) -> Result<reqwest::Response, Error> {
        // `smrctl version` must work with every node.
        if request.url().path() == GET_VERSION.route.path {
            return self.transmit(request).await;
        }
        if request.method() != http::Method::GET {
            self.check_node_version().await?;
            return self.transmit(request).await;
        }

        match join(self.check_node_version(), self.transmit(request)).await {
            (Err(refusal @ Error::Api(_)), _) => Err(refusal),
            (_, response) => response,
        }
    }

    /// Asks for the node's version, unless that has passed before or this client does not check it.
    pub(crate) fn check_node_version(&self) -> BoxFuture<'_, Result<(), Error>> {
        let ask = || async {
            let answer = match self.call(&GET_VERSION, [], &(), ()).await {
                Ok(answer) => answer,
                // The request itself gets the same error, or needs no right to read the version.
                Err(Error::Api(_)) => return Ok(()),
                Err(error) => return Err(error),
            };
            let who = || format!("node `{}`", answer.node);
            require_supported(ProgramAge::Version(&answer.version), who)
                .map_err(|error| ApiError::new(Code::Conflict, error.to_string()).into())
        };
        Box::pin(async move {
            let Some(passed) = self.version_check() else { return Ok(()) };
            passed.get_or_try_init(ask).await.map(drop)
        })
    }
}
