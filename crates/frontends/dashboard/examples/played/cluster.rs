//! A simulated cluster with nodes, partly failing workloads, logs and script injection attempts.

#![allow(clippy::unwrap_used, reason = "whoever plays a cluster fails by panicking")]

use std::sync::{Arc, LazyLock, Mutex};

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use smr_dashboard::{
    ApiResponse, Cluster, ClusterSession, Contexts, LogChunk, Request, RunOutput, Stream,
};
use smr_model::{
    EngineState, Event, Kind, ObjectKey, Reason, ReasonCode, ReplicaKey, ReplicaState,
    ReplicaStatus,
};
use smr_wire::{
    ApiError, Code, EventQuery, LineKind, LinesQuery, LogLine, LogQuery, NodeView, StreamItem,
    WatchEvent, WatchKind, WatchQuery, Watched,
};
use tokio::sync::broadcast;

/// An XSS payload that must never run, wherever it is displayed.
pub(crate) const HOSTILE: &str =
    "<img src=x onerror=\"document.title='run'\"><script>document.title='run'</script>";

/// Number of replicas per workload.
const EACH: u32 = 8;

/// The simulated cluster. Clones share their state.
#[derive(Clone)]
pub(crate) struct Played(Arc<Inner>);

struct Inner {
    /// Whether the nodes run an earlier release, which has no combined watch.
    nodes: u32,
    replicas: Mutex<Vec<ReplicaStatus>>,
    news: broadcast::Sender<WatchEvent>,
    requests: Mutex<Vec<String>>,
}

/// Returns a time relative to the start of the simulation, so that unchanged data stays identical.
fn ago(seconds: i64) -> Timestamp {
    static BEGIN: LazyLock<Timestamp> = LazyLock::new(Timestamp::now);
    *BEGIN - SignedDuration::from_secs(seconds)
}

impl Played {
    /// Creates a cluster of this size. One workload crashes, one waits for memory and one displays
    /// the XSS payload.
    pub(crate) fn new(nodes: u32, replicas: u32) -> Self {
        let replicas = (0..replicas).map(|number| replica(number, nodes)).collect();
        let news = broadcast::Sender::new(4096);
        Self(Arc::new(Inner {
            nodes,
            replicas: Mutex::new(replicas),
            news,
            requests: Mutex::default(),
        }))
    }

    /// Changes one replica.
    #[allow(dead_code, reason = "not every program that plays a cluster changes it")]
    pub(crate) fn change(&self, number: usize) {
        let mut replicas = self.0.replicas.lock().unwrap();
        let at = number % replicas.len();
        let status = &mut replicas[at];
        status.restarts += 1;
        status.since = Timestamp::now();
        status.started_at = Some(status.since);
        let revision = 1000 + number as u64;
        // Sending fails if there is no watcher, which is fine.
        let replica = Some(status.clone());
        let event = WatchEvent { replica, ..WatchEvent::new(WatchKind::Put, revision) };
        let _ = self.0.news.send(event);
    }

    /// Returns the requests made to the control API.
    #[allow(dead_code, reason = "for tests")]
    pub(crate) fn requests(&self) -> Vec<String> {
        self.0.requests.lock().unwrap().clone()
    }

    /// Returns usage data that varies slightly every 5 seconds.
    fn usage(&self, query: &str) -> Value {
        let samples = |cpu: u64, memory: u64| {
            let now = Timestamp::now().as_second() / 5;
            let sample = |step: i64| {
                let part = (now - step).rem_euclid(12).cast_unsigned();
                let time = Timestamp::from_second((now - step) * 5).unwrap();
                json!({"time": time, "cpuMillis": cpu * (6 + part) / 12, "memory": memory * (20 + part) / 32})
            };
            (0..60).rev().map(sample).collect::<Vec<_>>()
        };
        let replicas = self.0.replicas.lock().unwrap();
        let of = query.split_once("of=").map(|(_, of)| of);
        let has = |it: &&ReplicaStatus| {
            of.is_none_or(|of| of == format!("{}/{}", it.key.group, it.key.name))
        };
        let running = replicas.iter().filter(|it| it.state == ReplicaState::Running).filter(has);
        let nodes = if of.is_none_or(|of| of == "nodes") { self.0.nodes } else { 0 };
        json!({
            "nodes": (1..=nodes).map(|id| json!({
                "node": format!("node-{id}"), "cpuMillis": 16_000, "memory": 64_u64 << 30, "reservedCpuMillis": 9500,
                "reservedMemory": 41_u64 << 30, "samples": samples(12_000, 50 << 30),
            })).collect::<Vec<_>>(),
            "replicas": running.map(|it| json!({
                "replica": it.key.to_string(), "node": it.node, "limitMemory": 512_u64 << 20, "samples": samples(400, 300 << 20),
            })).collect::<Vec<_>>(),
        })
    }

    /// Returns a problem for each replica that is not ready, and one for the route.
    fn problems(&self) -> Vec<Value> {
        let of_replica = |it: &ReplicaStatus| {
            json!({
                "object": it.key.to_string(), "state": it.state, "reason": it.reason.as_ref().map(|it| &it.message),
                "help": format!("smrctl logs {}", it.key), "since": it.since, "noted": it.since, "times": 1,
            })
        };
        let of_route = json!({
            "object": "route/shop.example.com", "state": "no certificate", "reason": HOSTILE,
            "help": "smrctl get routes", "since": ago(600), "noted": ago(590), "times": 1,
        });

        let replicas = self.0.replicas.lock().unwrap();
        replicas.iter().filter(|it| !it.ready).map(of_replica).chain([of_route]).collect()
    }

    fn objects(&self) -> Vec<Value> {
        let count = self.0.replicas.lock().unwrap().len() as u32;
        (0..count.div_ceil(EACH)).map(|work| object(work, EACH.min(count - work * EACH))).collect()
    }
}

/// Returns the group and name of a workload.
fn name(work: u32) -> (String, String) {
    let groups = ["shop", "monitor", "mail", "build"];
    let names = ["web", "db", "cache", "worker", "api", "queue"];
    let (group, name) = (groups[work as usize / 6 % 4], names[work as usize % 6]);
    let number = work / 24;
    (group.to_owned(), if number == 0 { name.to_owned() } else { format!("{name}{number}") })
}

fn replica(number: u32, nodes: u32) -> ReplicaStatus {
    let (work, index) = (number / EACH, number % EACH + 1);
    let (group, name) = name(work);
    let node = number % nodes + 1;
    let mut status = ReplicaStatus::new(
        ReplicaKey::new(group, name, index),
        format!("node-{node}"),
        node.into(),
        ago(4000),
    );
    status.generation = 2;
    status.image = "shop/web:1.5".to_owned();
    status.state = ReplicaState::Running;
    status.ready = true;
    status.engine_state = Some(EngineState::Running);
    status.started_at = Some(ago(4000));
    status.container_id = format!("{number:064x}");
    status.addresses.insert("cluster".to_owned(), format!("10.10.{node}.{}", index + 1));
    match (work, index) {
        (0, 7) => {
            status.state = ReplicaState::Backoff;
            status.ready = false;
            status.since = ago(130);
            status.reason =
                Some(Reason::new(ReasonCode::CrashLoop, "exit code 137, six times in a row"));
            status.exit_code = Some(137);
            status.engine_state = Some(EngineState::Exited);
            (status.restarts, status.quick_deaths) = (6, 6);
            status.retry_at = Some(ago(-40));
        }
        (1, 7 | 8) => {
            status = ReplicaStatus::new(status.key, "", 0, ago(300));
            status.state = ReplicaState::Pending;
            let message = "no node is fit: 2 lack memory (need 2 GiB), 1 has port 8080 taken";
            status.reason = Some(Reason::new(ReasonCode::NoNode, message));
        }
        (2, 1) => {
            status.state = ReplicaState::DaemonFailure;
            status.ready = false;
            status.since = ago(3000);
            status.reason = Some(Reason::new(ReasonCode::EngineFailed, HOSTILE));
        }
        _ => {}
    }
    status
}

fn object(work: u32, replicas: u32) -> Value {
    let (group, name) = name(work);
    let key = ObjectKey::new(Kind::Containers, &group, &name);
    json!({
        "key": key, "generation": 2, "revision": 10, "created": ago(90_000), "updated": ago(4000),
        "definition": {
            "kind": "containers", "prefix": key.prefix,
            "meta": {"group": group, "name": name, "labels": {"team": HOSTILE}},
            "spec": {"image": "shop/web", "tag": "1.5", "replicas": replicas, "ports": [{"container": "80", "host": "8080"}]},
        },
    })
}

impl Contexts for Played {
    fn names(&self) -> Result<Vec<String>, ApiError> {
        Ok(vec!["played".to_owned()])
    }

    fn open(&self, name: &str) -> Result<ClusterSession, ApiError> {
        if name != "played" {
            return Err(ApiError::new(Code::NotFound, format!("there is no context `{name}`")));
        }
        Ok(ClusterSession {
            cluster: Arc::new(self.clone()),
            api: "https://played:1443".to_owned(),
            user: "alice".to_owned(),
            role: "admin".to_owned(),
            expires: ago(-17_000_000),
        })
    }
}

impl Played {
    fn answer(&self, path: &str) -> Option<Value> {
        let parts: Vec<&str> = path.split(['/', '?']).collect();
        Some(match *parts.as_slice() {
            ["nodes", ..] => json!({"items": (1..=self.0.nodes).map(|id| json!({
                "id": id, "name": format!("node-{id}"), "addresses": [], "version": "0.1.0", "engine": "docker 28.5", "engineReady": true,
                "os": "Debian 13", "kernel": "6.12", "arch": "amd64", "cpus": 16, "memory": 64_u64 << 30, "startedAt": ago(900_000),
                "leader": id == 1, "raft": if id < 6 { "voter" } else { "learner" }, "replicas": 8, "requestedCpuMillis": 9500, "requestedMemory": 41_u64 << 30,
                "availability": "active", "effectiveLabels": {"zone": format!("z{}", id % 3)},
                "health": {"state": if id > 2 && id == self.0.nodes { "down" } else { "ready" }, "since": ago(31), "message": "silent for 31 s"},
            })).collect::<Vec<_>>()}),
            ["problems", ..] => json!({"items": self.problems()}),
            ["survival", ..] => {
                json!({"items": [{"project": "shop", "summary": HOSTILE, "risks": [{"service": "shop/web"}]}]})
            }
            ["alerts", ..] => json!({
                "items": [{"object": "route/shop.example.com", "state": "no certificate", "reason": HOSTILE, "help": "smrctl get routes", "since": ago(600), "noted": ago(590), "times": 1}],
                "receivers": [{"name": "ops", "type": "slack", "error": HOSTILE}],
            }),
            ["routes", ..] => json!({"items": [{
                "host": "shop.example.com", "object": ObjectKey::new(Kind::Containers, "shop", "web"), "ready": 7, "replicas": 8,
                "certificate": {"source": "acme", "problem": {"code": "refused", "message": HOSTILE}},
            }]}),
            ["usage", ..] => self.usage(path),
            ["gitops"] | ["gitops", "stale=true"] => {
                json!({"items": [repository(), repositories()]})
            }
            ["gitops", ..] => repository(),
            ["explain", group, name] => json!({
                "revision": 1, "key": ObjectKey::new(Kind::Containers, group, name), "about": name, "rule": "strategy spread",
                "replicas": [{"name": name, "reason": {"code": "NoNode", "message": "no node is fit"}}],
                "nodes": (1..=self.0.nodes.min(5)).map(|id| json!({"id": id, "name": format!("node-{id}"), "chosen": false, "fits": false, "replicas": 0,
                    "refusals": [{"filter": "memory", "message": "needs 2 GiB, 1.1 GiB free"}]})).collect::<Vec<_>>(),
            }),
            ["rollouts", group, name, ..] => json!({
                "revision": 1, "key": ObjectKey::new(Kind::Containers, group, name), "generation": 2, "replicas": [],
                "history": [{"generation": 2, "time": ago(4000), "by": "alice", "message": "spec.tag", "current": true}, {"generation": 1, "time": ago(90_000), "by": HOSTILE}],
            }),
            ["objects", "names=true"] => json!({"items": self.objects()}),
            ["objects", kind, group, name] => {
                let objects = self.objects();
                let it = |object: &&Value| {
                    let key = &object["key"];
                    key["kind"] == *kind && key["group"] == *group && key["name"] == *name
                };
                objects.iter().find(it)?.clone()
            }
            ["network"] => {
                json!({"node": "node-1", "enabled": true, "backend": "wireguard", "cidr": "10.10.0.0/16", "problems": [HOSTILE], "networks": [],
                "peers": [{"name": "node-2", "endpoint": "192.0.2.2:51820", "publicKey": "k", "alive": true, "rxBytes": 123_456, "txBytes": 6_543_210, "allowedIps": ["10.10.2.0/24"], "latestHandshake": ago(60)}]})
            }
            _ => return None,
        })
    }
}

/// Returns the parent repository, which applied the other one.
fn repositories() -> Value {
    let commit =
        json!({"id": "77aa20c0c0ffee", "author": "alice", "time": ago(9200), "subject": "Begin"});
    json!({
        "key": ObjectKey::new(Kind::Gitops, "gitops", "all"), "repository": "https://git.example/team/all.git", "revision": "main", "automaticSync": true,
        "ready": 0, "replicas": 0,
        "status": {"state": "insync", "since": ago(9000), "commit": commit, "objects": [
            {"key": ObjectKey::new(Kind::Gitops, "gitops", "apps"), "file": "apps.yaml", "state": "synced"},
            {"key": ObjectKey::new(Kind::Configuration, "shop", "settings"), "file": "settings.yaml", "state": "synced"}]},
    })
}

fn repository() -> Value {
    let commit =
        json!({"id": "1c9e77a0c0ffee", "author": "alice", "time": ago(7200), "subject": HOSTILE});
    json!({
        "key": ObjectKey::new(Kind::Gitops, "gitops", "apps"), "repository": "https://git.example/team/apps.git", "revision": "main", "automaticSync": false,
        "ready": 7, "replicas": 8,
        "status": {"state": "drifted", "since": ago(3600), "commit": commit, "synced": {"commit": commit, "time": ago(7000), "created": 2, "changed": 1, "removed": 0}, "objects": [
            {"key": ObjectKey::new(Kind::Containers, "shop", "web"), "file": "shop/web.yaml", "state": "drifted", "changes": [{"op": "replace", "path": "spec.tag", "old": "1.5", "new": "1.4"}]},
            {"key": ObjectKey::new(Kind::Containers, "shop", "db"), "file": "shop/db.yaml", "state": "synced"}]},
    })
}

#[async_trait]
impl Cluster for Played {
    async fn request(&self, request: Request) -> Result<ApiResponse, ApiError> {
        self.0.requests.lock().unwrap().push(format!("{} {}", request.method, request.path));
        let path = request.path.trim_start_matches("/api/v1/");
        let (status, body) = match self.answer(path) {
            Some(body) => (200, body),
            None => (
                404,
                json!({"error": {"code": "not_found", "message": format!("nothing is played for `{path}`")}}),
            ),
        };
        let content_type = "application/json".to_owned();
        Ok(ApiResponse { status, content_type, body: body.to_string().into() })
    }

    async fn watch(&self, query: WatchQuery, _: bool) -> Result<Stream<StreamItem>, ApiError> {
        let news = self.0.news.subscribe();
        let words = query.what.unwrap_or_default();
        let mut present = Vec::new();
        for what in
            Watched::ALL.into_iter().filter(|it| words.split(',').any(|word| word == it.as_str()))
        {
            let one = || WatchEvent { what: Some(what), ..WatchEvent::new(WatchKind::Put, 1) };
            match what {
                Watched::Objects => present.extend(self.objects().into_iter().map(|object| {
                    WatchEvent { object: Some(serde_json::from_value(object).unwrap()), ..one() }
                })),
                Watched::Replicas => {
                    let replicas = self.0.replicas.lock().unwrap();
                    present.extend(
                        replicas.iter().map(|it| WatchEvent { replica: Some(it.clone()), ..one() }),
                    );
                }
                Watched::Nodes => {
                    let nodes = self.answer("nodes").unwrap()["items"].take();
                    let nodes: Vec<NodeView> = serde_json::from_value(nodes).unwrap();
                    present.extend(nodes.into_iter().map(|node| WatchEvent {
                        id: Some(node.status.id),
                        node: Some(Box::new(node)),
                        ..one()
                    }));
                }
                Watched::Rollouts => {}
            }
        }
        present.push(WatchEvent::new(WatchKind::Synced, 1));
        let later =
            stream::unfold(news, |mut news| async move { Some((news.recv().await.ok()?, news)) });
        // Only replicas change here.
        let changes = words.contains("replicas");
        let later = later.filter(move |_| std::future::ready(changes));
        let all = stream::iter(present).chain(later);
        Ok(all.map(|event| Ok(StreamItem::Watch(Box::new(event)))).boxed())
    }

    async fn events(&self, _: EventQuery, _: bool) -> Result<Stream<StreamItem>, ApiError> {
        let event = |revision: u64, kind: &str, object, message: &str| Event {
            revision,
            kind: kind.to_owned(),
            object,
            time: ago(500 - revision.cast_signed()),
            node: "node-1".to_owned(),
            message: message.to_owned(),
        };
        let web = || ObjectKey::new(Kind::Containers, "shop", "web");
        let past = [
            event(1, "applied", web(), "applied by alice: spec.tag"),
            event(
                2,
                "backoff",
                ObjectKey::new(Kind::Containers, "shop", "shop-web-7"),
                "exit code 137",
            ),
            event(3, "changed", web(), HOSTILE),
        ];
        Ok(stream::iter(past)
            .map(|event| Ok(StreamItem::Event(event)))
            .chain(stream::pending())
            .boxed())
    }

    async fn logs(
        &self,
        _: &str,
        replica: &str,
        query: LogQuery,
    ) -> Result<Stream<LogChunk>, ApiError> {
        let line = |second: i64, stderr, text: &str| {
            let data = format!("{:.9} {text}\n", ago(60 - second)).into();
            Ok(LogChunk { stderr, data })
        };
        let lines = [
            line(1, false, &format!("{replica} listens on port 80")),
            line(2, false, &format!("\u{1b}[32mGET\u{1b}[0m /{HOSTILE} 200")),
            line(3, true, "fatal: out of memory"),
        ];
        let past = stream::iter(lines);
        Ok(if query.follow { past.chain(stream::pending()).boxed() } else { past.boxed() })
    }

    async fn lines(&self, query: &LinesQuery) -> Result<Stream<LogLine>, ApiError> {
        let texts = [
            (LineKind::Stdout, "listening on port 80".to_owned()),
            (LineKind::Stdout, format!("\u{1b}[32mGET\u{1b}[0m /{HOSTILE} 200")),
            (LineKind::Stderr, "fatal: out of memory".to_owned()),
        ];
        let replicas = query.of.split(',').filter_map(|path| {
            let (service, index) = path.rsplit_once('/')?;
            let (group, name) = service.split_once('/')?;
            Some(ReplicaKey::new(group, name, index.parse().ok()?))
        });

        let mut lines = Vec::new();
        for (second, (kind, text)) in (0..).zip(texts) {
            lines.extend(replicas.clone().map(|replica| {
                Ok(LogLine {
                    container: format!("{:012}", replica.index),
                    replica,
                    ..LogLine::notice(kind, ago(60 - second), format!("{text}\n"))
                })
            }));
        }

        let past = stream::iter(lines);
        Ok(if query.follow { past.chain(stream::pending()).boxed() } else { past.boxed() })
    }

    async fn exec(
        &self,
        _: &str,
        _: &str,
        command: Vec<String>,
    ) -> Result<Stream<RunOutput>, ApiError> {
        let output = LogChunk { stderr: false, data: command.join(" ").into() };
        Ok(stream::iter([Ok(RunOutput::Chunk(output)), Ok(RunOutput::Exit(0))]).boxed())
    }
}
