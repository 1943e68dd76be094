//! Conversion of port modes, routes and the settings of other proxies.

use serde_json::{Value, json};
use smr_compose::{ConvertOptions, MemoryFiles, Options, convert, load};
use smr_model::{SourceName, parse};

/// Converts the first service. Returns its valid `spec`, and all warnings and notes.
fn converted(files: &[&str], is_standalone: bool) -> (Value, String) {
    try_convert(files, is_standalone).unwrap_or_else(|errors| panic!("{errors}"))
}

fn try_convert(files: &[&str], is_standalone: bool) -> Result<(Value, String), String> {
    let paths: Vec<std::path::PathBuf> =
        (0..files.len()).map(|n| format!("{n}.yaml").into()).collect();
    let texts = files.iter().map(|text| text.as_bytes().to_vec());
    let files = MemoryFiles(paths.iter().cloned().zip(texts).collect());
    let options = Options { directory_name: "shop".to_owned(), ..Options::default() };
    let (project, mut report) = load(&paths, &options, &files);
    let options = ConvertOptions { is_standalone, ..ConvertOptions::default() };
    let definitions = convert(&project, options, &files, &mut report);
    if report.has_errors() {
        return Err(report.issues.iter().map(ToString::to_string).collect());
    }
    let first = definitions.iter().find(|it| it.kind == "containers").expect("a service");
    let lines: Vec<&str> = first.lines.iter().map(|it| it.text.as_str()).collect();
    let parsed = parse(&lines.join("\n"), &SourceName::new("converted"));
    assert!(!parsed.has_errors(), "{:?}", parsed.issues);
    let messages = report.issues.iter().chain(&report.notes).map(|it| format!("{it}\n"));
    Ok((json!(parsed.documents[0].definition)["spec"].take(), messages.collect()))
}

fn service(fields: &str) -> String {
    format!("services:\n  web:\n    image: web\n    {}\n", fields.replace('\n', "\n    "))
}

fn applied(fields: &str) -> (Value, String) {
    converted(&[&service(fields)], false)
}

#[test]
fn a_written_mode_is_kept_where_it_is_possible() {
    let mode = |port: &str| {
        let (spec, messages) = applied(&format!("ports: [{{target: 80, {port}}}]"));
        (spec["ports"][0]["mode"].as_str().unwrap_or("-").to_owned(), messages)
    };
    for (port, expected, message) in [
        ("published: 81", "auto", ""),
        ("published: 81, host_ip: 127.0.0.1", "-", ""),
        ("published: 81, mode: host", "host", ""),
        ("published: 81, mode: ingress", "ingress", ""),
        ("published: 81, mode: ingress, host_ip: 127.0.0.1", "host", "has a host address"),
        ("published: 81, mode: ingress, protocol: sctp", "host", "only tcp and udp"),
        ("mode: ingress", "-", "is not published"),
        ("published: 81, mode: mesh", "-", "mode `mesh` is unknown"),
    ] {
        let (mode, messages) = mode(port);
        assert_eq!(mode, expected, "{port}");
        assert!(
            messages.contains(message) && messages.is_empty() == message.is_empty(),
            "{messages}"
        );
    }
}

#[test]
fn routes_are_interpolated_and_merged_by_host_and_path() {
    let base = service("x-routes: [\"${HOST:-a.test}\", b.test/api]");
    let overlay =
        service("x-routes:\n  - {host: b.test, path: /api, port: 81, auth: {group: g, name: n}}");
    let (spec, messages) = converted(&[&base, &overlay], false);
    let api = json!({"host": "b.test", "path": "/api", "port": "81", "auth": {"group": "g", "name": "n"}});
    assert_eq!(spec["routes"], json!([{"host": "a.test"}, api]));
    assert_eq!((spec.get("completeOnSuccess"), messages.as_str()), (None, ""));
}

#[test]
fn the_ports_of_uncloud_become_routes_and_ports() {
    let (spec, messages) = applied(
        "x-ports: [a.test:81/http, a.test:81/https, b.test:82, c.test:83/http, '127.0.0.1:53:53/udp@host', \
         54:55/tcp, 8000/https, {a: b}]",
    );
    let routes = json!([
        {"host": "a.test", "port": "81"},
        {"host": "b.test", "port": "82"},
        {"host": "c.test", "port": "83", "tls": "off"},
    ]);
    let ports = json!([
        {"container": "53/udp", "host": "127.0.0.1:53", "mode": "host"},
        {"container": "55", "host": "54", "mode": "ingress"},
    ]);
    assert_eq!((&spec["routes"], &spec["ports"]), (&routes, &ports));
    assert!(messages.contains("`8000/https` is ignored: it has no host name"), "{messages}");
    assert_eq!(messages.lines().count(), 2, "{messages}");
}

const TRAEFIK: &str = "labels:
  traefik.http.routers.plain.rule: Host(`a.test`)
  traefik.http.routers.plain.middlewares: secure@docker
  traefik.http.middlewares.secure.redirectScheme.scheme: https
  traefik.http.routers.web.rule: Host(`a.test`)
  traefik.http.routers.api.rule: Host(`a.test`) && PathPrefix(`/api/`)
  traefik.http.routers.api.middlewares: strip
  traefik.http.middlewares.strip.stripprefix.prefixes: /api
  traefik.http.services.web.loadbalancer.server.port: 81";

#[test]
fn apply_suggests_the_routes_that_convert_writes() {
    for (fields, line) in [
        (
            TRAEFIK,
            "[{host: a.test, path: /api, port: 81, stripPath: true}, {host: a.test, port: 81}]",
        ),
        (
            "expose: [90, 85]\ndeploy: {labels: ['traefik.http.routers.a.rule=Host(`a.test`)']}",
            "[{host: a.test, port: 85}]",
        ),
        (
            "labels: {caddy: 'a.test, http://b.test', caddy.reverse_proxy: '{{upstreams 80}}'}",
            "[a.test, {host: b.test, tls: off}]",
        ),
        (
            "labels:\n  traefik.http.routers.a.rule: Host(`a.test`)\n  \
             traefik.http.services.a.loadbalancer.server.scheme: https",
            "[{host: a.test, protocol: https}]",
        ),
        (
            "labels: {caddy: a.test, caddy.reverse_proxy: '{{upstreams https 8443}}'}",
            "[{host: a.test, port: 8443, protocol: https}]",
        ),
        (
            "environment: {VIRTUAL_HOST: a.test, VIRTUAL_PROTO: https}",
            "[{host: a.test, protocol: https}]",
        ),
        (
            "environment: {VIRTUAL_HOST: 'a.test,*.b.test', VIRTUAL_PATH: /x/}",
            "[a.test/x, \"*.b.test/x\"]",
        ),
    ] {
        let (spec, messages) = applied(fields);
        assert_eq!(spec.get("routes"), None);
        assert!(
            messages.contains(&format!("`x-routes: {line}` serves the site; `a.test")),
            "{messages}"
        );
        let (followed, messages) = applied(&format!("{fields}\nx-routes: {line}"));
        assert_eq!(messages, "");
        let (written, messages) = converted(&[&service(fields)], true);
        assert!(messages.contains("were converted to `routes`"), "{messages}");
        assert_eq!(written["routes"], followed["routes"]);
        assert_eq!(written.get("labels"), spec.get("labels"));
    }
}

#[test]
fn convert_writes_no_route_that_is_incomplete_or_could_not_be_applied() {
    let with_proxy = service(TRAEFIK) + "  proxy: {image: traefik, ports: ['443:443']}\n";
    let protected =
        service(&format!("{TRAEFIK}\n  traefik.http.routers.web.middlewares: sso@file"));
    for (text, message) in [
        (with_proxy, "once `proxy` no longer publishes"),
        (protected, "does not replace `sso@file`"),
        (
            service(
                "labels: {caddy: a.test, caddy.reverse_proxy: '{{upstreams}}', caddy.basicauth: x}",
            ),
            "`caddy.basicauth`",
        ),
        (service("labels: ['traefik.tcp.routers.a.rule=HostSNI(`*`)']"), "no equivalent route"),
        (service("environment: [VIRTUAL_HOST=~^a.*]"), "no equivalent route"),
        (service(&format!("{TRAEFIK}\n  traefik.enable: false")), ""),
    ] {
        let (spec, messages) = converted(&[&text], true);
        assert_eq!(spec.get("routes"), None, "{text}");
        assert!(
            messages.contains(message) && messages.is_empty() == message.is_empty(),
            "{messages}"
        );
    }
}

#[test]
fn apply_follows_traefiks_labels_on_request_unless_a_setting_would_be_lost() {
    let request = "x-smr: {labels: traefik}\n";
    let (spec, messages) = applied(&format!("{request}{TRAEFIK}"));
    assert_eq!(spec["routes"].as_array().map(Vec::len), Some(2));
    assert!(
        messages.contains("`a.test` are public, and the proxy's own configuration"),
        "{messages}"
    );
    assert_eq!(spec["routes"], converted(&[&service(TRAEFIK)], true).0["routes"]);
    assert_eq!(
        applied(&format!("{request}environment: [VIRTUAL_HOST=a.test]")).0.get("routes"),
        None
    );
    for (fields, message) in [
        (
            format!("{request}{TRAEFIK}\n  traefik.http.routers.web.middlewares: sso@file"),
            "`sso@file`",
        ),
        ("x-smr: {labels: haproxy}".to_owned(), "unknown setting"),
    ] {
        let errors = try_convert(&[&service(&fields)], false).unwrap_err();
        assert!(errors.contains(message), "{errors}");
    }
}

#[test]
fn the_label_has_the_syntax_of_x_routes_and_yields_to_it() {
    let label = |value: &str| format!("labels: {{io.smr.routes: '{value}'}}");
    let list = "A.test/api/, {host: b.test, port: 81, auth: {group: g, name: n}}";
    let written = applied(&format!("x-routes: [{list}, '*.c.test']")).0["routes"].take();
    for fields in [
        label(&format!("{list}, *.c.test")),
        label(&format!("[{list}, \"*.c.test\"]")),
        format!("deploy: {{{}}}\n{}", label(&format!("{list},*.c.test,")), label("other.test")),
    ] {
        assert_eq!(applied(&fields).0["routes"], written, "{fields}");
    }
    let both = applied(&format!("x-routes: [{{host: a.test, sticky: true}}]\n{}", label("a.test")));
    assert_eq!(both.0["routes"], json!([{"host": "a.test", "sticky": true}]));
    assert!(applied(&label("")).0["routes"].is_null());
    assert!(applied(&label("{host: a.test, colour: red}")).1.contains("colour: unknown field"));
    for wrong in ["https://a.test", "a.test:80", "{host: a.test", "{port: 80}", &"a,".repeat(9000)]
    {
        let message = try_convert(&[&service(&label(wrong))], false).unwrap_err();
        assert!(message.contains("the label `io.smr.routes`"), "{message}");
    }
}

/// Returns the routes of a service with these labels of Traefik, one on each line, or the errors.
fn translated(labels: &str, more: &str) -> Result<(Value, String), String> {
    let line = |label: &str| format!("\n  - {}", json!(format!("traefik.http.{}", label.trim())));
    let labels: String = labels.lines().map(line).collect();
    let text = service(&format!("x-smr: {{labels: traefik}}\nlabels:{labels}")) + more;
    try_convert(&[&text], false).map(|(mut spec, messages)| (spec["routes"].take(), messages))
}

const SITE: &str = "routers.site.rule=Host(`a.test`)";
const OFFICE: &str = "middlewares.office.ipAllowList.sourceRange=192.0.2.0/24";

#[test]
fn middlewares_of_the_project_become_fields() {
    let login = "  login:\n    image: login\n    labels:
      traefik.http.routers.login.rule: Host(`login.test`)
      traefik.http.middlewares.sso.forwardauth.address: http://login:9091/check
      traefik.http.middlewares.sso.forwardauth.authResponseHeaders: Remote-User, Remote-Groups\n";
    let labels = format!(
        "{SITE}\n{OFFICE}
        routers.site.middlewares=all,sso@docker
        routers.site.observability.tracing=false
        middlewares.all.chain.middlewares=office,safe,small,limit
        middlewares.safe.headers.stsSeconds=600
        middlewares.safe.headers.stsPreload=true
        middlewares.safe.headers.frameDeny=true
        middlewares.safe.headers.customResponseHeaders.Server=
        middlewares.small.compress=true
        middlewares.limit.buffering.maxRequestBodyBytes=1024
        services.site.loadbalancer.sticky.cookie.name=s"
    );
    let (mut routes, messages) = translated(&labels, login).unwrap();

    assert!(routes[0].as_object_mut().unwrap().remove("maxBody").is_some());
    let expected = json!([{
        "host": "a.test",
        "sticky": true,
        "forwardAuth": {"url": "https://login.test/check", "headers": ["Remote-User", "Remote-Groups"]},
        "allow": ["192.0.2.0/24"],
        "headers": {"Server": "", "Strict-Transport-Security": "max-age=600; preload", "X-Frame-Options": "DENY"},
        "compress": true,
    }]);
    assert_eq!(routes, expected);
    assert!(
        messages.contains("no equivalent of `traefik.http.routers.site.observability.tracing`"),
        "{messages}"
    );
}

#[test]
fn what_may_restrict_access_is_refused_until_it_is_ignored() {
    for (labels, named) in [
        ("routers.site.entrypoints=tailnet", "the entry point `tailnet` may be private"),
        ("routers.site.tls.options=mtls@file", "client certificate"),
        ("routers.site.service=nas@file", "another container"),
        ("routers.site.somethingnew=1", "`traefik.http.routers.site.somethingnew`"),
        ("routers.site.middlewares=a\nmiddlewares.a.plugin.geoblock.countries=CH", "geoblock"),
        ("routers.site.middlewares=a\nmiddlewares.a.chain.middlewares=a,a", "at most 100"),
        (
            "routers.site.middlewares=a\nmiddlewares.a.forwardauth.address=http://sso:4181",
            "needs a route",
        ),
        (
            "routers.site.middlewares=office\nmiddlewares.office.ipAllowList.ipStrategy.depth=1",
            "ipStrategy",
        ),
        ("routers.site.middlewares=office\nrouters.SITE.middlewares=", "set twice"),
        (
            "routers.admin.rule=Host(`a.test`) && PathPrefix(`/admin`)\nrouters.admin.middlewares=office",
            "it guards `a.test/adminx`",
        ),
    ] {
        let errors = translated(&format!("{SITE}\n{OFFICE}\n{labels}"), "").unwrap_err();
        assert!(errors.contains(named), "{errors}");
    }

    let private = "labels: ['traefik.http.routers.a.rule=Host(`a.test`)', traefik.http.routers.a.entryPoints=vpn]";
    let errors = try_convert(&[&service(&format!("x-smr: {{labels: traefik}}\n{private}"))], false)
        .unwrap_err();
    let advice = errors.split('`').rfind(|part| part.starts_with("x-smr: ")).unwrap();
    assert_eq!(applied(&format!("{advice}\n{private}")).0["routes"], json!([{"host": "a.test"}]));
}

#[test]
fn a_router_with_a_higher_priority_keeps_its_guard_on_longer_paths() {
    let labels = format!(
        "{SITE}\n{OFFICE}\nrouters.site.middlewares=office\nrouters.hook.rule=Host(`a.test`) && PathPrefix(`/hook`)"
    );
    let guarded = json!({"host": "a.test", "allow": ["192.0.2.0/24"]});
    assert_eq!(
        translated(&labels, "").unwrap().0,
        json!([{"host": "a.test", "path": "/hook"}, guarded])
    );
    assert_eq!(
        translated(&format!("{labels}\nrouters.site.priority=999"), "").unwrap().0,
        json!([guarded])
    );
}

#[test]
fn caddy_and_nginx_proxy_are_translated_on_request() {
    let hash = format!("$$2a$$05$${}", "a".repeat(53));
    let caddy = format!(
        "x-smr: {{labels: caddy}}\nlabels: {{caddy: a.test, caddy.reverse_proxy: '{{{{upstreams}}}}', \
         caddy.encode: gzip, caddy.header.X-Robots-Tag: none, caddy.basic_auth.Ann: {hash}"
    );
    let auth = json!({"group": "shop", "name": "web-caddy"});
    assert_eq!(
        applied(&format!("{caddy}}}")).0["routes"],
        json!([{"host": "a.test", "auth": auth, "headers": {"X-Robots-Tag": "none"}, "compress": true}])
    );

    let nginx =
        "x-smr: {labels: nginx-proxy}\nenvironment: {VIRTUAL_HOST: a.test, HTTPS_METHOD: nohttps";
    assert_eq!(
        applied(&format!("{nginx}}}")).0["routes"],
        json!([{"host": "a.test", "tls": "off"}])
    );

    for (fields, named) in [
        (format!("{caddy}, caddy.basic_auth: /admin/*}}"), "`caddy.basic_auth`"),
        (format!("{caddy}, caddy.import: private}}"), "`caddy.import`"),
        (format!("{nginx}, NETWORK_ACCESS: internal}}"), "`NETWORK_ACCESS`"),
        (
            format!("{nginx}}}\nlabels: [com.github.nginx-proxy.nginx-proxy.ssl_verify_client=on]"),
            "ssl_verify_client",
        ),
    ] {
        let errors = try_convert(&[&service(&fields)], false).unwrap_err();
        assert!(errors.contains(named), "{errors}");
    }
}

#[test]
fn a_redirect_to_the_final_slash_joins_the_route_of_that_path() {
    let routes = "x-routes: [{host: a.test, path: /app/, stripPath: true}, {host: a.test, path: /app, redirect: 'https://a.test/app/'}]";
    let expected = json!([{"host": "a.test", "path": "/app", "stripPath": true, "addSlash": true}]);
    assert_eq!(applied(routes).0["routes"], expected);
}

#[test]
fn a_guard_that_keeps_nobody_out_is_refused() {
    let warnings = |ports: &str, allow: &str| {
        let spec = format!(
            "{{image: web, ports: [{ports}], routes: [{{host: a.test, allow: [{allow}]}}]}}"
        );
        let text = format!("kind: containers\nmeta: {{group: g, name: n}}\nspec: {spec}");
        parse(&text, &SourceName::new(""))
            .issues
            .iter()
            .map(ToString::to_string)
            .collect::<String>()
    };
    assert!(warnings("'8080:80'", "10.0.0.1").contains("`8080` bypasses the guard of `a.test`"));
    assert!(warnings("", "0.0.0.0/0").contains("admits everybody"));

    let limited = "{container: '80', host: '81', mode: ingress, allow: [10.0.0.1]}";
    for ports in ["'127.0.0.1:8080:80'", "{container: '80'}", limited] {
        assert_eq!(warnings(ports, "10.0.0.1"), "", "{ports}");
    }
}

#[test]
fn a_router_of_another_service_that_leads_to_this_one_is_refused() {
    let labels =
        format!("{SITE}\nrouters.site.service=site\nservices.site.loadbalancer.server.port=80");
    assert!(translated(&labels, "").is_ok());

    let proxy = "  proxy:\n    image: traefik\n    labels:
      traefik.http.routers.admin.rule: Host(`a.test`) && PathPrefix(`/admin/`)
      traefik.http.routers.admin.middlewares: sso@file
      traefik.http.routers.admin.service: site@docker\n";
    let errors = translated(&labels, proxy).unwrap_err();
    assert!(errors.contains("`traefik.http.routers.admin.service`"), "{errors}");
}
