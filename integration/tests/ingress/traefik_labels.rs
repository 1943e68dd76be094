//! Gives the same generated labels to Traefik and to the translation, and compares whom both admit.

use std::collections::BTreeMap;

use anyhow::Result;
use serde_json::{Value, json};
use smr_integration::{CondaPackage, Daemon, Lab, Node, Random};
use smr_model::{Kind, SourceName};

use super::{idle_containers, wait_for_text};

/// What only the backend says, whichever path it is asked for.
const SERVED: &str = "The requested URL was not found";
const PATHS: [&str; 6] = ["/", "/a/x", "/a/b/x", "/a", "/ax", "/a/bx"];
/// The arguments of curl for a stranger, an address in the office, and a user.
const VISITORS: [&[&str]; 3] =
    [&["--interface", "127.0.0.2"], &["--interface", "127.0.0.3"], &["-u", "ann:secret"]];

/// Middlewares of Traefik's reference that keep some visitors out, and that routes can express.
const GUARDS: [&[&str]; 5] = [
    &["ipallowlist.sourcerange=127.0.0.3, 192.0.2.0/24"],
    &["ipwhitelist.sourcerange=127.0.0.3/32"],
    &[
        "basicauth.users=bob:{SHA}fEqNCco3Yq9h5ZUglD3CZJT4lBs=,ann:$apr1$Zx8/abcd$IRhhWsv6ZSej8NDjTbmQM0",
    ],
    &[
        "basicauth.users=ann:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW",
        "basicauth.realm=a",
    ],
    &["forwardauth.address=http://127.0.0.1/check", "forwardauth.trustforwardheader=true"],
];
/// Those that keep nobody out.
const OPTIONS: [&[&str]; 5] = [
    &["headers.stsSeconds=600", "headers.frameDeny=true"],
    &["headers.customResponseHeaders.X-Robots-Tag=none"],
    &["compress=true"],
    &["buffering.maxRequestBodyBytes=1000"],
    &["retry.attempts=2"],
];
/// Those that routes cannot express.
const OTHERS: [&[&str]; 5] = [
    &["ipallowlist.sourcerange=127.0.0.0/8", "ipallowlist.ipstrategy.depth=1"],
    &["digestauth.users=ann:traefik:a2688e031edb4be6a3797f3882655c05"],
    &["headers.allowedhosts=other.test"],
    &["redirectregex.regex=.*", "redirectregex.replacement=https://other.test"],
    &["basicauth.usersfile=/absent"],
];
const ROUTER_OPTIONS: [&str; 9] = [
    "entrypoints=web",
    "entrypoints=websecure",
    "entrypoints=vpn",
    "entrypoints=vpn,web",
    "tls=true",
    "tls.options=absent@file",
    "priority=1",
    "priority=500",
    "observability.accesslogs=false",
];

/// The routers of one host.
struct Site {
    name: String,
    labels: BTreeMap<String, String>,
    /// Whether routes can say exactly what its labels do.
    is_supported: bool,
}

impl Site {
    fn generate(index: u64, random: &mut Random) -> Self {
        let is_supported = index.is_multiple_of(3);
        let mut site = Self { name: format!("s{index}"), labels: BTreeMap::new(), is_supported };
        site.set(&format!("services.s{index}"), "loadbalancer.server.port=80");

        if is_supported {
            // A guarded site with an open webhook, or an open site with a guarded part.
            let (is_root_guarded, prefix) = *random.pick(&[(true, "/a"), (false, "/a/")]);
            for (number, path, is_guarded) in
                [(0, "", is_root_guarded), (1, prefix, !is_root_guarded)]
            {
                let guard = is_guarded.then(|| *random.pick(&GUARDS));
                let middlewares: Vec<_> =
                    guard.into_iter().chain([*random.pick(&OPTIONS)]).collect();
                site.add_router(number, path, &middlewares, random);
            }
            return site;
        }

        for number in 0..=random.below(3) {
            let kinds = [(&GUARDS, 50), (&GUARDS, 10), (&OPTIONS, 30), (&OTHERS, 8)];
            let middlewares =
                kinds.map(|(kind, percent)| random.chance(percent).then(|| *random.pick(kind)));
            let path = *random.pick(&["", "", "/a", "/a/", "/a/b", "/a/b/"]);
            let router = site.add_router(
                number,
                path,
                &middlewares.into_iter().flatten().collect::<Vec<_>>(),
                random,
            );
            for option in ROUTER_OPTIONS.iter().filter(|_| random.chance(12)) {
                site.set(&router, option);
            }
        }
        site
    }

    fn set(&mut self, section: &str, option: &str) {
        let (name, value) = option.split_once('=').unwrap();
        self.labels.insert(format!("traefik.http.{section}.{name}"), value.to_owned());
    }

    fn add_router(
        &mut self,
        number: u64,
        path: &str,
        middlewares: &[&[&str]],
        random: &mut Random,
    ) -> String {
        let name = format!("{}r{number}", self.name);
        let router = format!("routers.{name}");
        let prefix =
            if path.is_empty() { String::new() } else { format!(" && PathPrefix(`{path}`)") };
        self.set(&router, &format!("rule=Host(`{}.test`){prefix}", self.name));
        self.set(&router, &format!("service={}", self.name));

        let mut names = Vec::new();
        for (index, options) in middlewares.iter().enumerate() {
            options.iter().for_each(|it| self.set(&format!("middlewares.{name}m{index}"), it));
            names.push(format!("{name}m{index}{}", random.pick(&["", "@docker"])));
        }
        if !names.is_empty() && random.chance(30) {
            self.set(
                &format!("middlewares.{name}"),
                &format!("chain.middlewares={}", names.join(",")),
            );
            names = vec![name];
        }
        if !names.is_empty() {
            self.set(&router, &format!("middlewares={}", names.join(",")));
        }
        router
    }

    /// Returns the definitions that `convert` writes, unless it refuses the labels.
    fn translate(&self, node: &Node<'_>) -> Result<Option<Vec<smr_model::Definition>>> {
        let service =
            json!({"image": "busybox", "x-smr": {"labels": "traefik"}, "labels": self.labels});
        let project = json!({"name": "shop", "services": {&self.name: service}});
        let file = node.file("compose.yaml", &project.to_string().replace('$', "$$"))?;

        let output = node.smrctl(&["convert", "--reveal", &file])?;
        let is_refused = output.stderr.contains("may restrict access:");
        assert!(
            output.code == 0 || (is_refused && !self.is_supported),
            "{:#?}\n{}",
            self.labels,
            output.stderr
        );
        let documents = smr_model::parse(&output.stdout, &SourceName::new("converted")).documents;
        Ok((!is_refused).then(|| documents.into_iter().map(|it| it.definition).collect()))
    }
}

/// Serves the routes of all `definitions` from one backend, over plain HTTP.
fn apply_routes(
    node: &Node<'_>,
    definitions: &[smr_model::Definition],
    backend: &str,
) -> Result<()> {
    let (mut text, mut routes) = (String::new(), Vec::<Value>::new());
    for definition in definitions {
        if definition.kind() == Kind::Httpauth {
            text += &format!("{}\n---\n", json!(definition));
        }
        routes
            .extend(json!(definition)["spec"]["routes"].as_array().into_iter().flatten().cloned());
    }
    for route in &mut routes {
        (route["tls"], route["target"]) = (json!("off"), json!(format!("{backend}:80")));
    }
    routes.push(json!({"host": "last.test", "tls": "off", "target": format!("{backend}:80")}));
    for (index, part) in routes.chunks(100).enumerate() {
        text += &idle_containers(&format!("web{index}"), &[1], &format!("routes: {}", json!(part)));
    }
    node.ok(&["apply", &node.file("routes.yaml", &text)?]).map(drop)
}

/// Starts a backend with the labels of all sites, and Traefik. Returns the backend's address.
fn start_traefik(lab: &Lab, sites: &[Site]) -> Result<(Daemon, String)> {
    let mut labels: BTreeMap<_, _> = sites.iter().flat_map(|it| it.labels.clone()).collect();
    labels.insert("traefik.http.routers.last.rule".to_owned(), "Host(`last.test`)".to_owned());
    labels.insert("traefik.http.routers.last.service".to_owned(), "s0".to_owned());

    let body = json!({"Image": "busybox", "Cmd": ["httpd", "-f", "-h", "/tmp"], "StopSignal": "SIGKILL", "Labels": labels});
    lab.docker().call("POST", "/containers/create?name=backend", Some(&body))?;
    lab.docker().call("POST", "/containers/backend/start", None)?;
    let address =
        &lab.docker().inspect("backend")?["NetworkSettings"]["Networks"]["bridge"]["IPAddress"];

    let entry_points = [("web", 8000), ("websecure", 8443), ("vpn", 8001)];
    let traefik = lab
        .command(CondaPackage::TRAEFIK.program()?)
        .args(entry_points.map(|(name, port)| format!("--entrypoints.{name}.address=:{port}")))
        .arg(format!("--providers.docker.endpoint=unix://{}", lab.docker().socket().display()))
        .args(["--global.checknewversion=false", "--log.level=fatal"])
        .spawn()?;
    Ok((Daemon(traefik), address.as_str().unwrap().to_owned()))
}

/// Returns for each of `PATHS` whether the backend served it.
fn served(lab: &Lab, origin: &str, host: &str, visitor: &[&str]) -> Vec<bool> {
    let (scheme, port) = origin.split_once(':').unwrap();
    let output = lab
        .command("curl")
        .args([
            "-skm20",
            "--noproxy",
            "*",
            "-w",
            "<end>",
            "--connect-to",
            &format!("::127.0.0.1:{port}"),
        ])
        .args(visitor)
        .args(PATHS.map(|path| format!("{scheme}://{host}.test{path}")))
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout)
        .split_terminator("<end>")
        .map(|it| it.contains(SERVED))
        .collect()
}

#[test]
fn a_translated_route_turns_away_whom_traefik_turns_away() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    let (node, mut random) = (Node::start(&lab, "")?, Random::new(smr_testkit::seed()));
    let numbers = 0..smr_testkit::size(60, 600) as u64;
    let mut sites: Vec<_> = numbers.map(|it| Site::generate(it, &mut random)).collect();

    let mut definitions = Vec::new();
    sites.retain(|site| site.translate(&node).unwrap().map(|it| definitions.extend(it)).is_some());
    assert!(sites.iter().filter(|it| !it.is_supported).count() >= 10, "nearly all were refused");
    let (_traefik, backend) = start_traefik(&lab, &sites)?;
    apply_routes(&node, &definitions, &backend)?;
    for origin in ["http:80", "http:8000"] {
        wait_for_text("true", || Ok(format!("{:?}", served(&lab, origin, "last", &[]))));
    }

    for (site, visitor) in sites.iter().flat_map(|site| VISITORS.map(|it| (site, it))) {
        let ours = served(&lab, "http:80", &site.name, visitor);
        let public = ["http:8000", "https:8000", "http:8443", "https:8443"];
        let theirs = public.map(|origin| served(&lab, origin, &site.name, visitor));
        let they_serve = |index: usize| theirs.iter().any(|paths| paths[index]);

        for (index, path) in PATHS.into_iter().enumerate() {
            let (ours, theirs) = (ours[index], they_serve(index));
            let context = format!("{path} for {visitor:?}: {:#?}", site.labels);
            // The route for `/a/` also serves `/a`, which then needs the same guard.
            let is_bare_prefix = site.labels.values().any(|it| it.contains(&format!("`{path}/`")));

            assert!(!ours || theirs || (is_bare_prefix && they_serve(1)), "we admit {context}");
            if site.is_supported && (path == "/" || path.ends_with("/x")) {
                assert_eq!(ours, theirs, "{context}");
            }
        }
    }
    Ok(())
}
