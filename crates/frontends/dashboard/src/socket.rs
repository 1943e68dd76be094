//! The WebSocket of one page, which carries state changes and logs.

use std::{sync::Arc, time::Duration};

use axum::extract::ws::{Message, WebSocket};
use serde::Deserialize;
use serde_json::json;
use smr_wire::{ApiError, Code};
use tokio::time::Instant;

use crate::{
    access::Principal,
    log_feed::{Batch, LogFeed, LogRequest},
    logs::Line,
    relay::Relay,
    server::Dashboard,
};

/// Interval over which changes are batched.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The shorter batch interval used until the initial sync completes.
const INITIAL_BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for a page's first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Keepalive interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// The first message of a page.
#[derive(Deserialize)]
struct Hello {
    token: String,
    context: String,
    /// The page's position before its connection broke.
    #[serde(default)]
    epoch: String,
    #[serde(default)]
    version: Option<u64>,
}

/// Any later message of a page.
#[derive(Deserialize)]
struct PageMessage {
    /// The logs to read, replacing the previous request.
    logs: Option<LogRequest>,
}

/// Serves a page until it disconnects.
pub(crate) async fn serve(mut socket: WebSocket, dashboard: Arc<Dashboard>) {
    let error = match handshake(&mut socket, &dashboard).await {
        Ok(Some(AuthenticatedPage { hello, authorization, principal: guest, relay })) => {
            let access = dashboard.access();
            let ended = async {
                tokio::select! {
                    error = access.session_ended(&guest, &authorization) => error,
                    refusal = relay.refused() => access.explain_refusal(refusal, &authorization),
                }
            };
            let _ = send_updates(socket, &hello, &relay, ended).await;
            return;
        }
        Ok(None) => return,
        Err(error) => error,
    };
    let _ = socket.send(Message::text(json!({"refused": error}).to_string())).await;
}

/// A page that is signed in.
struct AuthenticatedPage {
    hello: Hello,
    authorization: String,
    principal: Principal,
    relay: Arc<Relay>,
}

async fn handshake(
    socket: &mut WebSocket,
    dashboard: &Dashboard,
) -> Result<Option<AuthenticatedPage>, ApiError> {
    let Ok(Some(Ok(Message::Text(text)))) =
        tokio::time::timeout(HELLO_TIMEOUT, socket.recv()).await
    else {
        return Ok(None);
    };
    let hello: Hello = smr_model::parse_request_json(text.as_bytes()).map_err(|err| {
        ApiError::new(Code::BadRequest, format!("invalid handshake message: {err}"))
    })?;
    let authorization = format!("Bearer {}", hello.token);
    let guest = dashboard.access().authenticate(Some(&authorization))?;
    let relay = dashboard.relay(&guest, &hello.context)?;
    Ok(Some(AuthenticatedPage { hello, authorization, principal: guest, relay }))
}

/// Sends updates until the page disconnects or its session ends.
async fn send_updates(
    mut socket: WebSocket,
    hello: &Hello,
    relay: &Arc<Relay>,
    session_end: impl Future<Output = ApiError>,
) -> Result<(), axum::Error> {
    let mut session_end = std::pin::pin!(session_end);
    let mut page = relay.open(&hello.epoch, hello.version);
    let mut keepalive = tokio::time::interval(KEEPALIVE_INTERVAL);
    let mut logs: Option<(u64, LogFeed)> = None;
    let (mut has_changes, mut next) = (false, Instant::now());
    loop {
        tokio::select! {
            () = page.changed(), if !has_changes => has_changes = true,
            () = tokio::time::sleep_until(next), if has_changes => {
                has_changes = false;
                if let Some(news) = page.take_changes() {
                    socket.send(Message::text(news)).await?;
                }
                next = Instant::now() + if page.is_complete() { BATCH_INTERVAL } else { INITIAL_BATCH_INTERVAL };
            }
            batch = next_log_batch(logs.as_ref()) => {
                let id = logs.as_ref().map_or(0, |(id, _)| *id);
                if batch.done {
                    logs = None;
                }
                socket.send(Message::text(log_message(id, &batch))).await?;
            }
            message = socket.recv() => match message {
                Some(Ok(Message::Text(text))) => match smr_model::parse_request_json::<PageMessage>(text.as_bytes()) {
                    Ok(wish) => logs = wish.logs.map(|it| (it.id, LogFeed::start(relay, it))),
                    Err(error) => tracing::debug!(%error, "unknown request from a page"),
                },
                Some(Ok(Message::Close(_)) | Err(_)) | None => return Ok(()),
                Some(Ok(_)) => {}
            },
            error = &mut session_end => {
                return socket.send(Message::text(json!({"refused": error}).to_string())).await;
            }
            _ = keepalive.tick() => socket.send(Message::text("{}")).await?,
        }
    }
}

async fn next_log_batch(logs: Option<&(u64, LogFeed)>) -> Batch {
    match logs {
        Some((_, feed)) => feed.next().await,
        None => std::future::pending().await,
    }
}

fn log_message(id: u64, batch: &Batch) -> String {
    let row = |it: &Line| json!([it.time, it.source, it.origin as u8, it.text]);
    let lines: Vec<_> = batch.lines.iter().map(row).collect();
    json!({"logs": {"id": id, "lines": lines, "cursor": batch.cursor, "done": batch.done}})
        .to_string()
}
