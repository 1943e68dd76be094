//! Sends the same generated requests through Traefik and through a node, both with forward auth.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    sync::mpsc,
    thread,
};

use anyhow::Result;
use serde_json::json;
use smr_integration::{CondaPackage, Daemon, Lab, Node, Random, in_network};

use super::{idle_containers, wait_for_text};

/// An address that the test adds to its host, because a target must not be loopback.
const SERVERS: &str = "192.0.2.1";
const HOSTS: [&str; 8] = [
    "shop.test",
    "shop.test",
    "SHOP.test",
    "shop.test.",
    "admin.test",
    "Admin.Test:80",
    "admin.test.:1",
    "admin.test..",
];
const SEGMENTS: [&str; 16] = [
    "/admin",
    "/admin",
    "/admin",
    "/a",
    "/a",
    "/ADMIN",
    "/%61dmin",
    "/",
    "/.",
    "/..",
    "/%2e%2E",
    "%2Fadmin",
    ";x",
    "\\admin",
    "/caf%C3%A9",
    "?q=/../a&b=%20",
];
const HEADERS: [&str; 14] = [
    "Cookie: ok",
    "Cookie: ok",
    "Cookie: a=b",
    "X-User: forged",
    "x_user: forged",
    "X-Forwarded-Host: forged",
    "X-Forwarded-Uri: /forged",
    "X-Forwarded-Method: forged",
    "X-Forwarded-For: forged",
    "X-Original-URL: /a",
    "Forwarded: for=a",
    "X-Twice: 1",
    "X-Twice: 2",
    "Authorization: Bearer a",
];

/// The headers of a request by name, and its first line under the empty name.
type Head = BTreeMap<String, Vec<String>>;

/// Reports each request before it answers.
fn serve(lab: &Lab, port: u16, status: fn(&Head) -> &'static str) -> mpsc::Receiver<Head> {
    let listener = in_network(lab.namespace(), || TcpListener::bind((SERVERS, port)).unwrap());
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut reader, mut head) = (BufReader::new(&stream), Head::new());
            for line in
                reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty())
            {
                let (name, value) = line.split_once(": ").unwrap_or(("", &line));
                head.entry(name.to_lowercase()).or_default().push(value.to_owned());
            }
            let _ = reader.read_exact(&mut vec![
                0;
                head.get("content-length")
                    .map_or(0, |it| it[0].parse().unwrap())
            ]);
            let response = format!(
                "HTTP/1.1 {}\r\nX-User: staff\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
                status(&head)
            );
            let _ = sender.send(head);
            let _ = (&stream).write_all(response.as_bytes());
        }
    });
    receiver
}

fn has_session(head: &Head) -> bool {
    head.get("cookie").is_some_and(|it| it.concat().contains("ok"))
}

/// Returns whether a lenient server would take a request for one to the guarded part.
fn is_guarded(head: &Head) -> bool {
    let path = head[""][0].split([' ', '?']).nth(1).unwrap().to_lowercase();
    let path = path
        .replace("%61", "a")
        .replace("%2e", ".")
        .replace("%2f", "/")
        .replace('\\', "/")
        .replace(";x", "");
    let mut segments = Vec::new();
    for segment in path.split('/').filter(|it| !matches!(*it, "" | ".")) {
        if segment == ".." {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    segments.first() == Some(&"admin") || head["host"][0].to_lowercase().starts_with("admin")
}

/// Returns the arguments of curl for one request.
fn generate(random: &mut Random) -> Vec<String> {
    let path: String = (0..=random.below(3)).map(|_| *random.pick(&SEGMENTS)).collect();
    let kinds = [
        "-XGET",
        "--head",
        "-XOPTIONS",
        "-XPURGE",
        "-dbody",
        "-XPUT -dbody -HTransfer-Encoding:identity",
        "--http2-prior-knowledge",
        "--http2-prior-knowledge -dbody",
        "-HConnection:Upgrade -HUpgrade:websocket",
        "-HConnection:X-User,X-Twice",
    ];
    let mut arguments: Vec<_> = random.pick(&kinds).split(' ').map(str::to_owned).collect();
    arguments.extend([
        "--request-target".to_owned(),
        format!("/{}", path.strip_prefix('/').unwrap_or(&path)),
        format!("-HHost: {}", random.pick(&HOSTS)),
    ]);
    arguments.extend(HEADERS.iter().filter(|_| random.chance(30)).map(|it| format!("-H{it}")));
    arguments
}

fn start_proxies(lab: &Lab) -> Result<(Node<'_>, Daemon)> {
    let node = Node::start(lab, "")?;
    let site = format!("tls: 'off', target: '{SERVERS}:8001'");
    let guard = "forwardAuth: {url: 'http://auth.test/check', headers: [X-User]}";
    let routes = format!(
        "routes: [{{host: shop.test, {site}}}, {{host: shop.test, path: /admin, {site}, {guard}}}, {{host: admin.test, {site}, {guard}}}]"
    );
    let auth = format!("routes: [{{host: auth.test, tls: 'off', target: '{SERVERS}:8002'}}]");
    node.apply(&(idle_containers("web", &[1], &routes) + &idle_containers("auth", &[1], &auth)))?;
    let guarded =
        "Host(`admin.test`) || (Host(`shop.test`) && (Path(`/admin`) || PathPrefix(`/admin/`)))";
    let settings = json!({"http": {
        "routers": {"open": {"rule": "Host(`shop.test`)", "service": "web"}, "admin": {"rule": guarded, "service": "web", "middlewares": ["auth"]}},
        "middlewares": {"auth": {"forwardAuth": {"address": format!("http://{SERVERS}:8002/check"), "authResponseHeaders": ["X-User"]}}},
        "services": {"web": {"loadBalancer": {"servers": [{"url": format!("http://{SERVERS}:8001")}]}}},
    }});
    let file =
        format!("--providers.file.filename={}", node.file("traefik.yaml", &settings.to_string())?);
    let traefik = lab
        .command(CondaPackage::TRAEFIK.program()?)
        .args([&file, "--entrypoints.web.address=:8000", "--global.checknewversion=false"])
        .spawn()?;
    Ok((node, Daemon(traefik)))
}

#[test]
fn no_request_passes_a_guard_and_the_auth_server_sees_what_the_manual_says() -> Result<()> {
    let Some(lab) = Lab::require() else { return Ok(()) };
    assert!(lab.command("ip").args(["address", "add", SERVERS, "dev", "lo"]).status()?.success());
    let (backend, auth) = (
        serve(&lab, 8001, |_| "200 OK"),
        serve(&lab, 8002, |it| if has_session(it) { "200 OK" } else { "401 No" }),
    );
    let _proxies = start_proxies(&lab)?;
    let send = |port: u16, arguments: &[String]| {
        lab.command("curl")
            .args(["-sm20", "--noproxy", "*", &format!("http://127.0.0.1:{port}")])
            .args(arguments)
            .output()
            .unwrap();
        // The proxy also asks by itself, as a stranger.
        let is_for_visitor =
            |it: &Head| it.get("user-agent").is_some_and(|it| it[0].starts_with("curl"));
        (auth.try_iter().filter(is_for_visitor).last(), backend.try_iter().last())
    };
    for port in [80, 8000] {
        wait_for_text("shop.test", || {
            Ok(format!("{:?}", send(port, &["-HHost: shop.test".to_owned()])))
        });
    }
    let (mut random, mut differences, mut admitted) =
        (Random::new(smr_testkit::seed()), BTreeMap::new(), 0);
    for _ in 0..smr_testkit::size(300, 5000) {
        let request = generate(&mut random);
        let [(asked, served), (their_asked, their_served)] =
            [80, 8000].map(|port| send(port, &request));
        if let Some(served) = &served {
            assert!(!format!("{served:?}").contains("forged"), "{request:?}: {served:?}");
            if is_guarded(served) || their_asked.is_some() {
                assert!(
                    asked.as_ref().is_some_and(has_session) && served["x-user"] == ["staff"],
                    "{request:?}"
                );
                admitted += 1;
            }
        }
        let Some((ours, theirs)) = asked.zip(their_asked) else { continue };
        assert_eq!(served.is_some(), their_served.is_some(), "{request:?}");
        for name in ours.keys().chain(theirs.keys()).filter(|it| ours.get(*it) != theirs.get(*it)) {
            differences.insert(
                name.replace("x-user", "connection").replace("x-twice", "connection"),
                format!("{:?}, Traefik {:?}", ours.get(name), theirs.get(name)),
            );
        }
    }
    assert!(admitted > 20, "{admitted}");
    let manual = include_str!("../../../docs/reference/guards.md")
        .split_once("### Differences from Traefik")
        .unwrap()
        .1
        .to_lowercase();
    let rows = manual.split("\n#").next().unwrap().lines().filter_map(|it| it.split('|').nth(1));
    let listed: BTreeSet<_> = rows.flat_map(|it| it.split('`').skip(1).step_by(2)).collect();
    assert_eq!(
        differences.keys().map(String::as_str).collect::<BTreeSet<_>>(),
        listed,
        "{differences:#?}"
    );
    Ok(())
}
