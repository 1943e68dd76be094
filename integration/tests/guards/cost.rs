//! No request of up to 64 KB costs a node much CPU time or memory, on any route of either API.

#![expect(clippy::print_stderr, reason = "the costliest requests are a result")]

use std::{collections::BTreeSet, fs, process::Command, time::Duration};

use serde_json::{Value, json};
use smr_integration::{Lab, Node, cpu};

use super::{
    generated::{SIZE, Step, TEXTS, bodies, documents, example_fields, schema_fields, variants},
    routes::{Names, Route, User, routes},
};

/// One second, or three for a program that is not optimized.
const MAX_CPU: Duration = Duration::from_secs(if cfg!(debug_assertions) { 3 } else { 1 });
const MAX_MEMORY: u64 = 100 << 20;

/// Docker's API does not declare its query parameters, nor the keys of `filters`.
const DOCKER_PARAMETERS: &str = "name names tail since signal path repo";
const FILTERS: [(&str, &str); 6] = [
    ("name", TEXTS[0]),
    ("id", TEXTS[0]),
    ("label", TEXTS[0]),
    ("reference", TEXTS[0]),
    ("publish", TEXTS[2]),
    ("expose", TEXTS[2]),
];

/// Has the lists whose items are objects, so that Docker's API shows examples of them.
const SERVICE: &str = "service create -d --name s --no-resolve-image -p 8080:80 -e A=1 \
    --constraint node.role==manager --placement-pref spread=node.id --mount dst=/a busybox sleep 1000";

struct Request {
    /// The route and the field, for messages.
    label: String,
    target: String,
    body: String,
}

fn encode(text: &str) -> String {
    let byte = |it: u8| {
        if it.is_ascii_alphanumeric() { char::from(it).into() } else { format!("%{it:02X}") }
    };
    text.bytes().map(byte).collect()
}

/// Returns requests with a costly text in each placeholder and query parameter.
fn in_target(route: &Route, path: &str) -> Vec<Request> {
    let mut targets = Vec::new();
    let mut parameters: Vec<&str> = route.query_parameters().map(|it| it.0).collect();
    if route.is_docker() {
        parameters.extend(DOCKER_PARAMETERS.split(' '));
    }
    let many = |text| variants(text, 0, SIZE / 4);
    let long = encode(&many(TEXTS[0]).collect::<String>());
    let segments =
        route.path.split('/').map(|it| if it.starts_with('{') { &long[..8000] } else { it });
    targets.push(("path".to_owned(), segments.collect::<Vec<_>>().join("/")));
    targets.extend(parameters.iter().map(|it| (format!("?{it}"), format!("{path}?{it}={long}"))));
    let is_list = (route.method == "GET" || path.ends_with("/prune")) && !route.path.contains('{');
    for (key, text) in FILTERS.iter().filter(|_| route.is_docker() && is_list) {
        let filters = encode(&json!({*key: many(text).collect::<Vec<_>>()}).to_string());
        targets.push((format!("filter {key}"), format!("{path}?all=1&filters={filters}")));
    }
    targets
        .into_iter()
        .map(|(label, target)| Request { label, target, body: String::new() })
        .collect()
}

/// Returns valid bodies of a route, each with the ways to all fields that it can have.
fn shapes(admin: &User, route: &Route, names: &Names) -> Vec<(Value, BTreeSet<Vec<Step>>)> {
    let mut ways = BTreeSet::new();
    let content = &route.operation["requestBody"]["content"];
    if content["application/json"].is_object() {
        let root = admin.json("/api/v1/openapi.json");
        schema_fields(&root, &content["application/json"]["schema"], &[], &mut ways);
        return vec![(json!({}), ways)];
    }
    // The other routes that take definitions validate them with the same function.
    if route.path == smr_wire::routes::APPLY {
        let schema = smr_model::json_schema();
        let of_kind = |rule: &Value| {
            let (kind, mut ways) = (&rule["if"]["properties"]["kind"]["const"], BTreeSet::new());
            for field in ["meta", "spec"] {
                let of_field = rule["then"]["properties"].get(field);
                let of_field = of_field.unwrap_or(&schema["properties"][field]);
                schema_fields(&schema, of_field, &[Step::Field(field.to_owned())], &mut ways);
            }
            let spec = (kind == "containers").then(|| json!({"image": "busybox", "tag": "latest"}));
            (json!({"kind": kind, "meta": {"group": "g", "name": "n"}, "spec": spec}), ways)
        };
        return schema["allOf"].as_array().unwrap().iter().map(of_kind).collect();
    }
    // Docker's API has no schema, but shows an object in the form in which it is created.
    let Some(kind) = route.path.strip_suffix("/create").filter(|it| *it != "/images") else {
        return Vec::new();
    };
    let suffix = if kind == "/containers" { "/json" } else { "" };
    let inspect = Route { path: format!("{kind}/{{}}{suffix}"), ..route.clone() };
    let mut example = admin.json(names.paths(&inspect).first().unwrap());
    if kind == "/containers" {
        example["Config"]["HostConfig"] = example["HostConfig"].take();
        example = example["Config"].take();
    } else {
        example = example.get("Spec").unwrap_or(&example).clone();
        example["Name"] = json!("generated");
    }
    example_fields(&example, &[], &mut ways);
    vec![(example, ways)]
}

fn requests(admin: &User, route: &Route, names: &Names) -> Vec<Request> {
    // A change must not remove what later requests need, such as the node.
    let path = if route.is_for_viewers {
        names.paths(route).pop_first().unwrap()
    } else {
        Names::default().paths(route).pop_first().unwrap()
    };
    let mut all = in_target(route, &path);
    if !["GET", "HEAD", "DELETE"].contains(&route.method.as_str()) {
        let is_dry = route.query_parameters().any(|it| it.0 == "dry_run");
        let target = if is_dry { format!("{path}?dry_run=true") } else { path };
        let request = |label: String, body| Request { label, target: target.clone(), body };
        all.extend(documents().into_iter().map(|it| request(format!("{:?}", &it[..12]), it)));
        for (base, ways) in shapes(admin, route, names) {
            // All fields take ten minutes of CPU time, so each seed has a part of them.
            let parts = smr_testkit::size(5, 1);
            for way in ways.into_iter().skip(smr_testkit::seed() as usize % parts).step_by(parts) {
                all.extend(
                    bodies(&base, &way).into_iter().map(|it| request(format!("{way:?}"), it)),
                );
            }
        }
    }
    all
}

/// What one request cost the node.
struct Cost {
    cpu: Duration,
    memory: u64,
    label: String,
}

fn measure(node: &Node, user: &User, route: &Route, request: &Request) -> Cost {
    let Request { label, target, body } = request;
    let label = format!("{} {} {label}", route.method, route.path);
    assert!(target.len() + body.len() <= SIZE, "{label} has {} bytes", target.len() + body.len());
    // Resets the peak to the current size.
    fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
    let memory = cpu::resident_bytes(node.pid()).unwrap();
    let time = cpu::process_cpu_time(node.pid()).unwrap();
    let answer = user.send(&route.method, target, body.as_bytes());
    let answer = answer.unwrap_or_else(|error| panic!("{label}: {error}\n{}", node.log()));
    let cost = Cost {
        cpu: cpu::process_cpu_time(node.pid()).unwrap().saturating_sub(time),
        memory: cpu::most_resident_bytes(node.pid()).unwrap().saturating_sub(memory),
        label: format!("{label}: {}", answer.status),
    };
    if let Some(kind) = route.path.strip_suffix("/create").filter(|_| answer.status == 201) {
        let created: Value = serde_json::from_str(&answer.body).unwrap();
        let id = ["Id", "ID", "Name"].iter().find_map(|it| created[it].as_str()).unwrap();
        user.send("DELETE", &format!("{kind}/{}?force=1", encode(id)), b"").unwrap();
    }
    cost
}

/// Sends the requests of the chosen routes as an administrator, whom no role check stops early.
fn check(is_chosen: fn(&Route) -> bool) {
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let cap = Command::new("prlimit")
        .args([format!("--pid={}", node.pid()), format!("--data={}", 2_u64 << 30)])
        .status();
    assert!(cap.unwrap().success());
    let file = node.file("value", "x").unwrap();
    let (secret, config) = (format!("secret create a {file}"), format!("config create b {file}"));
    for line in [
        "run -d --name web busybox sleep 1000",
        "volume create data",
        "network create net",
        &secret,
        &config,
        SERVICE,
    ] {
        let output = node.docker(&line.split_whitespace().collect::<Vec<_>>()).unwrap();
        assert_eq!(output.code, 0, "{line}: {output:?}");
    }
    let admin = User::create(&node, "admin");
    let (names, mut costs) = (Names::read(&admin), Vec::new());
    // `wait` answers only when a container exits.
    for route in routes(&admin).iter().filter(|it| is_chosen(it) && !it.path.ends_with("/wait")) {
        let requests = requests(&admin, route, &names);
        costs.extend(requests.iter().map(|it| measure(&node, &admin, route, it)));
    }
    let show = |it: &Cost| format!("{:?}, {} MiB: {}", it.cpu, it.memory >> 20, it.label);
    costs.sort_by_key(|it| it.memory);
    eprintln!("{} requests; the largest: {}", costs.len(), show(costs.last().unwrap()));
    costs.sort_by_key(|it| it.cpu);
    costs.iter().rev().take(10).for_each(|it| eprintln!("{}", show(it)));
    let over = costs.iter().filter(|it| it.cpu > MAX_CPU || it.memory > MAX_MEMORY);
    assert_eq!(over.map(show).collect::<Vec<_>>(), [""; 0]);
    node.ok(&["node", "ls"]).unwrap();
}

#[test]
fn no_small_request_to_the_control_api_is_costly() {
    check(|route| !route.is_docker());
}

#[test]
fn no_small_request_to_the_docker_api_is_costly() {
    check(Route::is_docker);
}
