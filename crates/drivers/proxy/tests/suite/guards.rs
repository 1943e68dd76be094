//! `allow`, `forwardAuth` and `headers`.

use http::Response;
use smr_proxy::{Finding, ForwardAuth, Route};

use crate::support::*;

async fn guarded() -> Route {
    let auth = ForwardAuth {
        url: "https://auth.test/check?a".into(),
        route_path: Some("/check".into()),
        headers: vec!["X-User".into(), "X-Groups".into()],
    };
    Route { forward_auth: Some(auth), ..route("shop.test", &[echo("shop").await]) }
}

/// Admits requests with a cookie, and tells the others what it saw.
async fn auth_server() -> Route {
    let (listener, address) = listen().await;
    serve(listener, |request, _| async move {
        let status = if request.headers().contains_key("cookie") { 202 } else { 302 };
        let seen = format!("{} {} {:?}", request.method(), request.uri(), request.headers())
            .replace('"', "");
        Response::builder()
            .status(status)
            .header("x-user", "kim")
            .header("set-cookie", "s=2")
            .body(full(seen))
            .unwrap()
    });
    Route {
        path: "/check".into(),
        object: "auth".into(),
        allow: Some(Vec::new()),
        ..route("auth.test", &[address])
    }
}

#[tokio::test]
async fn only_the_auth_server_says_who_a_visitor_is() {
    let open = Route { path: "/open".into(), forward_auth: None, ..guarded().await };
    let running = start(vec![guarded().await, open, auth_server().await]).await;
    for (path, user, cookie) in [("/", "kim", "s=2"), ("/open", "", "")] {
        let request = get("shop.test", path)
            .method("POST")
            .header("cookie", "s=1")
            .header("connection", "x-user");
        let request = ["x-user", "X_User", "x.user", "x-groups"]
            .iter()
            .fold(request, |it, name| it.header(*name, "forged"));
        let page = answer(running.send(request, full("body"))).await;
        page.assert(200, "body");
        assert_eq!((page.header("seen-x-user"), page.header("set-cookie")), (user, cookie));
        assert!(page.headers.values().all(|it| it != "forged"), "{page:?}");
    }
}

#[tokio::test]
async fn the_auth_server_sees_the_real_request_even_behind_a_trusted_proxy() {
    let running = start_with(vec![guarded().await, auth_server().await], |it| {
        it.trusted = vec!["127.0.0.1/32".parse().unwrap()]
    })
    .await;
    let claims = ["x-forwarded-host", "x-forwarded-uri", "x-forwarded-method", "x-original-url"];
    let request = claims.iter().fold(get("SHOP.test.:80", "/a%20b?c").method("PUT"), |it, name| {
        it.header(*name, "forged")
    });
    let page =
        answer(running.send(request.header("x-forwarded-for", "forged, 192.0.2.7"), full("body")))
            .await;
    for part in [
        "GET /check?a ",
        "host: auth.test",
        "-host: shop.test",
        "-uri: /a%20b?c",
        "-method: PUT",
        "-for: 192.0.2.7",
    ] {
        page.assert(302, part);
    }
    assert!(
        ["forged", "content-length", "test."].iter().all(|it| !page.text.contains(it)),
        "{page:?}"
    );
    running.ask(get("shop.test", "/open/%2e%2e/a")).await.assert(400, "ambiguous");
}

#[tokio::test]
async fn nobody_is_admitted_without_the_auth_server() {
    let ((_silent, address), site) = (listen().await, echo("another site").await);
    let auth = |backends| Route { path: "/check".into(), ..route("auth.test", backends) };
    for other in
        [auth(&[]), auth(&[address]), route("auth.test", &[site]), route("*.test", &[site])]
    {
        let running =
            start_with(vec![guarded().await, other], |it| it.limits.backend_wait = SHORT).await;
        running.assert_unavailable("shop.test", "auth server").await;
    }
}

#[tokio::test]
async fn allow_believes_only_trusted_proxies() {
    let office = Route {
        allow: Some(vec!["192.0.2.0/24".parse().unwrap()]),
        ..route("shop.test", &[echo("shop").await])
    };
    let direct = start(vec![office.clone()]).await;
    let behind =
        start_with(vec![office], |it| it.trusted = vec!["127.0.0.1/32".parse().unwrap()]).await;
    for (chain, status) in [
        ("192.0.2.7", 200),
        ("::ffff:192.0.2.7", 200),
        ("192.0.2.7, 203.0.113.1", 403),
        ("unknown", 403),
    ] {
        let request = || {
            get("shop.test", "/").header("x-forwarded-for", chain).header("x-real-ip", "192.0.2.7")
        };
        assert_eq!(
            (direct.ask(request()).await.status, behind.ask(request()).await.status),
            (403, status),
            "{chain}"
        );
    }
}

#[tokio::test]
async fn headers_are_added_replaced_and_removed() {
    let headers = [("Backend", ""), ("Seen-Host", "a"), ("New", "b\n")]
        .map(|(name, it)| (name.into(), it.into()))
        .into();
    let running = start(vec![Route { headers, ..route("shop.test", &[echo("shop").await]) }]).await;
    let page = running.ask(get("shop.test", "/")).await;
    assert_eq!(["backend", "seen-host", "new"].map(|it| page.header(it)), ["", "a", "b"]);
}

#[tokio::test]
async fn refusals_get_the_headers_of_the_route_but_are_not_cached_like_the_site() {
    let headers = [
        ("Access-Control-Allow-Origin", "*"),
        ("Cache-Control", "max-age=9"),
        ("Content-Type", ""),
    ];
    let headers = headers.map(|(name, it)| (name.into(), it.into())).into();
    let site = Route { headers, ..guarded().await };
    let closed = Route { host: "closed.test".into(), allow: Some(Vec::new()), ..site.clone() };
    let running = start(vec![site, closed, auth_server().await]).await;

    for (host, status, caching) in [("shop.test", 302, ""), ("closed.test", 403, "no-store")] {
        let page = running.ask(get(host, "/")).await;
        let seen = ["access-control-allow-origin", "cache-control"].map(|it| page.header(it));
        assert_eq!((page.status, seen), (status, ["*", caching]));
        assert_eq!(page.header("content-type").is_empty(), status == 302);
    }
}

#[tokio::test]
async fn only_the_auth_server_takes_part_in_proxy_authentication() {
    let (listener, address) = listen().await;
    serve(listener, async |request, _| {
        let status = if request.headers().contains_key("proxy-authorization") { 200 } else { 407 };
        Response::builder()
            .status(status)
            .header("proxy-authenticate", "Basic")
            .body(full(""))
            .unwrap()
    });
    let auth = Route { path: "/check".into(), ..route("auth.test", &[address]) };
    let running = start(vec![guarded().await, auth]).await;

    let denied = running.ask(get("shop.test", "/")).await;
    assert_eq!((denied.status, denied.header("proxy-authenticate")), (407, "Basic"));
    let admitted =
        running.ask(get("shop.test", "/").header("proxy-authorization", "Basic YTpi")).await;
    assert_eq!((admitted.status, admitted.header("seen-proxy-authorization")), (200, ""));
}

/// Answers a request without a cookie with this status and HTML, one with the cookie `json` with JSON, and
/// any other with a page.
async fn html_server(status: u16, body: &'static str) -> Route {
    let (listener, address) = listen().await;
    serve(listener, move |request, _| async move {
        let (status, kind, body) = match request.headers().get("cookie") {
            None => (status, "text/html", body),
            Some(cookie) if cookie == "json" => (200, "application/json", "{}"),
            Some(_) => (200, "text/html", "<html>Welcome</html>"),
        };
        Response::builder().status(status).header("content-type", kind).body(full(body)).unwrap()
    });
    Route { path: "/check".into(), ..route("auth.test", &[address]) }
}

#[tokio::test]
async fn a_login_page_in_place_of_the_check_admits_nobody() {
    let login_page =
        html_server(200, "<!-- licence -->\n<!DOCTYPE html><title>Log in</title>").await;
    let running = start(vec![guarded().await, login_page]).await;

    for cookie in ["json", "a=b"] {
        assert_eq!(running.ask(get("shop.test", "/").header("cookie", cookie)).await.status, 503);
    }
    running.assert_unavailable("shop.test", "not its login page").await;

    let checks = running.proxy.check_routes(None).await;
    assert!(matches!(checks[0].finding, Finding::Refused(_)), "{checks:?}");
}

#[tokio::test]
async fn an_auth_server_may_admit_strangers_without_a_page_and_users_with_one() {
    for (status, body, finding) in
        [(200, "OK", Finding::AdmitsStrangers), (401, "<html>Log in</html>", Finding::Sound)]
    {
        let running = start(vec![guarded().await, html_server(status, body).await]).await;

        assert_eq!(running.ask(get("shop.test", "/").header("cookie", "a=b")).await.status, 200);
        assert_eq!(running.ask(get("shop.test", "/")).await.status, status);
        assert_eq!(running.proxy.check_routes(Some("shop.test")).await[0].finding, finding);
    }
}
