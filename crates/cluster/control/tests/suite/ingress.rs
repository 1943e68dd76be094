//! Admission of routes and ingress ports.

use rcgen::{CertificateParams, KeyPair};
use smr_mesh::{Lease, NetworkConfig, PublicKey};
use smr_model::{Kind, ObjectKey};

use crate::support::{Fixture, cluster::founded, control, kim, node_status};

fn object(name: &str, spec: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: g, name: {name}}}\nspec: {{image: web, {spec}}}\n---\n"
    )
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Containers, "g", name)
}

/// Applies the text and returns the warnings.
async fn apply(it: &Fixture, text: &str) -> Vec<String> {
    let applied = it.objects().apply(text, "1.yaml", false, &kim()).await.unwrap();
    applied.warnings.into_iter().map(|it| it.message).collect()
}

async fn check_refused(it: &Fixture, text: &str, why: &str) {
    let revision = it.revision();
    for dry_run in [true, false] {
        let error =
            it.objects().apply(text, "1.yaml", dry_run, &kim()).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(it.revision(), revision);
}

#[tokio::test]
async fn a_route_has_one_owner_until_it_is_released() {
    let it = control().await;
    let (shop, none) = ("routes: [shop.test]", "replicas: 1");
    apply(&it, &object("a", shop)).await;
    let taken = "route `shop.test` belongs to `containers/g/a`";
    check_refused(&it, &object("b", "routes: [SHOP.test/]"), taken).await;
    let both = object("b", "routes: [x.test]") + &object("c", "routes: [x.test]");
    check_refused(&it, &both, "route `x.test` belongs to").await;
    apply(&it, &object("api", "routes: [shop.test/api]")).await;

    apply(&it, &(object("b", shop) + &object("a", none))).await;
    let undo =
        it.releases().change_rollout("g", "a", smr_wire::RolloutAction::Undo, None, &kim()).await;
    let error = undo.unwrap_err().to_string();
    assert!(error.contains("belongs to `containers/g/b`"), "{error}");
    it.objects().delete(&key("b"), None, &kim()).await.unwrap();
    apply(&it, &object("c", shop)).await;
}

#[tokio::test]
async fn one_of_several_concurrent_claims_wins() {
    let it = control().await;
    let texts: Vec<String> = (0..8).map(|n| object(&format!("o{n}"), "routes: [a.test]")).collect();
    let actor = kim();
    let applies = texts.iter().map(|text| it.objects().apply(text, "1.yaml", false, &actor));
    let results = futures_util::future::join_all(applies).await;
    assert_eq!(results.iter().filter(|it| it.is_ok()).count(), 1);
}

#[tokio::test]
async fn a_request_with_more_routes_than_fit_a_transaction_is_applied() {
    let it = control().await;
    let many = (0..700).map(|n| object(&format!("o{n}"), &format!("routes: [h{n}.test]")));
    apply(&it, &many.collect::<String>()).await;
    assert_eq!(it.objects().snapshot().await.unwrap().objects.len(), 700);
}

#[tokio::test]
async fn the_routes_of_different_objects_must_agree() {
    let it = control().await;
    apply(&it, &object("a", "routes: [a.test, {host: old.test, redirect: new.test}]")).await;
    let plain = object("b", "routes: [{host: a.test, path: /b, tls: off}]");
    check_refused(&it, &plain, "`containers/g/a` has another certificate for `a.test`").await;
    let back = object("c", "routes: [{host: new.test, redirect: old.test}]");
    check_refused(&it, &back, "leads back to `new.test`").await;
    apply(&it, &(plain + &object("a", "routes: [{host: a.test, tls: off}]"))).await;
}

#[tokio::test]
async fn ports_80_and_443_belong_to_either_routes_or_containers() {
    let it = control().await;
    let site = object("site", "routes: [a.test]");
    let proxies = [
        "ports: ['80:80']",
        "ports: [{container: 8443, host: 443, mode: ingress}]",
        "network_mode: host, ports: [{container: 80}]",
    ];
    for proxy in proxies {
        apply(&it, &object("proxy", proxy)).await;
        check_refused(&it, &site, "but `containers/g/proxy` publishes it").await;
    }
    apply(&it, &(site + &object("proxy", "ports: ['8080:80', '443:443/udp']"))).await;
    for proxy in proxies {
        check_refused(&it, &object("proxy", proxy), "such as `a.test` of `containers/g/site`")
            .await;
    }
    apply(&it, &(object("proxy", proxies[0]) + &object("site", "replicas: 1"))).await;
}

#[tokio::test]
async fn apply_says_who_answers_on_a_shared_port() {
    let it = control().await;
    let ingress = "ports: [{container: 80-81, host: 8080-8081, mode: ingress}]";
    assert!(apply(&it, &object("host", "ports: ['8080:80']")).await.is_empty());
    assert!(apply(&it, &object("other", "ports: ['8080:80']")).await.is_empty());
    it.objects().delete(&key("other"), None, &kim()).await.unwrap();
    for (name, count) in [("z", 1), ("a", 2)] {
        let warnings = apply(&it, &object(name, ingress)).await;
        assert_eq!(warnings.len(), count, "{warnings:?}");
        assert!(warnings[0].starts_with("port `8080/tcp` is published by"), "{warnings:?}");
        assert!(warnings[0].ends_with("other nodes lead to `containers/g/z`"), "{warnings:?}");
    }
    assert!(apply(&it, &object("a", &format!("tag: '2', {ingress}"))).await.is_empty());
    let preview =
        it.objects().apply(&object("b", "ports: ['8081:80']"), "1.yaml", true, &kim()).await;
    assert_eq!(preview.unwrap().displaced, [key("z")]);
}

/// Returns a `certkey` object with a certificate for `name` that expires in `year`.
fn certkey(name: &str, year: i32, has_own_key: bool) -> String {
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
    let signer = KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&signer).unwrap().pem();
    let key = if has_own_key { signer } else { KeyPair::generate().unwrap() };
    let spec = serde_json::json!({"certificate": certificate, "privateKey": key.serialize_pem()});
    format!("kind: certkey\nmeta: {{group: g, name: own}}\nspec: {spec}\n---\n")
}

#[tokio::test]
async fn an_own_certificate_must_fit_its_route_and_stays_while_it_is_used() {
    let it = control().await;
    let site = |host: &str| {
        object("a", &format!("routes: [{{host: {host}, certificate: {{group: g, name: own}}}}]"))
    };
    let warnings = apply(&it, &site("www.a.org")).await;
    assert!(warnings[0].ends_with("needs `certkey/g/own`, which does not exist"), "{warnings:?}");
    check_refused(&it, &certkey("a.org", 3000, true), "is only for `a.org`").await;
    check_refused(&it, &certkey("*.a.org", 2001, true), "expired at 2001-01-01").await;
    check_refused(&it, &certkey("*.a.org", 3000, false), "`privateKey`").await;
    apply(&it, &certkey("*.a.org", 3000, true)).await;
    check_refused(&it, &site("x.y.a.org"), "`certkey/g/own` cannot serve `x.y.a.org`").await;
    apply(&it, &(site("b.org") + &certkey("b.org", 3000, true))).await;

    let own = ObjectKey::new(Kind::Certkey, "g", "own");
    let error = it.objects().delete(&own, None, &kim()).await.unwrap_err();
    assert_eq!(error.to_string(), "`certkey/g/own` is used by `containers/g/a`");
    apply(&it, &object("a", "routes: [b.org]")).await;
    it.objects().delete(&own, None, &kim()).await.unwrap();
}

/// Returns a cluster whose only node can forward ports.
async fn forwarding_node() -> Fixture {
    let it = founded().await;
    let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
    it.network().init_network(&config).await.unwrap();
    let lease = Lease::wireguard(1, [10, 77, 0, 1].into(), 51820, PublicKey([1; 32]));
    it.network().lease_subnet(&config, None, &lease).await.unwrap();
    it
}

/// Applies an object with ports written as `HOST>CONTAINER[>MODE]`, and returns their stored modes.
async fn modes(it: &Fixture, name: &str, ports: &str, more: &str) -> String {
    let port = |text: &str| {
        let parts: Vec<&str> = text.split('>').chain(["auto"]).collect();
        format!("{{host: '{}', container: '{}', mode: {}}}", parts[0], parts[1], parts[2])
    };
    let ports: Vec<String> = ports.split(' ').map(port).collect();
    let text = object(name, &format!("ports: [{}], {more}", ports.join(", ")));
    apply(it, &text).await;
    let again = it.objects().apply(&text, "1.yaml", true, &kim()).await.unwrap();
    assert_eq!(again.results[0].action, smr_wire::ApplyAction::Unchanged);
    let stored = it.objects().get(&key(name), false).await.unwrap().definition;
    let stored = stored["spec"]["ports"].as_array().unwrap().iter();
    stored.map(|port| port["mode"].as_str().unwrap_or("-")).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_new_object_gets_ingress_ports_where_they_are_possible_and_useful() {
    let it = forwarding_node().await;
    let data = "replicas: 2, volumes: [{type: volume, name: d, mountPoint: /d}]";
    let cases = [
        ("81>80 53>53/udp 90-99>90-99", "", "ingress ingress ingress"),
        ("127.0.0.1:81>80 0>80 82>80/sctp 83>80", "", "- - - ingress"),
        ("80>80 443>443/udp 51820>51820/udp", "", "- - -"),
        ("5060>5060 10000-10255>10000-10255/udp", "", "- -"),
        ("81>81", "network_mode: host", "-"),
        ("81>80", "placement: {strategy: global}", "-"),
        ("81>80", data, "-"),
    ];
    for (index, (ports, more, expected)) in cases.into_iter().enumerate() {
        assert_eq!(modes(&it, &format!("o{index}"), ports, more).await, expected, "{ports} {more}");
    }
    it.nodes()
        .put_node(&smr_model::NodeStatus { engine_ready: true, ..node_status(1) })
        .await
        .unwrap();
    let text = object("several", "replicas: 2, ports: [{container: 80, host: 8000, mode: auto}]");
    let plan = it.replicas().plan(&text, "1.yaml", &kim()).await.unwrap();
    let nodes: Vec<_> = plan.replicas.iter().map(|it| it.node_id).collect();
    assert_eq!((nodes, plan.warnings.len()), (vec![Some(1); 2], 0), "{plan:?}");

    assert_eq!(modes(&founded().await, "no-overlay", "81>80", "").await, "-");
}

#[tokio::test]
async fn a_port_that_an_external_network_would_keep_private_needs_an_address() {
    let it = forwarding_node().await;
    let host_bindings = [("private".to_owned(), [127, 0, 0, 1].into())].into();
    it.nodes().put_node(&smr_model::NodeStatus { host_bindings, ..node_status(1) }).await.unwrap();
    let plan = async |host: &str| {
        let port = format!("{{host: '{host}', container: 80, mode: auto}}");
        let text = object("web", &format!("ports: [{port}], networks: [{{name: private}}]"));
        it.replicas()
            .plan(&text, "1.yaml", &kim())
            .await
            .map(drop)
            .map_err(smr_wire::ApiError::from)
    };

    let refusal = format!("{:?}", plan("8080").await.unwrap_err());
    assert!(refusal.contains("put `127.0.0.1:` before the port"), "{refusal}");
    plan("127.0.0.1:8080").await.unwrap();
}

#[tokio::test]
async fn another_project_takes_a_served_port_only_if_its_file_says_so() {
    let it = forwarding_node().await;
    assert_eq!(modes(&it, "shop", "8080>80", "").await, "ingress");
    let blog = |host: &str, mode: &str, more: &str| {
        let spec = format!("ports: [{{host: '{host}', container: 80, mode: {mode}}}], {more}");
        object("web", &spec).replace("group: g", "group: blog")
    };
    for host in ["8080", "0.0.0.0:8080"] {
        check_refused(&it, &blog(host, "auto", ""), "on every node by `containers/g/shop`").await;
    }
    let named = |name| object(name, "ports: [{host: 8080, container: 80, mode: auto}]");
    check_refused(&it, &(named("shop") + &named("second")), "by `containers/g/shop`").await;
    for text in [
        blog("8080", "host", ""),
        named("renamed"),
        blog("8080", "auto", "placement: {constraints: [node.id==2]}"),
        blog("127.0.0.1:8080", "auto", ""),
        blog("8080", "auto", "").replace("80,", "80/udp,"),
        blog("8080", "auto", "") + &object("shop", "replicas: 1"),
    ] {
        it.objects().apply(&text, "1.yaml", true, &kim()).await.expect(&text);
    }
    it.replicas().set_stopped("g", "shop", true, &kim()).await.unwrap();
    apply(&it, &blog("8080", "auto", "")).await;
    // Projects that share the port already can still change.
    it.replicas().set_stopped("g", "shop", false, &kim()).await.unwrap();
    apply(&it, &blog("8080", "auto", "").replace("80,", "81,")).await;
}

#[tokio::test]
async fn a_stored_object_keeps_its_port_mode_until_it_names_another() {
    let it = forwarding_node().await;
    apply(&it, &object("old", "ports: ['81:80']")).await;
    assert_eq!(modes(&it, "old", "81>80", "").await, "-");
    assert_eq!(it.objects().get(&key("old"), false).await.unwrap().generation, 1);
    assert_eq!(modes(&it, "old", "82>80 83>90", "tag: '2'").await, "- -");
    assert_eq!(modes(&it, "old", "82>80>ingress 83>90", "").await, "ingress -");
    assert_eq!(modes(&it, "old", "82>80 83>90 84>91", "").await, "ingress - ingress");
    assert_eq!(modes(&it, "old", "127.0.0.1:82>80 85>91", "").await, "- ingress");
    assert_eq!(modes(&it, "old", "85>91>host", "").await, "host");
    assert_eq!(modes(&it, "old", "85>91", "").await, "host");
}

#[tokio::test]
async fn only_the_first_public_route_names_the_terms_of_the_ca() {
    let it = founded().await;
    let route = |name: &str, route: &str| object(name, &format!("routes: [{route}]"));
    assert!(apply(&it, &route("a", "a.test, {host: a.org, tls: 'off'}")).await.is_empty());
    let warnings = apply(&it, &route("b", "b.org")).await;
    assert!(warnings[0].contains("`b.org` accepts the terms of service of Let's Encrypt"));
    assert!(apply(&it, &route("c", "c.org")).await.is_empty());
}

#[tokio::test]
async fn a_rollback_keeps_every_kind_of_guard() {
    let login = "kind: httpauth\nmeta: {group: g, name: staff}\nspec: {username: u, password: p}\n";
    for (guard, value) in [
        ("allow", "[10.0.0.1]"),
        ("auth", "{group: g, name: staff}"),
        ("forwardAuth", "{url: 'https://auth.test/'}"),
    ] {
        let it = control().await;
        apply(&it, login).await;
        apply(&it, &object("a", "tag: '1', routes: [a.test]")).await;
        let guarded = format!("tag: '2', routes: [{{host: a.test, {guard}: {value}}}]");
        apply(&it, &object("a", &guarded)).await;

        it.releases()
            .change_rollout("g", "a", smr_wire::RolloutAction::Undo, None, &kim())
            .await
            .unwrap();

        let spec = it.objects().get(&key("a"), false).await.unwrap().definition["spec"].take();
        assert_eq!(spec["tag"], "1");
        assert!(spec["routes"][0].get(guard).is_some(), "`{guard}` is gone: {spec}");
    }
}

#[tokio::test]
async fn a_rollback_keeps_the_guard_of_a_path_that_had_no_route() {
    let it = control().await;
    apply(&it, &object("a", "routes: [a.test]")).await;
    apply(
        &it,
        &object("a", "tag: '2', routes: [a.test, {host: a.test, path: /admin, allow: [10.0.0.1]}]"),
    )
    .await;
    let routes = async || {
        it.objects().get(&key("a"), false).await.unwrap().definition["spec"]["routes"].take()
    };
    let guarded = routes().await;
    assert!(guarded[1].get("auth").is_none());
    let undo = it
        .releases()
        .change_rollout("g", "a", smr_wire::RolloutAction::Undo, None, &kim())
        .await
        .unwrap();
    assert!(undo.warnings.iter().any(|it| it.message.contains("`a.test/admin` keeps its guard")));
    assert_eq!(routes().await, guarded);
}

#[tokio::test]
async fn no_site_can_take_the_place_of_an_auth_server() {
    let it = control().await;
    let admin = |host| {
        object(
            "a",
            &format!(
                "routes: [a.test, {{host: a.test, path: /admin, forwardAuth: {{url: 'https://{host}/sso/check'}}}}]"
            ),
        )
    };
    assert!(apply(&it, &admin("a.test")).await[0].contains("needs a route of its own"));
    assert!(
        apply(&it, &(object("sso", "routes: [a.test/sso, b.test/sso]") + &admin("b.test")))
            .await
            .is_empty()
    );
    check_refused(&it, &object("b", "routes: [b.test]"), "would answer the `forwardAuth`").await;
}

#[tokio::test]
async fn a_rollback_keeps_the_guard_of_a_renamed_host() {
    let it = control().await;
    apply(&it, &object("a", "routes: [a.test]")).await;
    apply(&it, &object("a", "tag: '2', routes: [{host: b.test, allow: [10.0.0.1]}]")).await;
    let undo = it
        .releases()
        .change_rollout("g", "a", smr_wire::RolloutAction::Undo, None, &kim())
        .await
        .unwrap();
    assert!(undo.warnings.iter().any(|it| it.message.contains("`a.test` keeps its guard")));
}
