//! `docker service logs` for clusters with a node of `5864003` or older, and for services with more
//! replicas than the cluster merges. It reads the engines directly. This code is frozen.
//!
//! Each container has a reader, and all readers write whole lines to one small bounded channel, so
//! a slow client applies backpressure to the engines instead of filling memory. If a reader fails,
//! the others continue.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt as _;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use smr_control::{RelayBody, multiplexed_frame};
use smr_docker_spec::Query;
use smr_keyspace::{OBJECTS, STATUSES};
use smr_model::Health;
use smr_swarm_spec::task::{
    TaskState,
    logs::{LogConverter, LogFormat, task_details},
    node_id,
};
use smr_wire::{LineKind, LinesQuery, LogScope};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::Instant,
};

use super::{logs::LogRequest, service::ServiceTasks};
use crate::{
    call::{Call, read_body},
    reply::Failure,
    swarm_objects::SwarmObject,
};

/// How many containers are read at a time without `follow`.
const MAX_READERS: usize = 32;
/// The maximum number of containers that one request follows.
pub(super) const MAX_FOLLOWED: usize = 1000;
/// The minimum interval between two reads of the service's replicas.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How long an engine has to begin its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a broken stream is opened again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum size of an engine's error response.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Sends the log of a service, or of one of its tasks.
pub(super) async fn send_log(request: LogRequest, tasks: ServiceTasks) {
    let LogRequest { call, task, output, sender } = request;
    let mut merger = Merger {
        follows: call.query.flag("follow"),
        call,
        service: tasks.service.clone(),
        task,
        output,
        sender,
        sources: BTreeMap::new(),
        readers: JoinSet::new(),
        problems: BTreeSet::new(),
    };
    merger.run(tasks).await;
}

/// A container whose log is part of the response.
struct Source {
    node: u64,
    node_name: String,
    is_terminal: bool,
    /// The ids that prefix each line. The task id can change during a start-first update.
    details: watch::Sender<String>,
    task_number: u32,
    /// The container's last start time. A restarted container needs a new stream.
    started: Option<Timestamp>,
    /// Whether `tail` applies. False for a container that appears later, whose lines are all new.
    uses_tail: bool,
    /// The timestamp of the last line sent to the client.
    read_until: Option<Timestamp>,
    is_due: bool,
    is_reading: bool,
}

/// How a reader ended: its container, the time of its last line, and its error.
type ReaderEnd = (String, Option<Timestamp>, Result<(), Failure>);

struct Merger {
    call: Call,
    service: SwarmObject,
    /// The only task to read, if the request is for a single task.
    task: Option<String>,
    follows: bool,
    output: LogFormat,
    sender: mpsc::Sender<Bytes>,
    /// By container id.
    sources: BTreeMap<String, Source>,
    readers: JoinSet<ReaderEnd>,
    /// The reasons why the output is incomplete.
    problems: BTreeSet<String>,
}

impl Merger {
    async fn run(&mut self, tasks: ServiceTasks) {
        let key = self.service.object.key();
        let statuses = STATUSES.of_service(&key.group, &key.name);
        let mut changes =
            self.call.control().reflector([statuses.range(), OBJECTS.key(&key).range()]);
        let mut expects_more = self.add_sources(&tasks, true) && self.follows;
        self.send_removed(&tasks).await;
        drop(tasks);
        let mut refresh_at = Instant::now();
        loop {
            self.start_readers();
            if self.readers.is_empty() && !expects_more {
                break;
            }
            let changed = async {
                tokio::time::sleep_until(refresh_at).await;
                changes.changed().await;
            };
            tokio::select! {
                Some(end) = self.readers.join_next() => {
                    if let Ok(end) = end {
                        self.record_end(end);
                    }
                }
                () = changed, if expects_more => {
                    refresh_at = Instant::now() + REFRESH_INTERVAL;
                    expects_more = self.refresh().await;
                }
            }
        }
        if !self.problems.is_empty() && !self.output.is_terminal {
            let problems = Vec::from_iter(std::mem::take(&mut self.problems)).join("; ");
            let message = format!("incomplete log stream: {problems}\n");
            let _ = self.sender.send(multiplexed_frame(3, message.as_bytes())).await;
        }
    }

    /// With `since`, sends the lines of removed containers. Clients look each task up, so they get the slot's present one.
    async fn send_removed(&self, tasks: &ServiceTasks) -> Option<()> {
        let (asked, key) = (&self.call.query, self.service.object.key());
        let since = asked.text("since").parse().ok().filter(|it| {
            *it > 0.0 && self.task.is_none() && matches!(asked.text("tail"), "" | "all")
        })?;
        let since = Timestamp::from_duration(SignedDuration::try_from_secs_f64(since).ok()?).ok();
        let query = LinesQuery {
            of: format!("{}/{}", key.group, key.name),
            containers: LogScope::Removed,
            since,
            ..LinesQuery::default()
        };
        let slots: BTreeMap<_, _> =
            tasks.tasks().map(|it| (it.status.key.index, it.id.clone())).collect();
        let mut converter = LogConverter::new(
            LogFormat { is_terminal: false, has_timestamps: true, has_details: false },
            self.output,
        );
        let mut lines = self.call.api.runtime.history.lines(query).ok()?;
        while let Some(line) = lines.next().await {
            let (channel, name) =
                if line.kind == LineKind::Stdout { (1, "stdout") } else { (2, "stderr") };
            let Some(task) = slots.get(&line.replica.index).filter(|_| asked.flag(name)) else {
                continue;
            };
            let (details, mut converted) =
                (task_details(&node_id(&line.node), &self.service.id, task), Vec::new());
            let mut text = line.shown(true);
            if !text.ends_with(b"\n") {
                text.push(b'\n');
            }
            converter.push(&multiplexed_frame(channel, &text), &details, &mut converted).ok()?;
            self.sender.send(converted.into()).await.ok()?;
        }
        Some(())
    }

    /// Reloads the service. Returns whether more containers may still appear.
    async fn refresh(&mut self) -> bool {
        let Ok(object) = self.call.control().object(&self.service.object.key()).await else {
            return true;
        };
        let Some(object) = object.filter(|it| it.uid == self.service.object.uid) else {
            self.sources.clear();
            return false;
        };
        self.service.object = object.into();
        match ServiceTasks::read(&self.call.api, self.service.clone()).await {
            Ok(tasks) => self.add_sources(&tasks, false),
            Err(_) => true,
        }
    }

    /// Updates the sources. Returns whether more containers may still appear.
    fn add_sources(&mut self, tasks: &ServiceTasks, is_first: bool) -> bool {
        let (mut present, mut expects_more) = (BTreeSet::new(), self.task.is_none());
        let health = self.call.control().node_health().unwrap_or_default();
        for task in tasks.tasks().filter(|it| self.task.as_ref().is_none_or(|id| *id == it.id)) {
            expects_more |= task.state <= TaskState::Running;
            if !task.has_output() {
                continue;
            }
            let status = task.status;
            // A request to a lost node would delay the end of the response.
            if !self.follows
                && health.get(&status.node_id).is_some_and(|it| it.state == Health::Down)
            {
                self.problems.insert(format!("node {} is down", status.node));
                continue;
            }
            present.insert(task.container_id);
            let details = task_details(&node_id(&status.node), &self.service.id, &task.id);
            let source =
                self.sources.entry(task.container_id.to_owned()).or_insert_with(|| Source {
                    node: status.node_id,
                    node_name: status.node.clone(),
                    is_terminal: tasks.spec_at(task.generation).engine.tty,
                    details: watch::Sender::default(),
                    task_number: 0,
                    started: status.started_at,
                    uses_tail: is_first,
                    read_until: None,
                    is_due: true,
                    is_reading: false,
                });
            // A task temporarily has its predecessor's number while the predecessor stops. The
            // higher number is the final one.
            if task.number > source.task_number {
                source.task_number = task.number;
                source.details.send_replace(details);
            }
            let is_kept = status.run.is_some();
            source.is_due |= std::mem::replace(&mut source.started, status.started_at)
                != status.started_at
                && is_kept;
        }
        // Keep active readers: a replaced container leaves the status before its stream ends.
        self.sources.retain(|id, source| source.is_reading || present.contains(id.as_str()));
        expects_more
    }

    fn start_readers(&mut self) {
        let limit = if self.follows { MAX_FOLLOWED } else { MAX_READERS };
        let due = self.sources.iter_mut().filter(|(_, it)| it.is_due && !it.is_reading);
        for (id, source) in due.take(limit.saturating_sub(self.readers.len())) {
            (source.is_due, source.is_reading) = (false, true);
            let input = LogFormat {
                is_terminal: source.is_terminal,
                // Timestamps are needed to resume a broken stream. Avoid them with a TTY, where the
                // engine also inserts them in the middle of long lines.
                has_timestamps: self.output.has_timestamps || (self.follows && !source.is_terminal),
                // With the log option `env`, the engine's details contain environment variables.
                has_details: self.output.has_details
                    && !source.is_terminal
                    && self.call.projection().shows_values(),
            };
            let query = engine_query(&self.call.query, input, source);
            let mut reader = Reader {
                call: self.call.clone(),
                node: source.node,
                converter: LogConverter::new(input, self.output),
                details: source.details.subscribe(),
                sender: self.sender.clone(),
            };
            let (id, follows) = (id.clone(), self.follows);
            self.readers.spawn(async move {
                let result = reader.read(&format!("/containers/{id}/logs?{query}")).await;
                let is_untimed = !input.has_timestamps && reader.converter.has_written;
                let until = reader.converter.last_time.or_else(|| is_untimed.then(Timestamp::now));
                if follows && result.as_ref().is_err_and(is_transient) {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                (id, until, result)
            });
        }
    }

    fn record_end(&mut self, (id, until, result): ReaderEnd) {
        let Some(source) = self.sources.get_mut(&id) else { return };
        (source.is_reading, source.read_until) = (false, until.or(source.read_until));
        match result {
            Err(failure) if self.follows && is_transient(&failure) => source.is_due = true,
            // The container was removed meanwhile.
            Err(failure)
                if matches!(failure.status, StatusCode::NOT_FOUND | StatusCode::CONFLICT) => {}
            Err(failure) => {
                self.problems.insert(format!("node {}: {}", source.node_name, failure.message));
            }
            Ok(()) => {}
        }
    }
}

/// Returns whether the failure may be a temporary outage of the node or its engine.
fn is_transient(failure: &Failure) -> bool {
    failure.status.as_u16() >= StatusCode::BAD_GATEWAY.as_u16()
}

fn engine_query(asked: &Query, input: LogFormat, source: &Source) -> Query {
    let flag = |is_set: bool| if is_set { "1" } else { "0" };
    let mut query = Query::default()
        .with("timestamps", flag(input.has_timestamps))
        .with("details", flag(input.has_details));
    for name in ["stdout", "stderr", "follow", "since"] {
        query = query.with(name, asked.text(name));
    }
    match source.read_until.and_then(|it| it.checked_add(SignedDuration::from_nanos(1)).ok()) {
        Some(next) => {
            query.with("since", format!("{}.{:09}", next.as_second(), next.subsec_nanosecond()))
        }
        None if source.uses_tail => query.with("tail", asked.text("tail")),
        None => query,
    }
}

/// Copies the log of one container to the response.
struct Reader {
    call: Call,
    node: u64,
    converter: LogConverter,
    details: watch::Receiver<String>,
    sender: mpsc::Sender<Bytes>,
}

impl Reader {
    async fn read(&mut self, target: &str) -> Result<(), Failure> {
        let unavailable = |message: String| Failure::new(StatusCode::SERVICE_UNAVAILABLE, message);
        let request =
            self.call.send(self.node, Method::GET, target, HeaderMap::new(), RelayBody::default());
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
        let response = response.map_err(|_| unavailable("no response".to_owned()))??;
        let status = response.status();
        if status != StatusCode::OK {
            let body = read_body(response.into_body(), MAX_ERROR_BYTES).await?;
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            return Err(Failure::new(status, error["message"].as_str().unwrap_or(status.as_str())));
        }
        let mut chunks = response.into_body().into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| unavailable(error.to_string()))?;
            if !chunk.is_empty() {
                self.pass_on(&chunk).await?;
            }
        }
        self.pass_on(&[]).await
    }

    async fn pass_on(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        let mut lines = Vec::new();
        let converted = self.converter.push(chunk, &self.details.borrow(), &mut lines);
        if !lines.is_empty() {
            // If the client is gone, the merger ends all readers.
            let _ = self.sender.send(lines.into()).await;
        }
        converted.map_err(Failure::internal)
    }
}
