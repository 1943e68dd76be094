//! Monitors the engine's availability and forwards its events.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use smr_engine::ContainerEngine;
use tokio::sync::mpsc::UnboundedSender;
use tokio_util::sync::CancellationToken;

use crate::{convert::error_chain, message::Message};

const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The availability of the container engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum EngineStatus {
    /// The engine has not been contacted yet.
    #[default]
    Unknown,
    /// The engine is reachable.
    Ready,
    /// The engine is unreachable, for the given reason.
    Down(String),
}

/// Keeps an event stream open and sends [`Message::EngineUp`] after each connect. The receiver then
/// lists containers to cover earlier changes; later ones arrive as events.
pub(crate) async fn run(
    engine: Arc<dyn ContainerEngine>,
    messages: UnboundedSender<Message>,
    stop: CancellationToken,
) {
    let mut delay = MIN_RETRY_DELAY;
    loop {
        let opened = tokio::select! {
            () = stop.cancelled() => return,
            opened = engine.events(None) => opened,
        };
        let why = match opened {
            Err(error) => error_chain(&error),
            Ok(mut events) => {
                delay = MIN_RETRY_DELAY;
                let _ = messages.send(Message::EngineUp);
                loop {
                    let event = tokio::select! {
                        () = stop.cancelled() => return,
                        event = events.next() => event,
                    };
                    match event {
                        Some(Ok(event)) => {
                            let _ = messages.send(Message::Engine(Box::new(event)));
                        }
                        Some(Err(error)) => break error_chain(&error),
                        None => break "the engine closed its event stream".to_owned(),
                    }
                }
            }
        };
        let _ = messages.send(Message::EngineDown(why));
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(delay) => {}
        }
        delay = (delay * 2).min(MAX_RETRY_DELAY);
    }
}
