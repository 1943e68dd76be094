//! The engine's event stream, filtered to managed containers and volumes.

use std::collections::{HashMap, HashSet};

use bollard::{
    models::{EventMessage, EventMessageTypeEnum},
    query_parameters::EventsOptionsBuilder,
};
use futures_util::{StreamExt, stream::BoxStream};
use jiff::Timestamp;

use super::{
    DockerEngine,
    convert::parse_time,
    failure::{OperationContext, classify},
};
use crate::{
    error::Error,
    ownership::{Owner, Ownership},
    types::{EngineEvent, EngineEventKind, Health},
};

const ACTIONS: [&str; 11] = [
    "create",
    "start",
    "kill",
    "die",
    "oom",
    "destroy",
    "pause",
    "unpause",
    "health_status",
    "connect",
    "disconnect",
];

impl DockerEngine {
    pub(super) async fn open_events(
        &self,
        since: Option<Timestamp>,
    ) -> Result<BoxStream<'static, Result<EngineEvent, Error>>, Error> {
        let context = OperationContext::engine("stream events");
        // The request is sent only on the first poll, and the engine responds only with the first
        // event. To miss nothing in between, request events from the engine's current time.
        let since = match since {
            Some(since) => Some(since),
            None => {
                let info = self
                    .connection
                    .call(&context, self.connection.limits.read, |api| async move {
                        api.docker.info().await
                    })
                    .await?;
                parse_time(info.system_time.as_deref())
            }
        };
        let mut filter = Filter {
            owner: self.owner.clone(),
            owned_ids: self.summaries().await?.into_iter().filter_map(|s| s.id).collect(),
        };
        let filters = HashMap::from([
            ("type", ["container", "network", "volume"].map(str::to_owned).to_vec()),
            ("event", ACTIONS.map(str::to_owned).to_vec()),
        ]);
        let mut options = EventsOptionsBuilder::new().filters(&filters);
        if let Some(since) = since {
            let (seconds, nanos) = (since.as_second(), since.subsec_nanosecond());
            options = options.since(&format!("{seconds}.{nanos:09}"));
        }
        let api = self.connection.api().await?;
        let messages = api.docker.events(Some(options.build()));
        let endpoint = self.connection.endpoint.clone();
        let events = messages.filter_map(move |message| {
            let event = match message {
                Ok(message) => filter.event(message).map(Ok),
                Err(error) => Some(Err(classify(&endpoint, &context, error))),
            };
            std::future::ready(event)
        });
        // End the stream after the first error.
        let until_error = events.scan(false, |failed, item| {
            let previous = std::mem::replace(failed, item.is_err());
            std::future::ready((!previous).then_some(item))
        });
        Ok(until_error.fuse().boxed())
    }
}

/// A filter that passes the events of managed containers. Container events carry labels, but
/// network events carry only the container id.
struct Filter {
    owner: Owner,
    owned_ids: HashSet<String>,
}

impl Filter {
    fn event(&mut self, message: EventMessage) -> Option<EngineEvent> {
        let actor = message.actor?;
        let attributes = super::convert::sorted(actor.attributes);
        let action = message.action?;
        let nanos = message.time_nano.map(i128::from);
        let time = nanos
            .and_then(|nanos| Timestamp::from_nanosecond(nanos).ok())
            .or_else(|| Timestamp::from_second(message.time?).ok())?;
        let text = |key: &str| attributes.get(key).cloned().unwrap_or_default();

        match message.typ? {
            EventMessageTypeEnum::CONTAINER if self.owner.owns(&attributes) => {
                let id = actor.id?;
                let kind = container_event_kind(&action, &text("exitCode"))?;
                match kind {
                    EngineEventKind::Removed => self.owned_ids.remove(&id),
                    _ => self.owned_ids.insert(id.clone()),
                };

                let ownership = Ownership::from_labels(&attributes);
                // The `name` label shadows the `name` attribute. They are equal for main
                // containers; an init container's name is derived from its role.
                let name = match &ownership {
                    Some(own) if own.role == crate::Role::Init => own.replica.init_name(),
                    _ => text("name"),
                };
                Some(EngineEvent { time, container_id: id, name, ownership, kind })
            }
            EventMessageTypeEnum::NETWORK if matches!(action.as_str(), "create" | "destroy") => {
                let (container_id, name) = (String::new(), String::new());
                let kind = EngineEventKind::NetworksChanged;
                Some(EngineEvent { time, container_id, name, ownership: None, kind })
            }
            EventMessageTypeEnum::NETWORK => {
                let id = text("container");
                if !self.owned_ids.contains(&id) {
                    return None;
                }
                let kind = match action.as_str() {
                    "connect" => EngineEventKind::Connected(text("name")),
                    "disconnect" => EngineEventKind::Disconnected(text("name")),
                    _ => return None,
                };
                let name = String::new();
                Some(EngineEvent { time, container_id: id, name, ownership: None, kind })
            }
            EventMessageTypeEnum::VOLUME if matches!(action.as_str(), "create" | "destroy") => {
                let name = actor.id?;
                let kind = match action.as_str() {
                    "create" => EngineEventKind::VolumeCreated(name),
                    _ => EngineEventKind::VolumeRemoved(name),
                };
                let (container_id, name) = (String::new(), String::new());
                Some(EngineEvent { time, container_id, name, ownership: None, kind })
            }
            _ => None,
        }
    }
}

fn container_event_kind(action: &str, exit_code: &str) -> Option<EngineEventKind> {
    let kind = match action {
        "create" => EngineEventKind::Created,
        "start" => EngineEventKind::Started,
        "kill" => EngineEventKind::Signalled,
        "die" => EngineEventKind::Died(exit_code.parse().unwrap_or(-1)),
        "oom" => EngineEventKind::OutOfMemory,
        "destroy" => EngineEventKind::Removed,
        "pause" => EngineEventKind::Paused,
        "unpause" => EngineEventKind::Unpaused,
        health if health.starts_with("health_status") => {
            EngineEventKind::Health(match health.rsplit(": ").next() {
                Some("healthy") => Health::Healthy,
                Some("unhealthy") => Health::Unhealthy,
                _ => Health::Starting,
            })
        }
        _ => return None,
    };
    Some(kind)
}
