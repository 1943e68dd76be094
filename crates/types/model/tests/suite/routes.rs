//! Redirects and ports of HTTP routes.

use smr_model::{
    is_redirect_loop, route_ports,
    spec::{ContainersSpec, Route},
};

fn route(key: &str, redirect: &str) -> Route {
    let (host, path) = key.split_at(key.find('/').unwrap_or(key.len()));
    Route { host: host.into(), path: path.into(), redirect: redirect.into(), ..Route::default() }
}

#[test]
fn a_redirect_loops_only_if_it_returns_to_its_own_route() {
    let loops = |routes: &[(&str, &str)]| {
        let routes: Vec<Route> = routes.iter().map(|(key, to)| route(key, to)).collect();
        is_redirect_loop(&routes[0], &routes.iter().collect::<Vec<_>>())
    };
    assert!(loops(&[("a.org", "A.org")]));
    assert!(loops(&[("a.org", "https://a.org:443/app")]));
    assert!(loops(&[("a.org", "b.org"), ("b.org", "https://a.org")]));
    assert!(loops(&[("*.a.org", "www.a.org")]));
    assert!(!loops(&[("*.a.org", "www.a.org"), ("www.a.org", "")]));
    assert!(!loops(&[("a.org", "https://a.org/app?x"), ("a.org/app", "")]));
    assert!(!loops(&[("a.org/old", "https://a.org/older")]));
    assert!(!loops(&[("a.org", "https://a.org:8443")]));
    assert!(!loops(&[("a.org", "b.org"), ("b.org", "b.org")]), "that loop is another route's");
}

#[test]
fn only_routes_to_replicas_have_a_port() {
    let api = Route { port: "9000".into(), ..route("a.org/api", "") };
    let routes = vec![route("a.org", ""), api, route("www.a.org", "a.org")];
    let ports = route_ports(&ContainersSpec { routes, ..ContainersSpec::default() });
    assert_eq!(ports, [("a.org".to_owned(), 80), ("a.org/api".to_owned(), 9000)].into());
}

#[test]
fn a_guard_that_cannot_work_is_an_error() {
    for (fields, error) in [
        ("alow: [10.0.0.1]", "did you mean `allow`"),
        ("fowardAuht: {url: 'https://b.test'}", "did you mean `forwardAuth`"),
        ("ipWhiteList: [10.0.0.1]", "unknown field"),
        ("middlewares: [sso]", "unknown field"),
        ("allow: []", "is empty"),
        ("auth: ~", "is empty"),
        ("allow: ''", "allow"),
        ("allow: [~]", "allow"),
        ("forwardAuth: ~", "is empty"),
        ("forwardAuth: {}", "is missing"),
        ("forwardAuth: {url: 'http://auth:9091'}", "not the URL of a route"),
        ("forwardAuth: {url: 'https://b.test', copy: [X-User]}", "unknown field"),
        ("forwardAuth: {url: 'https://b.test'}, auth: {group: a, name: b}", "cannot be combined"),
        ("headers: {Content-Length: 1}", "managed by the proxy"),
        ("headers: {A: \"b\\r\\nC: d\"}", "line break"),
    ] {
        let message =
            smr_model::routes_in_label(&format!("{{host: a.test, {fields}}}")).expect_err(fields);
        assert!(message.contains(error), "{fields}: {message}");
    }
}

#[test]
fn a_new_https_target_is_verified_and_a_stored_one_says_that_it_is_not() {
    let written = serde_json::json!({
        "kind": "containers", "meta": {"group": "a", "name": "b"},
        "spec": {"image": "i", "routes": [{"host": "a.test", "target": "nas:443", "protocol": "https"}]},
    });
    let route = |definition: &smr_model::Definition| match &definition.spec {
        smr_model::Spec::Containers(spec, _) => spec.routes[0].clone(),
        _ => unreachable!(),
    };
    let parse = |value| smr_model::parse_value(value, &"a".into()).documents.remove(0).definition;

    let new = parse(&written);
    assert!(route(&new).verifies_target());
    assert_eq!(new.fields_requiring(smr_model::Feature::SafeDefaults), ["spec.routes[0].verify"]);

    // A scale parses the stored definition again.
    let stored: smr_model::Definition = serde_json::from_value(written.clone()).unwrap();
    let encoded = serde_json::to_value(&stored).unwrap();
    assert_eq!(route(&parse(&encoded)).verify, Some(false));
}
