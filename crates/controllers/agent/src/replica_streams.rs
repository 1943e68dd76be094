//! Log and exec streams of local containers, for the API frontends.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use jiff::Timestamp;
use smr_control::{Control, ExecInput, ExecOutput, ExecSession, LogChunk, ReplicaStreams};
use smr_engine::{Channel, ContainerEngine, ExecRequest, LogRequest, TerminalSize};
use smr_keyspace::STATUSES;
use smr_model::{EngineState, ReplicaKey};
use smr_operations::RunKey;
use smr_wire::{ApiError, Code, ExecQuery, LogQuery};
use tokio::sync::{broadcast, mpsc};

use crate::{DebugLog, OneOffs, PastLogs, log_filter::LogFilter};

/// The replicas of this node.
#[derive(Clone)]
pub struct LocalReplicas {
    /// The object API.
    pub control: Control,
    /// The container engine.
    pub engine: Arc<dyn ContainerEngine>,
    /// The reconciler's debug log.
    pub debug: DebugLog,
    /// Logs of removed containers.
    pub past_logs: PastLogs,
    /// The handle for starting one-off containers.
    pub one_offs: OneOffs,
}

fn engine_error(error: &smr_engine::Error) -> ApiError {
    use smr_engine::ErrorClass;
    let code = match error.class() {
        ErrorClass::Unavailable => Code::EngineUnavailable,
        ErrorClass::NotFound => Code::NotFound,
        ErrorClass::Conflict | ErrorClass::NotOurs => Code::Conflict,
        ErrorClass::Refused | ErrorClass::WrongPlatform => Code::BadRequest,
        ErrorClass::ImageMissing | ErrorClass::PullFailed | ErrorClass::Other => Code::Internal,
    };
    let mut message = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        message = format!("{message}: {inner}");
        cause = inner.source();
    }
    ApiError::new(code, message)
}

impl LocalReplicas {
    /// Returns the engine's name of a replica's main container.
    async fn main_name(&self, replica: &ReplicaKey) -> String {
        match self
            .control
            .object(&replica.object())
            .await
            .ok()
            .flatten()
            .map(|it| it.definition.spec)
        {
            Some(smr_model::Spec::Containers(spec, _)) => {
                smr_reconcile::container_name(replica, &spec)
            }
            _ => replica.generated_name(),
        }
    }

    /// Returns the id of the local managed container with this name.
    async fn container(&self, name: &str) -> Result<String, ApiError> {
        let found = self.engine.inspect(name).await.map_err(|e| engine_error(&e))?;
        let owner = self.engine.owner();
        let is_managed =
            |own: &smr_engine::Ownership| own.cluster == owner.cluster && own.node == owner.node;
        match found {
            Some(container) if container.ownership.as_ref().is_some_and(is_managed) => {
                Ok(container.id)
            }
            _ => Err(ApiError::new(Code::NotFound, format!("container `{name}` not found"))
                .hint("run `smrctl ps` to see the replica's state")),
        }
    }

    /// Returns the log of a scheduled run: from its container, or else the saved one.
    async fn run_logs(
        &self,
        run: &RunKey,
        request: LogRequest,
    ) -> Result<BoxStream<'static, Result<smr_engine::Chunk, smr_engine::Error>>, ApiError> {
        // Only the name of a stored run may become a path.
        let is_known = self.control.has_row(&run.row_key())?;
        let path = self.past_logs.run_path(&run.container_name()).filter(|_| is_known);

        if is_known && let Ok(id) = self.container(&run.container_name()).await {
            let live = self.engine.logs(&id, request).await;
            let mut live = live.unwrap_or_else(|error| stream::iter([Err(error)]).boxed()).fuse();

            // The container of a run that has just ended can go at any moment. Its log is saved before that.
            let chunks = async move {
                let first = live.next().await;
                if matches!(first, Some(Err(_)))
                    && let Ok(Some(saved)) = crate::past_logs::read(path, &request).await
                {
                    return stream::iter(saved.into_iter().map(Ok)).boxed();
                }
                stream::iter(first).chain(live).boxed()
            };
            return Ok(stream::once(chunks).flatten().boxed());
        }

        let saved = crate::past_logs::read(path, &request).await;
        let saved = saved.map_err(|error| {
            ApiError::new(Code::Internal, format!("cannot read the log: {error}"))
        })?;
        let chunks = saved.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("run {} has no log", run.number))
                .hint("an operation, or a command with `in: replica`, has one once it has ended")
        })?;
        Ok(stream::iter(chunks.into_iter().map(Ok)).boxed())
    }

    /// Returns the log of the replica's last exited container. A crashed container that awaits
    /// replacement is read directly; otherwise the saved log is used.
    async fn previous_logs(
        &self,
        replica: &ReplicaKey,
        request: LogRequest,
    ) -> Result<BoxStream<'static, Result<smr_engine::Chunk, smr_engine::Error>>, ApiError> {
        let name = self.main_name(replica).await;
        let current = self.engine.inspect(&name).await.map_err(|e| engine_error(&e))?;
        let current = current.filter(|it| self.engine.owner().owns(&it.labels));
        let status = self.control.raw_row(&STATUSES.key((replica, self.control.node_id())))?;
        let status = status.and_then(|kv| STATUSES.decode(&kv).ok());
        let is_inactive = status.is_some_and(|status| status.state.is_inactive());
        if let Some(exited) = current.filter(|it| it.state == EngineState::Exited && !is_inactive) {
            return self.engine.logs(&exited.id, request).await.map_err(|e| engine_error(&e));
        }
        let saved = self.past_logs.read(replica, &request).await.map_err(|error| {
            ApiError::new(
                Code::Internal,
                format!("cannot read the previous container's logs: {error}"),
            )
        })?;
        let Some(chunks) = saved else {
            let message = format!("`{name}` has no previous container");
            return Err(ApiError::new(Code::NotFound, message).hint(
                "run `smrctl logs` without `--previous` to see the current container's logs",
            ));
        };
        Ok(stream::iter(chunks.into_iter().map(Ok)).boxed())
    }
}

#[async_trait]
impl ReplicaStreams for LocalReplicas {
    async fn logs(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        _: bool,
    ) -> Result<BoxStream<'static, Result<LogChunk, ApiError>>, ApiError> {
        let name = match query.container.as_deref() {
            None | Some("main") => self.main_name(replica).await,
            Some("init") => replica.init_name(),
            Some(other) => {
                let message = format!("unknown replica container `{other}`");
                let error = ApiError::new(Code::BadRequest, message);
                return Err(error.hint("container can be only `main` or `init`"));
            }
        };
        let request = LogRequest {
            follow: query.follow && !query.previous,
            tail: query.tail,
            since: query.since.and_then(|s| Timestamp::from_second(s).ok()),
            until: query.until.and_then(|s| Timestamp::from_second(s).ok()),
            timestamps: query.timestamps,
        };
        let find = query.find.as_deref().filter(|find| !find.is_empty());
        let filter = find.map(|find| LogFilter::new(find, query.timestamps)).transpose()?;
        let chunks = if let Some(number) = query.run {
            let job = query.job.clone().unwrap_or_else(|| smr_model::OWN_JOB.to_owned());
            self.run_logs(&RunKey { replica: replica.clone(), number, job }, request).await?
        } else if query.previous {
            self.previous_logs(replica, request).await?
        } else {
            let id = self.container(&name).await?;
            self.engine.logs(&id, request).await.map_err(|e| engine_error(&e))?
        };
        let chunks = match filter {
            Some(filter) => filter.apply(chunks),
            None => chunks,
        };
        let chunk = |chunk: Result<smr_engine::Chunk, smr_engine::Error>| match chunk {
            Ok(chunk) => {
                Ok(LogChunk { stderr: chunk.channel == Channel::Stderr, data: chunk.bytes })
            }
            Err(error) => Err(engine_error(&error)),
        };
        Ok(chunks.map(chunk).boxed())
    }

    async fn debug_log(
        &self,
        replica: &ReplicaKey,
        query: &LogQuery,
        _: bool,
    ) -> Result<BoxStream<'static, Bytes>, ApiError> {
        let (mut history, feed) = self.debug.read(replica);
        if let Some(tail) = query.tail {
            history
                .drain(..history.len().saturating_sub(usize::try_from(tail).unwrap_or(usize::MAX)));
        }
        let lines = stream::iter(history).map(|line| Bytes::from(line + "\n"));
        if !query.follow {
            return Ok(lines.boxed());
        }
        let replica = replica.clone();
        let live = stream::unfold((feed, replica), |(mut feed, replica)| async move {
            loop {
                match feed.recv().await {
                    Ok((key, line)) if key == replica => {
                        return Some((Bytes::from(line + "\n"), (feed, replica)));
                    }
                    Ok(_) => {}
                    Err(broadcast::error::RecvError::Lagged(missed)) => {
                        let line = format!("({missed} lines were dropped)\n");
                        return Some((Bytes::from(line), (feed, replica)));
                    }
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        });
        Ok(lines.chain(live).boxed())
    }

    async fn exec(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        _: bool,
    ) -> Result<ExecSession, ApiError> {
        let request = exec_request(query)?;
        let name = self.main_name(replica).await;
        // While its successor cannot be created, the previous container is the one that serves.
        let id = match self.container(&name).await {
            Err(error) if error.code == Code::NotFound => {
                let previous = format!("{name}{}", smr_reconcile::PREVIOUS_SUFFIX);
                self.container(&previous).await.or(Err(error))?
            }
            found => found?,
        };
        let session = self.engine.exec(&id, request).await.map_err(|e| engine_error(&e))?;
        Ok(adapt_session(session))
    }

    async fn run(
        &self,
        replica: &ReplicaKey,
        query: &ExecQuery,
        _: bool,
    ) -> Result<ExecSession, ApiError> {
        let started = self.one_offs.start(replica, exec_request(query)?, query.entrypoint.clone());
        started.await.map(adapt_session).map_err(|problem| {
            let message =
                format!("cannot start a one-off container for `{replica}`: {}", problem.message);
            ApiError::new(Code::Conflict, message)
        })
    }
}

fn exec_request(query: &ExecQuery) -> Result<ExecRequest, ApiError> {
    let command = serde_json::from_str(&query.command)
        .map_err(|_| ApiError::new(Code::BadRequest, "`command` is not a JSON array of strings"))?;
    let size = query.width.zip(query.height);
    Ok(ExecRequest {
        command,
        tty: query.tty,
        stdin: query.stdin,
        env: query
            .variables()
            .ok_or_else(|| ApiError::new(Code::BadRequest, "`env` is invalid"))?,
        working_dir: (!query.workdir.is_empty()).then(|| query.workdir.clone()),
        user: (!query.user.is_empty()).then(|| query.user.clone()),
        size: size.map(|(columns, rows)| TerminalSize { columns, rows }),
        ..ExecRequest::default()
    })
}

/// Adapts an engine exec session to the API's channels.
fn adapt_session(session: smr_engine::ExecSession) -> ExecSession {
    let smr_engine::ExecSession { input, output, control } = session;
    let (sender, mut inbox) = mpsc::channel::<ExecInput>(16);
    let control = Arc::from(control);
    let resizer: Arc<dyn smr_engine::ExecControl> = Arc::clone(&control);
    tokio::spawn(async move {
        let mut input = Some(input);
        while let Some(message) = inbox.recv().await {
            match message {
                ExecInput::Data(bytes) => {
                    if let Some(open) = &input
                        && open.send(bytes).await.is_err()
                    {
                        input = None;
                    }
                }
                ExecInput::Eof => input = None,
                ExecInput::Resize(size) => {
                    let size = TerminalSize { columns: size.width, rows: size.height };
                    if let Err(error) = resizer.resize(size).await {
                        tracing::debug!(%error, "failed to resize the terminal");
                    }
                }
            }
        }
    });
    let chunks = output.map(|chunk| match chunk {
        Ok(chunk) if chunk.channel == Channel::Stderr => ExecOutput::Stderr(chunk.bytes),
        Ok(chunk) => ExecOutput::Stdout(chunk.bytes),
        Err(error) => ExecOutput::Error(engine_error(&error)),
    });
    let end = stream::once(async move {
        match control.exit_code().await {
            Ok(code) => ExecOutput::Exit(code),
            Err(error) => ExecOutput::Error(engine_error(&error)),
        }
    });
    ExecSession { input: sender, output: chunks.chain(end).boxed() }
}
