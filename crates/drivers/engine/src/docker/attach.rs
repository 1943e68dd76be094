//! Attaching to the standard streams of a container's main process.

use std::{sync::Arc, time::Duration};

use bollard::{
    errors::Error as ApiError,
    query_parameters::{AttachContainerOptionsBuilder, ResizeContainerTTYOptionsBuilder},
};
use futures_util::{FutureExt, StreamExt, future::BoxFuture};
use tokio::sync::mpsc;

use super::{
    DockerEngine,
    client::{Api, Endpoint},
    exec::{chunk, forward_stdin},
    failure::{OperationContext, classify},
};
use crate::{
    engine::{ExecControl, ExecSession},
    error::Error,
    reference::is_name,
    types::TerminalSize,
};

impl DockerEngine {
    pub(super) async fn attach_container(
        &self,
        id: &str,
        stdin: bool,
    ) -> Result<ExecSession, Error> {
        let context = OperationContext::container("attach to", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }
        let (api, limit) = (self.connection.api().await?, self.connection.limits.read);
        let options = AttachContainerOptionsBuilder::new().stream(true).stdout(true).stderr(true);
        let attach = api.docker.attach_container(id, Some(options.stdin(stdin).build()));
        let attached =
            tokio::time::timeout(limit, attach).await.map_err(|_| context.timeout(limit))?;
        let attached = attached.map_err(|error| self.classify(&context, error))?;
        let (input, receiver) = mpsc::channel(16);
        if stdin {
            tokio::spawn(forward_stdin(receiver, attached.input));
        }
        let endpoint = self.connection.endpoint.clone();
        let control = Control {
            api,
            id: id.to_owned(),
            context: context.clone(),
            endpoint: endpoint.clone(),
            timeout: limit,
        };
        let output = attached
            .output
            .map(move |item| item.map(chunk).map_err(|e| classify(&endpoint, &context, e)));
        Ok(ExecSession { input, output: output.boxed(), control: Box::new(control) })
    }
}

struct Control {
    api: Arc<Api>,
    id: String,
    context: OperationContext,
    endpoint: Endpoint,
    timeout: Duration,
}

impl ExecControl for Control {
    fn resize(&self, size: TerminalSize) -> BoxFuture<'_, Result<(), Error>> {
        async move {
            let options = ResizeContainerTTYOptionsBuilder::new();
            let options = options.w(size.columns.into()).h(size.rows.into()).build();
            let resize = self.api.docker.resize_container_tty(&self.id, options);
            let resized = tokio::time::timeout(self.timeout, resize).await;
            let resized = resized.map_err(|_| self.context.timeout(self.timeout))?;
            resized.map_err(|error| classify(&self.endpoint, &self.context, error))
        }
        .boxed()
    }

    /// Waits without a timeout, because a process may close its output long before it exits.
    fn exit_code(&self) -> BoxFuture<'_, Result<i64, Error>> {
        async move {
            let mut responses = Box::pin(self.api.docker.wait_container(&self.id, None));
            match responses.next().await {
                Some(Ok(answer)) => Ok(answer.status_code),
                Some(Err(ApiError::DockerContainerWaitError { code, .. })) => Ok(code),
                Some(Err(error)) => Err(classify(&self.endpoint, &self.context, error)),
                None => Err(self.context.other("the engine did not send the exit code")),
            }
        }
        .boxed()
    }
}
