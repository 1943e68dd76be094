//! `docker events` for the whole cluster.
//!
//! Each request merges the event streams of all engines ([`engines`]) with the changes of objects
//! ([`objects`], [`swarm`]). An engine's events get the cluster's identities in [`translate`].

mod engines;
mod objects;
mod swarm;
mod tasks;
mod translate;

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::{future::join_all, stream};
use jiff::Timestamp;
use smr_control::RelayBody;
use smr_docker_spec::{
    Filters,
    event::{Event, FILTERS, parse_time},
};
use smr_keyspace::MEMBERS;
use smr_model::Health;
use tokio::{
    sync::{broadcast, mpsc},
    task::JoinSet,
};

pub(crate) use self::objects::ObjectEvents;
use self::{engines::EngineEvents, translate::Translator};
use crate::{
    call::Call,
    reply::{self, Failure, Reply},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[route!(GET "/events", Viewer, events)];

/// How long to wait for the engines before responding. An engine that connects later replays the
/// missed events.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of events that are buffered for a slow client.
const QUEUE: usize = 256;

/// The state of one request.
struct Subscription {
    call: Call,
    filters: Filters,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    /// The time that separates past events from new ones.
    start: Timestamp,
    translator: Translator,
    objects: broadcast::Receiver<Event>,
    /// The nodes whose events are streamed. Each has a task in `tasks`.
    nodes: BTreeSet<u64>,
    tasks: JoinSet<()>,
    from_engines: mpsc::Sender<(u64, Event)>,
    client: mpsc::Sender<Bytes>,
}

async fn events(call: Call, _: RelayBody) -> Reply {
    let filters = call.query.filters(FILTERS)?;
    let (since, until) = (call.query.text("since"), call.query.text("until"));
    let (since, until) = (parse_time(since)?, parse_time(until)?);
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        return Err(Failure::invalid("`since` time cannot be after `until` time"));
    }
    call.api.catch_up().await;
    let (mut past, objects) = call.api.object_events.subscribe();
    let ((client, mut lines), (from_engines, engines)) =
        (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
    let mut subscription = Subscription {
        translator: Translator::new(&call)?,
        start: Timestamp::now(),
        nodes: BTreeSet::new(),
        tasks: JoinSet::new(),
        call,
        filters,
        since,
        until,
        objects,
        from_engines,
        client,
    };
    if since.is_none() && until.is_none() {
        past.clear();
    }
    past.retain(|event| subscription.translator.shows(event));
    subscription.connect(&mut past).await?;
    tokio::spawn(async move {
        let client = subscription.client.clone();
        tokio::select! {
            () = client.closed() => {}
            _ = subscription.run(past, engines) => {}
        }
    });
    Ok(reply::stream("application/json", stream::poll_fn(move |context| lines.poll_recv(context))))
}

impl Subscription {
    /// Subscribes to the engines that are up, and adds their past events to `past`. This precedes
    /// the response: clients act as soon as they have its headers, and must see the resulting
    /// events.
    async fn connect(&mut self, past: &mut Vec<Event>) -> Result<(), Failure> {
        let health = self.call.control().nodes().node_health()?;
        let mut nodes = self.members();
        nodes.retain(|node| health.get(node).is_none_or(|it| it.state != Health::Down));
        let range = (self.since.is_some() || self.until.is_some())
            .then(|| (self.since, self.until.map_or(self.start, |until| until.min(self.start))));
        let engines = nodes.into_iter().map(|node| self.engine(node));
        let connected = join_all(engines.map(|mut engine| async move {
            let events = match range {
                Some((since, until)) => engine.past(since, until).await,
                None => {
                    engine.connect_now(CONNECT_TIMEOUT).await;
                    Vec::new()
                }
            };
            (engine, events)
        }));
        for (engine, events) in connected.await {
            for event in events {
                past.extend(self.translator.translate(engine.node, event).await);
            }
            self.follow(engine);
        }
        past.sort_by_key(|event| event.time);
        Ok(())
    }

    /// Sends the past events, then new ones. Returns when the stream ends.
    async fn run(
        &mut self,
        past: Vec<Event>,
        mut engines: mpsc::Receiver<(u64, Event)>,
    ) -> Option<()> {
        for event in past {
            self.send(&event).await?;
        }
        let remaining = self.until.map(|until| Timestamp::now().duration_until(until));
        let remaining = remaining.map_or(Duration::MAX, |it| it.try_into().unwrap_or_default());
        let mut end = std::pin::pin!(tokio::time::sleep(remaining));
        let mut members = self.call.control().reflector([MEMBERS.range()]);
        while !remaining.is_zero() {
            tokio::select! {
                biased;
                () = &mut end => break,
                // End the stream if the client has lagged so far that events were dropped.
                event = self.objects.recv() => self.send_object_event(&event.ok()?).await?,
                Some((node, event)) = engines.recv() => {
                    self.translator.await_object(node, &event).await;
                    // Send pending object events first, so that `create` precedes `start`.
                    while let Ok(event) = self.objects.try_recv() {
                        self.send_object_event(&event).await?;
                    }
                    if let Some(event) = self.translator.translate(node, event).await {
                        self.send(&event).await?;
                    }
                }
                () = members.changed() => {
                    for node in self.members() {
                        self.follow(self.engine(node));
                    }
                }
            }
        }
        Some(())
    }

    fn members(&self) -> BTreeSet<u64> {
        let members = self.call.control().nodes().members().unwrap_or_default();
        let ids = members.iter().map(|member| member.id).chain([self.call.control().node_id()]);
        ids.filter(|id| self.call.api.lists_node(*id)).collect()
    }

    fn engine(&self, node: u64) -> EngineEvents {
        EngineEvents::new(self.call.clone(), node, self.since.unwrap_or(self.start))
    }

    /// Starts streaming an engine's events, unless they are already being streamed.
    fn follow(&mut self, engine: EngineEvents) {
        if self.nodes.insert(engine.node) {
            self.tasks.spawn(engine.follow(self.from_engines.clone()));
        }
    }

    async fn send_object_event(&mut self, event: &Event) -> Option<()> {
        if self.translator.shows(event) { self.send(event).await } else { Some(()) }
    }

    /// Sends an event if it matches the time range and the filters. Returns `None` if the client
    /// has disconnected.
    async fn send(&mut self, event: &Event) -> Option<()> {
        let event = self.call.projection().event(event);
        let is_in_range = self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time <= until);
        if is_in_range && event.matches(&self.filters) {
            self.client.send(event.to_line().into()).await.ok()?;
        }
        Some(())
    }
}
