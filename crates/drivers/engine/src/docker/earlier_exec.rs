//! Waits for a command that an earlier process has started in a container.

use std::{sync::Arc, time::Duration};

use bollard::{models::ExecInspectResponse, query_parameters::InspectContainerOptions};

use super::{DockerEngine, client::Api, failure::OperationContext};
use crate::error::Error;

/// The engine has no request that waits for an exec.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl DockerEngine {
    pub(super) async fn wait_for_earlier_exec(
        &self,
        id: &str,
        command: &[String],
    ) -> Result<Option<i64>, Error> {
        let context = OperationContext::container("inspect", id);
        let inspect = |api: Arc<Api>| async move {
            api.docker.inspect_container(id, None::<InspectContainerOptions>).await
        };
        let container =
            self.connection.try_call(&context, self.connection.limits.read, inspect).await?;
        for exec_id in container.ok().and_then(|it| it.exec_ids).unwrap_or_default() {
            while let Some(exec) =
                self.find_exec(&context, &exec_id).await?.filter(|exec| runs(exec, command))
            {
                match exec.exit_code {
                    _ if exec.running == Some(true) => tokio::time::sleep(POLL_INTERVAL).await,
                    Some(code) => return Ok(Some(code)),
                    // It was created and never started.
                    None => break,
                }
            }
        }
        Ok(None)
    }

    async fn find_exec(
        &self,
        context: &OperationContext,
        id: &str,
    ) -> Result<Option<ExecInspectResponse>, Error> {
        let inspect = |api: Arc<Api>| async move { api.docker.inspect_exec(id).await };
        Ok(self.connection.try_call(context, self.connection.limits.read, inspect).await?.ok())
    }
}

fn runs(exec: &ExecInspectResponse, command: &[String]) -> bool {
    exec.process_config.as_ref().is_some_and(|process| {
        process.entrypoint.iter().chain(process.arguments.iter().flatten()).eq(command)
    })
}
