//! Access control tests, with requests as made by browsers, other sites and other programs.

#[path = "../../examples/played/cluster.rs"]
mod cluster;

use std::{
    io::{Read as _, Write as _},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{SinkExt as _, StreamExt as _};
use jiff::Timestamp;
use reqwest::{Certificate, Client, Method, Response};
use serde_json::{Value, json};
use smr_dashboard::{
    ClusterSession, Contexts as _, Dashboard, DashboardListener, Names, Options, ServingNode,
};
use smr_pki::{Authority, ExposeSecret as _, Pass, Role, Subject, WebCertificate};
use smr_wire::{ApiError, Code};
use tokio::net::TcpListener;
use tokio_tungstenite::tungstenite::Message;

use self::cluster::Played;

struct Rig {
    address: SocketAddr,
    dashboard: Arc<Dashboard>,
    cluster: Played,
    http: Client,
}

async fn rig(read_only: bool) -> Rig {
    rig_of(Played::new(3, 16), read_only).await
}

async fn rig_of(cluster: Played, read_only: bool) -> Rig {
    smr_pki::install_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let options = Options { read_only, version: "1".to_owned() };
    let dashboard = Dashboard::new(cluster.clone(), options);
    tokio::spawn(Arc::clone(&dashboard).serve(listener));
    let http = Client::builder().no_proxy().timeout(Duration::from_secs(20)).build().unwrap();
    Rig { address, dashboard, cluster, http }
}

impl Rig {
    async fn ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response {
        let mut request = self.http.request(method, format!("http://{}{path}", self.address));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(body.to_owned()).send().await.unwrap()
    }

    async fn status(&self, path: &str, headers: &[(&str, &str)]) -> u16 {
        self.ask(Method::GET, path, headers, "").await.status().as_u16()
    }

    fn code(&self) -> String {
        self.dashboard.link(self.address, "played").split_once("#in=").unwrap().1.to_owned()
    }

    async fn sign_in(&self, code: &str) -> Result<String, Value> {
        let answer =
            self.ask(Method::POST, "/-/sign-in", &[], &json!({"code": code}).to_string()).await;
        let output: Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
        output["token"].as_str().map(|token| format!("Bearer {token}")).ok_or(output)
    }
}

#[tokio::test]
async fn nothing_of_the_cluster_is_seen_without_signing_in() {
    let rig = rig(false).await;
    for path in ["/-/session/played", "/-/api/played/objects", "/-/api/played/explain/shop/web"] {
        assert_eq!(rig.status(path, &[]).await, 401, "{path}");
        let other = Dashboard::new(rig.cluster.clone(), Options::default());
        let stranger = other.link(rig.address, "played");
        assert_eq!(
            rig.status(path, &[("authorization", &format!("Bearer {stranger}"))]).await,
            401
        );
    }
    assert_eq!(
        rig.ask(Method::POST, "/-/exec/played/shop/shop-web-1", &[], "{}").await.status(),
        401
    );
    assert_eq!(
        rig.cluster.requests(),
        Vec::<String>::new(),
        "nothing was asked of the cluster either"
    );
    // Pages contain no cluster data.
    assert_eq!(rig.status("/played/containers/shop/web", &[]).await, 200);
    assert_eq!(rig.status("/-/assets/app.js", &[]).await, 200);
    assert_eq!(rig.status("/-/assets/../Cargo.toml", &[]).await, 404);
    assert_eq!(rig.status("/-/assets/%2e%2e/Cargo.toml", &[]).await, 404);
}

#[tokio::test]
async fn unauthenticated_request_bodies_are_limited_to_a_code() {
    let rig = rig(false).await;
    let long = "x".repeat(8 << 10);
    assert_eq!(rig.ask(Method::POST, "/-/sign-in", &[], &long).await.status(), 413);
    // The response arrives before the body is sent.
    for path in ["/-/api/played/apply", "/-/exec/played/shop/shop-web-1"] {
        let address = rig.address;
        let request =
            format!("POST {path} HTTP/1.1\r\nhost: {address}\r\ncontent-length: 16000000\r\n\r\n");
        let answer = tokio::task::spawn_blocking(move || {
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            let mut answer = [0; 12];
            stream.read_exact(&mut answer).unwrap();
            String::from_utf8(answer.to_vec()).unwrap()
        });
        assert_eq!(answer.await.unwrap(), "HTTP/1.1 401", "{path}");
    }
}

#[tokio::test]
async fn a_repeated_request_is_executed_once() {
    let rig = rig(false).await;
    let token = rig.sign_in(&rig.code()).await.unwrap();
    let session = rig.ask(Method::GET, "/-/session/played", &[("authorization", &token)], "").await;
    let session: Value = serde_json::from_slice(&session.bytes().await.unwrap()).unwrap();
    let epoch = session["epoch"].as_str().unwrap();
    let path = "/-/api/played/replicas/shop/web/restart";
    let made = || rig.cluster.requests().iter().filter(|it| it.contains("restart")).count();
    let restart = async |key: &str, epoch: Option<&str>| {
        let mut headers = vec![("authorization", token.as_str()), ("idempotency-key", key)];
        headers.extend(epoch.map(|epoch| ("smr-epoch", epoch)));
        let answer = rig.ask(Method::POST, path, &headers, "").await;
        (answer.status().as_u16(), answer.text().await.unwrap())
    };

    // A browser that disconnects before the response.
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {}\r\nauthorization: {token}\r\nidempotency-key: a\r\ncontent-length: 0\r\n\r\n",
        rig.address
    );
    std::net::TcpStream::connect(rig.address).unwrap().write_all(request.as_bytes()).unwrap();
    let first = restart("a", Some(epoch)).await;
    assert_eq!((restart("a", Some(epoch)).await, made()), (first, 1));
    restart("b", None).await;
    assert_eq!(made(), 2, "another change");
    let (status, output) = restart("c", Some("that of a former dashboard")).await;
    assert_eq!((status, made()), (504, 2), "{output}");
    assert!(output.contains("has restarted") && output.contains("outcome_unknown"), "{output}");
}

#[tokio::test]
async fn a_link_signs_in_once() {
    let rig = rig(false).await;
    let code = rig.code();
    let token = rig.sign_in(&code).await.unwrap();
    let refused = rig.sign_in(&code).await.unwrap_err();
    assert_eq!(refused["error"]["message"], "this single-use link has already been used");
    assert!(rig.sign_in("").await.is_err());
    let answer = rig.ask(Method::GET, "/-/session/-", &[("authorization", &token)], "").await;
    assert_eq!(answer.headers()["cache-control"], "no-store");
    let session: Value = serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap();
    assert_eq!((&session["context"], &session["role"]), (&json!("played"), &json!("admin")));
    assert_eq!(rig.status("/-/session/other", &[("authorization", &token)]).await, 404);
}

#[tokio::test]
async fn other_sites_get_nothing() {
    let rig = rig(false).await;
    let token = rig.sign_in(&rig.code()).await.unwrap();
    let path = "/-/session/played";
    let signed = ("authorization", token.as_str());
    assert_eq!(rig.status(path, &[signed]).await, 200);
    assert_eq!(rig.status(path, &[signed, ("host", "evil.example")]).await, 403, "DNS rebinding");
    assert_eq!(rig.status("/played", &[("host", "evil.example")]).await, 403);
    assert_eq!(rig.status(path, &[signed, ("origin", "http://evil.example")]).await, 403);
    assert_eq!(rig.status(path, &[signed, ("sec-fetch-site", "cross-site")]).await, 403);
    let preflight = rig.ask(Method::OPTIONS, path, &[("origin", "http://evil.example")], "").await;
    assert!(!preflight.headers().contains_key("access-control-allow-origin"));
}

#[tokio::test]
async fn every_response_has_the_security_headers() {
    let rig = rig(false).await;
    for path in ["/", "/played/events", "/-/assets/app.js", "/-/session/played", "/-/none"] {
        let answer = rig.ask(Method::GET, path, &[], "").await;
        let policy = answer.headers()["content-security-policy"].to_str().unwrap();
        for part in [
            "default-src 'none'",
            "script-src 'self' 'sha256-",
            "frame-ancestors 'none'",
            "require-trusted-types-for 'script'",
        ] {
            assert!(policy.contains(part), "{path}: {policy}");
        }
        assert!(!policy.contains("unsafe"), "{path}: {policy}");
        assert_eq!(answer.headers()["x-content-type-options"], "nosniff");
        assert!(!answer.headers().contains_key("set-cookie"));
    }
}

#[tokio::test]
async fn pages_get_no_more_of_the_api_than_they_need() {
    let rig = rig(false).await;
    let token = rig.sign_in(&rig.code()).await.unwrap();
    let signed = [("authorization", token.as_str())];
    for path in [
        "backup",
        "tokens",
        "objects?reveal=true",
        "objects/secret/shop/db?reveal=true",
        "objects/..%2f..%2fbackup/x/y/z",
    ] {
        assert_eq!(rig.status(&format!("/-/api/played/{path}"), &signed).await, 403, "{path}");
    }
    assert_eq!(rig.cluster.requests(), Vec::<String>::new());
    assert_eq!(rig.status("/-/api/played/objects/containers/shop/web", &signed).await, 200);
    assert_eq!(rig.cluster.requests(), ["GET /api/v1/objects/containers/shop/web"]);
    let yaml = [signed[0], ("accept", "application/yaml")];
    let answer = rig.ask(Method::GET, "/-/api/played/objects/containers/shop/web", &yaml, "").await;
    assert!(answer.text().await.unwrap().starts_with("kind: containers\n"));
}

#[tokio::test]
async fn read_only_mode_rejects_all_changes() {
    let rig = rig(true).await;
    let token = rig.sign_in(&rig.code()).await.unwrap();
    let signed = [("authorization", token.as_str())];
    for (method, path) in [
        (Method::DELETE, "/-/api/played/objects/containers/shop/web"),
        (Method::POST, "/-/api/played/apply"),
        (Method::POST, "/-/api/played/rollouts/shop/web/undo"),
        (Method::POST, "/-/exec/played/shop/shop-web-1"),
    ] {
        let answer = rig.ask(method, path, &signed, "{\"command\":[\"id\"]}").await;
        assert_eq!(answer.status(), 403, "{path}");
    }
    assert_eq!(rig.cluster.requests(), Vec::<String>::new());
}

#[tokio::test]
async fn a_page_gets_a_snapshot_and_then_changes() {
    told(Played::new(3, 16)).await;
}

async fn told(cluster: Played) {
    let rig = rig_of(cluster, false).await;
    let url = format!("ws://{}/-/stream", rig.address);
    let greet = async |token: &str, more: Value| {
        let (mut socket, _) = tokio_tungstenite::connect_async(&url).await.unwrap();
        let mut hello = json!({"token": token, "context": "played"});
        hello.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        socket.send(Message::text(hello.to_string())).await.unwrap();
        socket
    };
    let refused = greet("wrong", json!({})).await.next().await.unwrap().unwrap();
    assert!(refused.to_text().unwrap().contains("the dashboard has restarted since"));

    let token = rig.sign_in(&rig.code()).await.unwrap();
    let token = token.trim_start_matches("Bearer ");
    let mut socket = greet(token, json!({})).await;
    let mut items = Vec::new();
    let mut place = json!({});
    let replicas = |items: &[Value]| items.iter().filter(|item| item[0] == "replicas").count();
    // The full state: 16 replicas, 2 workloads, 3 nodes, 2 repositories, 1 alert, 1 route.
    let links = |items: &[Value]| items.iter().filter(|it| it[0] == "link" && it[1] != "").count();
    while replicas(&items) < 16
        || links(&items) < 2
        || !items.iter().any(|item| item[0] == "link" && item[2]["synced"] == true)
    {
        let Message::Text(text) = socket.next().await.unwrap().unwrap() else { continue };
        let mut output: Value = serde_json::from_str(&text).unwrap();
        if let Some(new) = output["changes"]["items"].as_array_mut() {
            items.append(new);
            place = json!({"epoch": output["changes"]["epoch"], "version": output["changes"]["version"]});
        }
    }
    assert_eq!(replicas(&items), 16, "each once");
    for (list, count) in [("objects", 2), ("nodes", 3), ("gitops", 2), ("alerts", 1), ("routes", 1)]
    {
        assert_eq!(items.iter().filter(|item| item[0] == list).count(), count, "{list}");
    }
    drop(socket);

    // After reconnecting, the page receives only the changes it missed.
    rig.cluster.change(3);
    let mut socket = greet(token, place).await;
    let mut later = Vec::new();
    while replicas(&later) == 0 {
        let Message::Text(text) = socket.next().await.unwrap().unwrap() else { continue };
        let mut output: Value = serde_json::from_str(&text).unwrap();
        if let Some(new) = output["changes"]["items"].as_array_mut() {
            later.append(new);
            assert_eq!(output["changes"]["reset"], false);
        }
    }
    let changed = later.iter().find(|item| item[0] == "replicas").unwrap();
    assert_eq!((replicas(&later), &changed[2]["restarts"]), (1, &json!(1)));

    // Logs of two replicas, in timestamp order.
    let wanted = json!({"logs": {"id": 7, "of": ["shop/web/1", "shop/web/2"], "follow": false}});
    socket.send(Message::text(wanted.to_string())).await.unwrap();
    let (mut lines, mut done) = (Vec::new(), false);
    while !done {
        let Message::Text(text) = socket.next().await.unwrap().unwrap() else { continue };
        let output: Value = serde_json::from_str(&text).unwrap();
        if output["logs"]["id"] == 7 {
            lines.extend(output["logs"]["lines"].as_array().unwrap().clone());
            done = output["logs"]["done"] == true;
        }
    }
    assert_eq!(lines.len(), 6);
    assert!(lines.is_sorted_by_key(|line| line[0].as_str().unwrap().to_owned()));

    // A log that never ends shows its lines at once.
    let wanted = json!({"logs": {"id": 8, "of": ["shop/web/1"], "follow": true}});
    socket.send(Message::text(wanted.to_string())).await.unwrap();
    let found = socket.any(async |it| it.unwrap().to_string().contains("out of memory"));
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), found).await, Ok(true));
}

/// A fake node with one user, whose browser has read access.
#[derive(Clone)]
struct Node {
    cluster: Played,
    codes: Arc<Mutex<Vec<String>>>,
    revoked: Arc<AtomicBool>,
    role: Role,
}

#[async_trait]
impl ServingNode for Node {
    fn names(&self) -> Arc<Names> {
        Arc::new(Names::new(["node-1.example.com".to_owned()]))
    }

    fn context(&self, asked: &str) -> Result<String, ApiError> {
        let is_known = ["-", "played"].contains(&asked);
        is_known
            .then(|| "played".to_owned())
            .ok_or_else(|| ApiError::new(Code::NotFound, "no such cluster"))
    }

    async fn sign_in(&self, code: &str, _: &str) -> Result<String, ApiError> {
        let mut codes = self.codes.lock().unwrap();
        let known = codes.iter().position(|known| known == code);
        let known = known.ok_or_else(|| ApiError::new(Code::Unauthenticated, "wrong"))?;
        codes.remove(known);
        Ok("token".to_owned())
    }

    fn verify_token(&self, token: &str) -> Result<Pass, ApiError> {
        if token != "token" || self.revoked.load(Ordering::Relaxed) {
            return Err(ApiError::new(Code::Unauthenticated, "revoked"));
        }
        let (user, serial) = ("kim".to_owned(), "0a".to_owned());
        Ok(Pass { user, serial, role: self.role, not_after: Timestamp::MAX, until: Timestamp::MAX })
    }

    fn open(&self, pass: &Pass) -> Result<ClusterSession, ApiError> {
        let opened = self.cluster.open("played")?;
        Ok(ClusterSession { user: pass.user.clone(), role: pass.role.to_string(), ..opened })
    }
}

/// Starts a node's dashboard and a client that trusts its certificate.
async fn node(role: Role) -> (Node, DashboardListener, Client) {
    smr_pki::install_provider();
    let (day, now) = (Duration::from_hours(24), Timestamp::now());
    let authority = Authority::create(day * 2, now).unwrap();
    let own = authority.issue(&Subject::node("n", &[], &[]).unwrap(), day, now).unwrap();
    let (certificate, key) = (own.certificate_pem(), own.key().to_pem());
    let key = key.expose_secret().as_bytes();
    let web = WebCertificate::from_pem((certificate.as_bytes(), "it"), (key, "it")).unwrap();
    let node = Node {
        cluster: Played::new(3, 16),
        codes: Arc::new(Mutex::new(vec!["code".to_owned()])),
        revoked: Arc::default(),
        role,
    };
    let listen = ["127.0.0.1:0".parse().unwrap()];
    let tls = Arc::new(move || web.server_config());
    let front = DashboardListener::start(node.clone(), "1".to_owned(), &listen, tls).unwrap();
    let trusted = Certificate::from_pem(authority.certificate_pem().as_bytes()).unwrap();
    let http = Client::builder().no_proxy().timeout(Duration::from_secs(20));
    (node, front, http.tls_certs_only([trusted]).build().unwrap())
}

#[tokio::test]
async fn a_node_signs_in_by_link_and_enforces_the_users_role() {
    let (node, front, http) = node(Role::Viewer).await;
    let url = |path: &str| format!("https://{}{path}", front.addresses()[0]);
    let (path, api) = (url("/-/session/-"), url("/-/api/played/objects/containers/shop/web"));
    let status = async |request: reqwest::RequestBuilder| request.send().await.unwrap().status();
    assert_eq!(status(http.get(&path)).await, 401);
    assert_eq!(status(http.get(&path).bearer_auth("other")).await, 401);
    let sign_in = |code: &str| {
        http.post(url("/-/sign-in")).body(json!({"code": code, "page": "p"}).to_string())
    };
    let answer = sign_in("code").send().await.unwrap();
    let policy = answer.headers()["content-security-policy"].to_str().unwrap().to_owned();
    assert!(policy.contains(&format!("wss://{};", front.addresses()[0])), "{policy}");
    assert!(answer.text().await.unwrap().contains("token"));
    assert_eq!(status(sign_in("code")).await, 401, "good once");

    let session = http.get(&path).bearer_auth("token").send().await.unwrap();
    let session: Value = serde_json::from_slice(&session.bytes().await.unwrap()).unwrap();
    assert_eq!((&session["user"], &session["role"]), (&json!("kim"), &json!("viewer")));
    assert_eq!((&session["context"], &session["readOnly"]), (&json!("played"), &json!(true)));
    assert_eq!(status(http.get(&api).bearer_auth("token")).await, 200);
    let refused = http.delete(&api).bearer_auth("token").send().await.unwrap();
    assert_eq!(refused.status(), 403);
    assert!(refused.text().await.unwrap().contains("signed in as `viewer`"));
    let large = http.get(&api).bearer_auth("token").body(vec![b' '; (1 << 20) + 1]);
    assert_eq!(status(large).await, 413, "a viewer has nothing large to send");
    let requests = node.cluster.requests();
    assert!(
        requests.contains(&"GET /api/v1/objects/containers/shop/web".to_owned()),
        "{requests:?}"
    );
    assert!(requests.iter().all(|request| request.starts_with("GET ")), "{requests:?}");

    // Other host names and other origins.
    let named = |host: &str| http.get(&path).bearer_auth("token").header("host", host);
    assert_eq!(status(named("node-1.example.com")).await, 200);
    assert_eq!(status(named("evil.example")).await, 403, "DNS rebinding");
    let from = |origin: &str| http.get(&path).bearer_auth("token").header("origin", origin);
    assert_eq!(status(from("https://evil.example")).await, 403);
    assert_eq!(status(from(&url(""))).await, 200);

    // Revoking the certificate ends the session immediately.
    node.revoked.store(true, Ordering::Relaxed);
    assert_eq!(status(http.get(&path).bearer_auth("token")).await, 401);
    front.shutdown().await;
}

#[tokio::test]
async fn code_attempts_are_limited() {
    let (node, front, http) = node(Role::Operator).await;
    let url = format!("https://{}/-/sign-in", front.addresses()[0]);
    let tried = async |code: &str| {
        let answer = http.post(&url).body(json!({"code": code}).to_string()).send().await;
        answer.unwrap().status().as_u16()
    };
    for _ in 0..10 {
        assert_eq!(tried("wrong").await, 401);
    }
    assert_eq!(tried("wrong").await, 503);
    assert_eq!(tried("code").await, 503, "the right one too, for a minute");
    assert_eq!(node.codes.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_proxy_may_change_the_host_header_for_a_name_of_the_node() {
    let (node, front, http) = node(Role::Viewer).await;
    let address = front.addresses()[0].to_string();
    let sign_in = async |host: &str, origin: &str, site: &str| {
        node.codes.lock().unwrap().push("code".to_owned());
        let request = http.post(format!("https://{address}/-/sign-in"));
        let request = request.header("host", host).header("origin", origin);
        let request = request.header("sec-fetch-site", site);
        request.body(json!({"code": "code"}).to_string()).send().await.unwrap()
    };
    for (host, origin) in [
        ("node-1.example.com", "https://node-1.example.com:8444"),
        (address.as_str(), "https://node-1.example.com"),
    ] {
        assert_eq!(sign_in(host, origin, "same-origin").await.status(), 200, "{origin}");
        assert_eq!(sign_in(host, origin, "same-site").await.status(), 403, "{origin}");
    }
    let refused = sign_in(&address, "https://other.example.com", "same-origin").await;
    assert_eq!(refused.status(), 403);
    let text = refused.text().await.unwrap();
    assert!(text.contains("proxy") && text.contains("`dashboard.names`"), "{text}");
}
