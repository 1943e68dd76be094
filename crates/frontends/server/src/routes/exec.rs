//! Commands in containers, over a websocket.

use std::time::Duration;

use axum::{
    extract::{
        FromRequestParts as _, Request, State,
        ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade},
    },
    response::Response,
};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{
    SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use smr_control::{ExecInput, ExecOutput, ExecSession};
use smr_wire::{ApiError, Code, ExecControl, ExecQuery};
use tokio::sync::mpsc;

use super::replicas::ReplicaPath;
use crate::{
    api::Api,
    caller::{Caller, StreamEnd, stopping},
    extract::{Path, Query},
    respond::Failure,
};

/// Ping interval of a session without output, so that both ends detect a dead connection.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for sending the final message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a client message.
const MAX_MESSAGE: usize = 1024 * 1024;

pub(super) async fn exec(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<ExecQuery>,
    request: Request,
) -> Result<Response, Failure> {
    open(api, caller, &path, &query, request, Container::Running).await
}

pub(super) async fn one_off(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<ExecQuery>,
    request: Request,
) -> Result<Response, Failure> {
    open(api, caller, &path, &query, request, Container::New).await
}

/// The container in which a command runs.
enum Container {
    Running,
    New,
}

async fn open(
    api: Api,
    caller: Caller,
    path: &ReplicaPath,
    query: &ExecQuery,
    request: Request,
    container: Container,
) -> Result<Response, Failure> {
    let command: Result<Vec<String>, _> = smr_model::parse_request_json(query.command.as_bytes());
    if !command.is_ok_and(|command| !command.is_empty() || matches!(container, Container::New)) {
        let message = "parameter `command` must be a JSON array of at least one string";
        return Err(Failure::new(Code::BadRequest, message).hint("use `[\"ls\", \"-l\"]`"));
    }
    if query.variables().is_none() {
        let message = "parameter `env` must be a JSON array of assignments";
        return Err(Failure::new(Code::BadRequest, message).hint("use `[\"NAME=VALUE\"]`"));
    }
    let replica = api.control.replicas().find_replica(&path.group, &path.replica).await?.key;
    let upgrade = websocket(&api, request).await?;
    let (replicas, is_forwarded) = (&api.runtime.replicas, caller.role().is_node());
    let session = match container {
        Container::Running => replicas.exec(&replica, query, is_forwarded).await?,
        Container::New => replicas.run(&replica, query, is_forwarded).await?,
    };
    Ok(serve(upgrade, session, api.stream_end(caller)))
}

/// Checks that the request asks for a websocket.
pub(super) async fn websocket(api: &Api, request: Request) -> Result<WebSocketUpgrade, Failure> {
    let (mut parts, _) = request.into_parts();
    WebSocketUpgrade::from_request_parts(&mut parts, api).await.map_err(|rejection| {
        let message = format!("not a websocket request: {}", rejection.body_text());
        Failure::new(Code::BadRequest, message).hint("connect with a websocket")
    })
}

/// Accepts the websocket and connects it to the session.
pub(super) fn serve(upgrade: WebSocketUpgrade, session: ExecSession, end: StreamEnd) -> Response {
    let upgrade = upgrade.max_message_size(MAX_MESSAGE).max_frame_size(MAX_MESSAGE);
    upgrade.on_upgrade(move |socket| run(socket, session, end))
}

/// Relays input and output until the command exits, the client disconnects or loses access, or the
/// server stops.
async fn run(socket: WebSocket, session: ExecSession, end: StreamEnd) {
    let (mut sink, source) = socket.split();
    let last = tokio::select! {
        biased;
        reason = end.wait() => Some(ExecControl::Error(reason.unwrap_or_else(stopping))),
        last = relay(&mut sink, source, session) => last,
    };
    let Some(last) = last else { return };
    // Do not wait for a client that is not reading.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, close(sink, &last)).await;
}

/// Relays input and output. Returns the command's result, or `None` if the client disconnected.
async fn relay(
    sink: &mut SplitSink<WebSocket, Message>,
    source: SplitStream<WebSocket>,
    session: ExecSession,
) -> Option<ExecControl> {
    let ExecSession { input, mut output } = session;
    let mut pump = std::pin::pin!(receive(source, input));
    loop {
        let item = tokio::select! {
            () = &mut pump => return None,
            item = tokio::time::timeout(PING_INTERVAL, output.next()) => item,
        };
        let message = match item {
            Err(_) => Message::Ping(Bytes::new()),
            Ok(Some(ExecOutput::Stdout(data))) => output_message(1, &data),
            Ok(Some(ExecOutput::Stderr(data))) => output_message(2, &data),
            Ok(Some(ExecOutput::Exit(code))) => return Some(ExecControl::Exit(code)),
            Ok(Some(ExecOutput::Error(error))) => return Some(ExecControl::Error(error)),
            Ok(None) => {
                let error = ApiError::new(
                    Code::Internal,
                    "the command's session ended without an exit code",
                );
                return Some(ExecControl::Error(error));
            }
        };
        sink.send(message).await.ok()?;
    }
}

/// Forwards input until the client disconnects.
async fn receive(mut source: SplitStream<WebSocket>, input: mpsc::Sender<ExecInput>) {
    while let Some(Ok(message)) = source.next().await {
        let item = match message {
            Message::Binary(data) if data.is_empty() => ExecInput::Eof,
            Message::Binary(data) => ExecInput::Data(data),
            Message::Text(text) => match serde_json::from_str(&text) {
                Ok(ExecControl::Resize(size)) => ExecInput::Resize(size),
                _ => continue,
            },
            Message::Close(_) => return,
            Message::Ping(_) | Message::Pong(_) => continue,
        };
        // A command that has stopped reading input may still write output.
        let _ = input.send(item).await;
    }
}

async fn close(mut sink: SplitSink<WebSocket, Message>, last: &ExecControl) {
    let text = serde_json::to_string(last).expect("wire types always serialize to JSON");
    let frame = CloseFrame { code: 1000, reason: Utf8Bytes::from_static("") };
    // Ignore errors: the client may have disconnected.
    let _ = sink.send(Message::Text(text.into())).await;
    let _ = sink.send(Message::Close(Some(frame))).await;
}

fn output_message(stream: u8, data: &[u8]) -> Message {
    let mut message = BytesMut::with_capacity(1 + data.len());
    message.put_u8(stream);
    message.put_slice(data);
    Message::Binary(message.freeze())
}
