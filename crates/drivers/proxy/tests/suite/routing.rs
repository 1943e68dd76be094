//! Which route a request takes, and what the backend sees of it.

use http::Request;
use smr_proxy::{BasicAuth, Route, Target};

use crate::support::*;

#[tokio::test]
async fn requests_go_to_the_longest_path_of_the_most_specific_host() {
    let running = start(vec![
        route("*.shop.test", &[echo("wildcard").await]),
        route("a.shop.test", &[echo("root").await]),
        Route { path: "/api".into(), ..route("a.shop.test", &[echo("api").await]) },
        Route { path: "/api".into(), ..route("b.shop.test", &[echo("only-api").await]) },
    ])
    .await;
    for (host, path, backend) in [
        ("A.shop.test.:8080", "/apiary", "root"),
        ("a.shop.test", "/api/users", "api"),
        ("b.shop.test", "/api", "only-api"),
        ("b.shop.test", "/", "wildcard"),
        ("other.test", "http://a.shop.test/api", "api"),
    ] {
        assert_eq!(running.ask(get(host, path)).await.header("backend"), backend, "{host} {path}");
    }
    running.ask(get("shop.test", "/")).await.assert(404, "no site");
    running.ask(get("a.shop.test", "/").header("host", "b.shop.test")).await.assert(400, "host");
    running.ask(Request::get("/")).await.assert(400, "host");
    running.ask(Request::connect("a.shop.test:80")).await.assert(501, "not supported");
}

#[tokio::test]
async fn the_path_is_forwarded_unchanged_unless_it_is_stripped() {
    let backend = [echo("web").await];
    let api = Route { path: "/api".into(), strip_path: true, ..route("shop.test", &backend) };
    let running = start(vec![route("shop.test", &backend), api]).await;
    let seen = running.ask(get("shop.test", "/a%2Fb//c?d=..")).await;
    assert_eq!(seen.header("seen-line"), "GET /a%2Fb//c?d=.. HTTP/1.1");
    let seen = running.ask(get("shop.test", "/api?page=2")).await;
    assert_eq!(seen.header("seen-line"), "GET /?page=2 HTTP/1.1");
    assert_eq!(seen.header("seen-x-forwarded-prefix"), "/api");
}

#[tokio::test]
async fn a_protected_path_needs_its_password_however_it_is_spelled() {
    let backend = [echo("web").await];
    let auth =
        Some(BasicAuth { user: "ann".into(), password: "secret".into(), ..BasicAuth::default() });
    let admin = Route { path: "/admin".into(), auth, ..route("shop.test", &backend) };
    assert!(!format!("{admin:?}").contains("secret"));
    let running = start(vec![route("shop.test", &backend), admin]).await;
    let with = |value| get("shop.test", "/admin").header("authorization", value);

    let refused = running.ask(get("shop.test", "/admin/users")).await;
    refused.assert(401, "password");
    assert!(refused.header("www-authenticate").starts_with("Basic "));
    running.ask(with("Basic YW5uOnNlY3Jl")).await.assert(401, "password");
    running.ask(with("Bearer YW5uOnNlY3JldA==")).await.assert(401, "password");
    let admitted = running.ask(with("basic YW5uOnNlY3JldA==")).await;
    assert_eq!((admitted.status, admitted.header("seen-authorization")), (200, ""));
    for path in ["//admin", "/x/../admin", "/x/%2e%2e/admin", "/%61dmin", "/Admin"] {
        running.ask(get("shop.test", path)).await.assert(400, "ambiguous");
    }
}

#[tokio::test]
async fn forwarding_headers_are_kept_only_from_trusted_proxies() {
    let routes = vec![route("shop.test", &[echo("web").await])];
    let request = || get("shop.test:81", "/").header("x-forwarded-for", "192.0.2.1");
    let seen = start(routes.clone()).await.ask(request()).await;
    assert_eq!(seen.header("seen-x-forwarded-for"), "127.0.0.1");
    assert_eq!(seen.header("seen-x-forwarded-proto"), "http");
    assert_eq!(seen.header("seen-host"), "shop.test:81");

    let trusting = start_with(routes, |it| it.trusted = vec!["127.0.0.0/8".parse().unwrap()]).await;
    let seen = trusting.ask(request()).await;
    assert_eq!(seen.header("seen-x-forwarded-for"), "192.0.2.1, 127.0.0.1");
}

#[tokio::test]
async fn hop_by_hop_headers_and_the_version_of_a_response_stay_behind() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let mut client = running.raw(GET).await;
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, "HTTP/1.0 200 OK\r\nconnection: close, hop\r\nhop: 1\r\n\r\nall").await;
    drop(backend);
    let response = read_until(&mut client, "all\r\n0\r\n\r\n").await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(!response.contains("hop") && !response.contains("close"), "{response}");
}

#[tokio::test]
async fn an_http2_request_becomes_valid_http1() {
    let running = start(vec![route("shop.test", &[echo("web").await])]).await;
    let (frames, body) = channel();
    frames.send(hyper::body::Frame::data("query".into())).unwrap();
    drop(frames);
    let request =
        Request::get("http://shop.test/a?b").header("cookie", "a=1").header("cookie", "b=2");
    let response = running.http2().await.send_request(request.body(body).unwrap()).await;
    let seen = read(response.unwrap()).await;
    seen.assert(200, "query");
    assert_eq!(seen.header("seen-line"), "GET /a?b HTTP/1.1");
    assert_eq!((seen.header("seen-host"), seen.header("seen-cookie")), ("shop.test", "a=1; b=2"));
}

#[tokio::test]
async fn the_response_to_head_keeps_its_length() {
    let (listener, address) = listen().await;
    serve(listener, |_, _| async { http::Response::new(full("12345")) });
    let running = start(vec![route("shop.test", &[address])]).await;
    let http1 = running.ask(get("shop.test", "/").method("HEAD")).await;
    let http2 = ask_http2(&mut running.http2().await, Request::head("http://shop.test/")).await;
    assert_eq!([http1.header("content-length"), http2.header("content-length")], ["5", "5"]);
}

#[tokio::test]
async fn redirects_keep_the_path_unless_their_url_has_one() {
    for (target, location) in [
        ("shop.test", "http://shop.test//a?b"),
        ("https://shop.test:8443", "https://shop.test:8443//a?b"),
        ("https://shop.test/moved", "https://shop.test/moved?b"),
        ("https://shop.test/moved#c", "https://shop.test/moved?b#c"),
        ("https://shop.test/moved?own", "https://shop.test/moved?own"),
    ] {
        let running = start(vec![route_to("www.test", Target::Redirect(target.into()))]).await;
        let answer = running.ask(get("www.test", "//a?b")).await;
        assert_eq!((answer.status, answer.header("location")), (308, location));
    }
}

#[tokio::test]
async fn a_maintenance_message_is_escaped() {
    let target = Target::Maintenance("<b>staff</b> is missing".into());
    let page = start(vec![route_to("shop.test", target)]).await.ask(get("shop.test", "/")).await;
    page.assert(503, "&lt;b&gt;staff&lt;/b&gt; is missing");
}

#[tokio::test]
async fn an_external_name_does_not_lead_to_loopback() {
    let address = echo("nas").await;
    let routes = vec![
        route_to("address.test", Target::External(address.to_string())),
        route_to("name.test", Target::External(format!("localhost:{}", address.port()))),
    ];
    let running = start_with(routes, |it| it.limits.backend_wait = SHORT).await;
    assert_eq!(running.ask(get("address.test", "/")).await.header("backend"), "nas");
    running.assert_unavailable("name.test", "loopback").await;
}

#[tokio::test]
async fn a_host_without_guards_serves_other_spellings_from_its_root() {
    let api =
        Route { path: "/api".into(), add_slash: true, ..route("shop.test", &[echo("api").await]) };
    let running = start(vec![route("shop.test", &[echo("web").await]), api]).await;
    for path in ["/API", "//api/users"] {
        assert_eq!(running.ask(get("shop.test", path)).await.header("backend"), "web", "{path}");
    }
    // Only `/api` of that backend is published.
    running.ask(get("shop.test", "/api/../admin")).await.assert(400, "ambiguous");

    assert_eq!(running.ask(get("shop.test", "/api?a")).await.header("location"), "/api/?a");
    assert_eq!(running.ask(get("shop.test", "/api/")).await.header("backend"), "api");
}
