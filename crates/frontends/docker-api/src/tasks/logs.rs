//! `docker service logs`: translates the cluster's merged log into Docker's frames.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Method};
use jiff::Timestamp;
use smr_control::{RelayBody, multiplexed_frame};
use smr_docker_spec::Query;
use smr_keyspace::{OBJECTS, STATUSES};
use smr_model::Kind;
use smr_swarm_spec::task::{
    Task, TaskState,
    logs::{LogFormat, parse_since, task_details},
    node_id,
};
use smr_wire::{LineKind, LinesQuery, LogCursor, LogLine, LogScope};
use tokio::{sync::mpsc, time::Instant};

use super::{find_task, service::ServiceTasks};
use crate::{
    call::{Call, read_body},
    reply::{self, Failure, Reply},
    streams::{output_format, with_stream_type},
    swarm_objects::SwarmObject,
};

/// The number of chunks that are buffered for the client.
const QUEUED_CHUNKS: usize = 16;
/// The most tasks that one request follows, which is as many as the cluster merges.
const MAX_FOLLOWED: usize = 1000;
/// The number of replicas in one query for a service with more than that. Their names are part of a URL.
const BATCH_REPLICAS: usize = 100;
/// The most lines in one chunk.
const CHUNK_LINES: usize = 64;
/// How long the task of a container is remembered. Its id changes once in a start-first update.
const TASK_CACHE_TIME: Duration = Duration::from_secs(1);
/// How long an engine has to name the attributes of a container's lines, and the size of its answer.
const ATTRIBUTES_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_ATTRIBUTES_BYTES: usize = 1 << 20;
/// The channels of Docker's frames.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const SYSTEM_ERROR: u8 = 3;

/// A client's request, and the way back to it.
struct LogRequest {
    call: Call,
    /// The only task to read, if the request is for a single task.
    task: Option<String>,
    output: LogFormat,
    sender: mpsc::Sender<Bytes>,
}

pub(super) async fn service_logs(call: Call, _: RelayBody) -> Reply {
    let service = call.api.find_swarm_object(Kind::Containers, "service", &call.name).await?;
    respond(call, service, None).await
}

pub(super) async fn task_logs(call: Call, _: RelayBody) -> Reply {
    let (service, id) = find_task(&call.api, &call.name).await?;
    respond(call, service, Some(id)).await
}

async fn respond(call: Call, service: SwarmObject, task: Option<String>) -> Reply {
    check_query(&call.query)?;
    let tasks = ServiceTasks::read(&call.api, service).await?;

    let is_large = task.is_none() && replicas_of(&tasks).len() > MAX_FOLLOWED;
    if is_large && call.query.flag("follow") {
        let message =
            format!("cannot follow more than {MAX_FOLLOWED} tasks; follow single tasks instead");
        return Err(Failure::invalid(message));
    }

    let output = LogFormat {
        is_terminal: tasks.spec_at(tasks.service.object.generation).engine.tty,
        has_timestamps: call.query.flag("timestamps"),
        has_details: call.query.flag("details"),
    };
    let version = call.version;
    let (sender, mut receiver) = mpsc::channel(QUEUED_CHUNKS);
    let request = LogRequest { call, task, output, sender: sender.clone() };

    let sending = async move {
        let mut translator = Translator::new(request, tasks);
        if is_large {
            translator.copy_in_batches().await;
        } else {
            translator.copy_merged().await;
        }
        translator.report_problems().await;
    };
    tokio::spawn(async move {
        tokio::select! {
            () = sending => {}
            () = sender.closed() => {}
        }
    });

    let chunks = stream::poll_fn(move |context| receiver.poll_recv(context));
    Ok(with_stream_type(reply::stream("", chunks), output_format(output.is_terminal), version))
}

/// Returns the replicas that have a task, as a [`LinesQuery`] names them.
fn replicas_of(tasks: &ServiceTasks) -> Vec<String> {
    let keys: BTreeSet<_> = tasks.tasks().map(|task| &task.status.key).collect();
    keys.into_iter().map(LinesQuery::path).collect()
}

fn check_query(query: &Query) -> Result<(), Failure> {
    if !query.flag("stdout") && !query.flag("stderr") {
        return Err(Failure::invalid("Bad parameters: you must choose at least one stream"));
    }
    if !matches!(query.text("tail"), "" | "all") && query.text("tail").parse::<i64>().is_err() {
        return Err(Failure::invalid("tail value must be a positive integer or \"all\""));
    }
    if !query.text("since").bytes().all(|it| it.is_ascii_digit() || b".-".contains(&it)) {
        return Err(Failure::invalid("since must be a Unix timestamp"));
    }
    Ok(())
}

struct Translator {
    request: LogRequest,
    tasks: ServiceTasks,
    read_at: Instant,
    /// By short container id, its task's id, until the tasks are read again.
    task_ids: BTreeMap<String, Option<String>>,
    /// By replica index, its last container with what the log options add to each of its lines.
    attributes: BTreeMap<u32, (String, Vec<u8>)>,
    /// The reasons why the output is incomplete.
    problems: BTreeSet<String>,
    /// Whether the container of the only requested task has ended.
    has_task_ended: bool,
}

impl Translator {
    fn new(request: LogRequest, tasks: ServiceTasks) -> Self {
        Self {
            request,
            tasks,
            read_at: Instant::now(),
            task_ids: BTreeMap::new(),
            attributes: BTreeMap::new(),
            problems: BTreeSet::new(),
            has_task_ended: false,
        }
    }

    /// Sends the logs of a few replicas at a time. Lines are in order only within a batch.
    async fn copy_in_batches(&mut self) {
        for batch in replicas_of(&self.tasks).chunks(BATCH_REPLICAS) {
            let query = LinesQuery { of: batch.join(","), ..self.query() };
            self.copy(query, &mut LogCursor::default()).await;
        }
    }

    async fn copy_merged(&mut self) {
        let key = self.tasks.service.object.key();
        let statuses = STATUSES.of_service(&key.group, &key.name).range();
        let mut changes =
            self.request.call.control().reflector([statuses, OBJECTS.key(&key).range()]);

        let first = self.query();
        let mut cursor = LogCursor::default();
        loop {
            let is_readable = self.copy(cursor.resume(&first), &mut cursor).await;
            if !is_readable || !first.follow || self.request.task.is_some() {
                break;
            }

            // The cluster's log ends when no replica is active, but Swarm's lasts as long as the service.
            changes.changed().await;
            if !self.refresh().await {
                break;
            }
        }
    }

    async fn report_problems(self) {
        if !self.problems.is_empty() && !self.request.output.is_terminal {
            let problems = Vec::from_iter(self.problems).join("; ");
            let message = format!("incomplete log stream: {problems}\n");
            let frame = multiplexed_frame(SYSTEM_ERROR, message.as_bytes());
            let _ = self.request.sender.send(frame).await;
        }
    }

    fn query(&self) -> LinesQuery {
        let asked = &self.request.call.query;
        let key = self.tasks.service.object.key();
        let task = self.tasks.tasks().find(|task| self.request.task.as_ref() == Some(&task.id));

        let tail = asked.text("tail").parse().ok();
        let since = parse_since(asked.text("since")).filter(|it| *it > Timestamp::UNIX_EPOCH);
        let looks_back = since.is_some() && tail.is_none() && task.is_none();

        LinesQuery {
            of: task.as_ref().map_or_else(
                || format!("{}/{}", key.group, key.name),
                |task| LinesQuery::path(&task.status.key),
            ),
            containers: if looks_back { LogScope::All } else { LogScope::Current },
            follow: asked.flag("follow") && task.is_none_or(|it| it.state <= TaskState::Running),
            tail,
            since,
            resumable: true,
            ..LinesQuery::default()
        }
    }

    /// Sends the lines of one stream that the client does not have yet. Returns false if it was refused.
    async fn copy(&mut self, query: LinesQuery, cursor: &mut LogCursor) -> bool {
        let follows = query.follow;
        let mut batches = match self.request.call.api.runtime.history.lines(query) {
            Ok(lines) => lines.ready_chunks(CHUNK_LINES),
            Err(error) => {
                self.problems.insert(error.message);
                return false;
            }
        };

        while !self.has_task_ended
            && let Some(batch) = batches.next().await
        {
            let mut chunk = Vec::new();
            for line in batch.into_iter().filter(|line| cursor.accept(line)) {
                match line.kind {
                    LineKind::Stdout | LineKind::Stderr => self.write(&line, &mut chunk).await,
                    LineKind::End => self.note_end(&line).await,
                    // A followed log catches up when the node returns.
                    LineKind::Gap if !follows => {
                        let why = String::from_utf8_lossy(&line.text);
                        self.problems.insert(format!("node {}: {}", line.node, why.trim_end()));
                    }
                    LineKind::Gap | LineKind::Live => {}
                }
            }

            if !chunk.is_empty() {
                let _ = self.request.sender.send(chunk.into()).await;
            }
        }
        true
    }

    async fn write(&mut self, line: &LogLine, chunk: &mut Vec<u8>) {
        let (channel, name) =
            if line.kind == LineKind::Stdout { (STDOUT, "stdout") } else { (STDERR, "stderr") };
        if !self.request.call.query.flag(name) {
            return;
        }

        let Some(task) = self.task_of(line).await else { return };
        if self.request.task.as_ref().is_some_and(|wanted| *wanted != task) {
            return;
        }

        let output = self.request.output;
        let time = format!("{:.9}", line.time);
        let details = task_details(&node_id(&line.node), &self.tasks.service.id, &task);
        let attributes = self.attributes_of(line).await;
        output.write(channel, [time.as_bytes(), attributes, details.as_bytes()], &line.text, chunk);
    }

    async fn note_end(&mut self, line: &LogLine) {
        if self.request.task.is_some() {
            self.has_task_ended |= self.task_of(line).await == self.request.task;
        }
    }

    /// Returns the task of a line's container. Clients look each task up, so one that is no longer
    /// known gets the present task of its slot.
    async fn task_of(&mut self, line: &LogLine) -> Option<String> {
        let is_own = |task: &Task<'_>| {
            task.status.key == line.replica && task.container_id.starts_with(&line.container)
        };

        let is_new = !self.task_ids.contains_key(&line.container)
            && !self.tasks.tasks().any(|task| is_own(&task));
        let is_outdated = self.read_at.elapsed() >= TASK_CACHE_TIME;
        if is_new || is_outdated {
            self.refresh().await;
        }
        if is_outdated {
            self.task_ids.clear();
            self.read_at = Instant::now();
        }

        let find = || {
            let of_slot = || {
                let mut tasks = self.tasks.tasks().filter(|_| self.request.task.is_none());
                tasks.find(|task| task.status.key == line.replica)
            };
            self.tasks.tasks().find(is_own).or_else(of_slot).map(|task| task.id)
        };
        self.task_ids.entry(line.container.clone()).or_insert_with(find).clone()
    }

    /// Reads the tasks again. Returns whether the service still exists.
    async fn refresh(&mut self) -> bool {
        let call = &self.request.call;
        let mut service = self.tasks.service.clone();

        let Ok(stored) = call.control().object(&service.object.key()).await else { return true };
        let Some(object) = stored.filter(|it| it.uid == service.object.uid) else { return false };

        service.object = object.into();
        if let Ok(tasks) = ServiceTasks::read(&call.api, service).await {
            self.tasks = tasks;
        }
        true
    }

    /// Returns what log options such as `labels` add to the lines of a container. The merged log
    /// lacks that, but it is the same on each line, so the engine is asked for one.
    async fn attributes_of(&mut self, line: &LogLine) -> &[u8] {
        let LogRequest { call, output, .. } = &self.request;
        // With the log option `env`, they contain environment variables.
        if !output.has_details || output.is_terminal || !call.projection().shows_values() {
            return &[];
        }

        let (container, attributes) = self.attributes.entry(line.replica.index).or_default();
        if *container != line.container {
            container.clone_from(&line.container);

            let task = self.tasks.tasks().find(|it| it.container_id.starts_with(&line.container));
            let asked = task.map(|it| read_attributes(call, it.status.node_id, it.container_id));
            *attributes = match asked {
                Some(asked) => asked.await.unwrap_or_default(),
                None => Vec::new(),
            };
        }
        attributes
    }
}

async fn read_attributes(call: &Call, node: u64, container: &str) -> Option<Vec<u8>> {
    const HEADER_BYTES: usize = 8;

    let target = format!("/containers/{container}/logs?stdout=1&stderr=1&details=1&tail=1");
    let read = async {
        let request = call.send(node, Method::GET, &target, HeaderMap::new(), RelayBody::default());
        let response = request.await.ok().filter(|it| it.status().is_success())?;
        read_body(response.into_body(), MAX_ATTRIBUTES_BYTES).await.ok()
    };
    let frame = tokio::time::timeout(ATTRIBUTES_TIMEOUT, read).await.ok()??;

    // An earlier generation may have had a terminal, whose output has no frames.
    let is_framed = matches!(*frame, [STDOUT | STDERR, 0, 0, 0, ..]);
    let text = frame.get(HEADER_BYTES..).filter(|_| is_framed)?;
    Some(text.split(|byte| *byte == b' ').next()?.to_vec())
}
