//! The routes of the control API and of Docker's API, for tests that must cover all of them.
//!
//! [`routes`] reads the product's own tables, and [`Names`] fills in their paths with what exists in
//! the cluster, so such a test covers a new route without being edited.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    sync::Arc,
    time::{Duration, Instant},
};

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::Value;
use smr_docker_api::DockerApi;
use smr_integration::{Node, in_network};
use smr_pki::{Alpn, ContextStore, Role};

/// The time that a node has to send the head of a response, and a body of known length.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a body of unknown length is read. It may be a stream that never ends.
const STREAM_TIME: Duration = Duration::from_millis(500);

/// An endpoint of either API.
#[derive(Debug, Clone)]
pub(super) struct Route {
    pub(super) method: String,
    /// The path with its placeholders: `{group}` in the control API, `{}` in Docker's.
    pub(super) path: String,
    pub(super) is_for_viewers: bool,
    /// Its operation in the OpenAPI description; null for a route of Docker's API.
    pub(super) operation: Value,
}

impl Route {
    pub(super) fn is_docker(&self) -> bool {
        self.operation.is_null()
    }

    /// Returns the name and schema of each query parameter. Docker's API declares none.
    pub(super) fn query_parameters(&self) -> impl Iterator<Item = (&str, &Value)> {
        let in_query = items(&self.operation["parameters"]).filter(|it| it["in"] == "query");
        in_query.map(|it| (it["name"].as_str().unwrap(), &it["schema"]))
    }
}

/// Returns every route of both APIs.
pub(super) fn routes(user: &User) -> Vec<Route> {
    let mut all = Vec::new();
    for (path, methods) in user.json("/api/v1/openapi.json")["paths"].as_object().unwrap() {
        all.extend(methods.as_object().unwrap().iter().map(|(method, operation)| Route {
            method: method.to_uppercase(),
            path: path.clone(),
            is_for_viewers: operation["x-roles"].to_string().contains("viewer"),
            operation: operation.clone(),
        }));
    }
    all.extend(DockerApi::routes(Role::Viewer).map(|(method, path, is_for_viewers)| Route {
        method: method.to_owned(),
        path: path.to_owned(),
        is_for_viewers,
        operation: Value::Null,
    }));
    all
}

/// The names of what exists in a cluster.
#[derive(Default)]
pub(super) struct Names {
    /// For the control API: sets of placeholders whose values belong together.
    records: Vec<BTreeMap<&'static str, String>>,
    /// For Docker's API: ids by the first segment of the path.
    ids: BTreeMap<&'static str, Vec<String>>,
}

impl Names {
    pub(super) fn read(user: &User) -> Self {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let mut records = Vec::new();
        for object in items(&user.json("/api/v1/objects")["items"]) {
            let (kind, meta) = (&object["definition"]["kind"], &object["definition"]["meta"]);
            let (group, name) = (text(&meta["group"]), text(&meta["name"]));
            records.push([("kind", text(kind)), ("group", group), ("name", name)].into());
        }
        for status in items(&user.json("/api/v1/replicas")["items"]) {
            let key: smr_model::ReplicaKey = serde_json::from_value(status["key"].clone()).unwrap();
            records.push([("replica", key.generated_name()), ("group", key.group)].into());
        }
        for node in items(&user.json("/nodes")) {
            records.push([("node", text(&node["Description"]["Hostname"]))].into());
        }
        let lists = [
            ("containers", "/containers/json?all=1", "", "Id"),
            ("images", "/images/json", "", "Id"),
            ("networks", "/networks", "", "Id"),
            ("volumes", "/volumes", "/Volumes", "Name"),
            ("services", "/services", "", "ID"),
            ("tasks", "/tasks", "", "ID"),
            ("nodes", "/nodes", "", "ID"),
            ("secrets", "/secrets", "", "ID"),
            ("configs", "/configs", "", "ID"),
        ];
        let ids = lists.map(|(segment, target, pointer, field)| {
            let list = user.json(target);
            (segment, items(list.pointer(pointer).unwrap()).map(|it| text(&it[field])).collect())
        });
        Self { records, ids: ids.into() }
    }

    /// Returns the route's path for everything that it can name, and at least one path: a placeholder
    /// that stands for nothing known becomes `none`.
    pub(super) fn paths(&self, route: &Route) -> BTreeSet<String> {
        let fill = |value: &dyn Fn(&str) -> Option<String>| {
            let segments = route.path.split('/').map(|segment| {
                let name = segment.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
                name.map_or_else(|| Some(segment.to_owned()), value)
            });
            Some(segments.collect::<Option<Vec<_>>>()?.join("/"))
        };
        let mut paths: BTreeSet<String> = if route.is_docker() {
            let ids = self.ids.get(route.path.split('/').nth(1).unwrap()).into_iter().flatten();
            ids.filter_map(|id| fill(&|_| Some(id.clone()))).collect()
        } else {
            self.records.iter().filter_map(|it| fill(&|name| it.get(name).cloned())).collect()
        };
        if paths.is_empty() {
            paths.extend(fill(&|_| Some("none".to_owned())));
        }
        paths
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A user of a node's control port, which serves both APIs.
#[derive(Clone)]
pub(super) struct User {
    /// The process in whose network the node listens.
    pid: u32,
    tls: Arc<ClientConfig>,
}

/// A response, or the start of a stream.
pub(super) struct Answer {
    pub(super) status: u16,
    /// The body, without the framing of its chunks.
    pub(super) body: String,
}

impl User {
    /// Creates a user with this role, and a context of the same name for `smrctl`.
    pub(super) fn create(node: &Node, role: &str) -> Self {
        let name = format!("a-{role}");
        let mut create = node.program("smr");
        create.args(["user", "create", &name, "--role", role, "--data-dir"]).arg(node.data_dir());
        let made = create.output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let store = ContextStore::open(node.dir().join("home/.smrctl/contexts"));
        let current = store.current_name().unwrap();
        let line = String::from_utf8(made.stdout).unwrap();
        node.ok(&["context", "import", "--name", &name, line.trim()]).unwrap();
        if let Some(current) = current {
            store.switch(&current).unwrap();
        }
        let credentials = store.get(&name).unwrap().credentials().unwrap();
        let tls = Arc::new(smr_pki::client_config(&credentials, Alpn::Http1).unwrap());
        Self { pid: node.pid(), tls }
    }

    /// Opens a connection for HTTP/1.1.
    pub(super) fn connect(&self) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let socket = in_network(self.pid, || TcpStream::connect("127.0.0.1:1443"))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.set_write_timeout(Some(PATIENCE))?;
        let tls = ClientConnection::new(Arc::clone(&self.tls), "localhost".try_into().unwrap());
        Ok(StreamOwned::new(tls.unwrap(), socket))
    }

    /// Sends a request with a JSON body on a connection of its own.
    pub(super) fn send(&self, method: &str, target: &str, body: &[u8]) -> io::Result<Answer> {
        self.exchange(method, target, body, STREAM_TIME)
    }

    /// Returns the JSON of a `GET` that must succeed.
    pub(super) fn json(&self, target: &str) -> Value {
        let Answer { status, body } = self.exchange("GET", target, b"", PATIENCE).unwrap();
        assert_eq!(status, 200, "{target}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    fn exchange(
        &self,
        method: &str,
        target: &str,
        body: &[u8],
        stream_time: Duration,
    ) -> io::Result<Answer> {
        let mut stream = BufReader::new(self.connect()?);
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        // A node may refuse a request before it has read all of it.
        let sent = stream.get_mut().write_all(&[head.as_bytes(), body].concat());
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Err(sent.err().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()));
            }
        }
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let head = head.to_ascii_lowercase();
        let time = if head.contains("\r\ncontent-length:") { PATIENCE } else { stream_time };
        let deadline = Instant::now() + time;
        let (mut bytes, mut buffer) = (Vec::new(), [0; 8192]);
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            stream.get_ref().sock.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            let Ok(count @ 1..) = stream.read(&mut buffer) else { break };
            bytes.extend_from_slice(&buffer[..count]);
        }
        if head.contains("\r\ntransfer-encoding: chunked") {
            bytes = join_chunks(&bytes);
        }
        Ok(Answer { status, body: String::from_utf8_lossy(&bytes).into_owned() })
    }
}

/// Removes the framing of a chunked body, which may end anywhere.
fn join_chunks(mut rest: &[u8]) -> Vec<u8> {
    let (mut joined, mut line) = (Vec::new(), String::new());
    while rest.read_line(&mut line).is_ok_and(|count| count > 0) {
        let size = usize::from_str_radix(line.trim(), 16).unwrap_or(0);
        let (chunk, after) = rest.split_at(size.min(rest.len()));
        joined.extend_from_slice(chunk);
        rest = after;
        line.clear();
    }
    joined
}
