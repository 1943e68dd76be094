//! The dashboard's alerts, routes, ports and Docker containers, in a real browser.

use std::time::Duration;

use serde_json::{Value, json};
use smr_integration::{
    Dashboard, Lab, Node,
    browser::{self, Browser},
    smr_binary, wait,
};

use crate::{alerts::receiver, dashboard::HOSTILE};

const LIMIT: Duration = Duration::from_mins(1);

/// A route that gets no certificate, because test nodes have no ACME server.
const FAILING: &str = "{host: pay.test, tls: acme}";

/// Returns a workload with an ingress port, three working routes and the route `more`.
fn web(more: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: web}}\nspec:\n  image: busybox\n  tag: latest\n  \
         stopSignal: SIGKILL\n  args: [httpd, -f]\n  ports: [{{container: '80', host: '8101', mode: ingress}}]\n  \
         routes: [shop.test, {{host: www.shop.test, redirect: shop.test}}, {{host: plain.test, tls: 'off'}}, {more}]\n"
    )
}

pub(crate) fn open(node: &Node<'_>) -> (Dashboard, Browser) {
    let dashboard = Dashboard::start(node, &[]).unwrap();
    let browser = Browser::start(node).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text(".live.on", "live").unwrap();
    (dashboard, browser)
}

pub(crate) fn count(browser: &Browser, css: &str, text: &str) -> Value {
    let (css, text) = (json!(css), json!(text));
    let all = format!("[...document.querySelectorAll({css})]");
    browser.eval(&format!("{all}.filter((it) => it.textContent.includes({text})).length")).unwrap()
}

/// Checks that the page has run no user's text and fits a phone, a tablet and a desktop, and takes
/// a screenshot of each.
pub(crate) fn inspect(browser: &Browser, name: &str) {
    for (device, width, height) in
        [("phone", 360, 2400), ("tablet", 1000, 800), ("wide", 1360, 1900)]
    {
        browser.resize(width, height).unwrap();
        // Charts and the page are redrawn in the frames after a resize.
        let frames =
            "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))";
        browser.eval(frames).unwrap();
        assert_eq!(count(browser, ".places > a", ""), 4, "{name}, {device}");
        let excess = browser.eval("document.documentElement.scrollWidth - innerWidth").unwrap();
        assert!(excess.as_i64().unwrap() <= 0, "{name}, {device}: {excess} pixels too wide");
        browser.screenshot(&format!("{name}-{device}")).unwrap();
    }
    assert_eq!(count(browser, "#app img, #app script", ""), 0, "{name} shows text as HTML");
}

/// Puts an entry into the page's data, as if the relay had sent it.
pub(crate) fn inject(browser: &Browser, list: &str, key: &str, value: &Value) {
    let script = format!(
        "import(document.querySelector('link[href*=\"store.js\"]').href).then(({{ lists, versions, changed }}) => {{
               lists.{list}.set('{key}', {value}); versions.{list}++; changed(); }})"
    );
    browser.eval(&script).unwrap();
}

/// Returns a failure that no page can link to, as the relay would send it.
pub(crate) fn failure(text: &str) -> Value {
    json!({
        "object": text, "state": "failed", "reason": text, "help": text, "node": text, "since": "2026-01-01T00:00:00Z",
        "subject": {"kind": "alerts", "group": "", "name": text, "title": ""},
        "standing": {"level": "bad", "state": "failed"},
    })
}

fn a_certificate_is_renewed(node: &Node<'_>, browser: &Browser) {
    let expiry = || {
        let routes = node.ok(&["get", "routes", "-o", "json"]).unwrap();
        let routes: Value = serde_json::from_str(&routes).unwrap();
        let route = routes["items"].as_array().unwrap().iter().find(|it| it["host"] == "shop.test");
        route.unwrap()["certificate"]["notAfter"].clone()
    };
    let before = expiry();
    browser.click("[aria-label='Renew the certificate of shop.test']", "Renew").unwrap();
    browser.click("dialog button[type=submit]", "Renew").unwrap();
    browser.wait_text("dialog", "Renewal requested").unwrap();
    browser.click("dialog button", "Close").unwrap();
    wait("a new certificate", LIMIT, || match expiry() {
        now if now == before => Err(now.to_string()),
        _ => Ok(()),
    })
    .unwrap();
}

#[test]
fn a_missing_certificate_is_a_problem_on_every_page_until_its_alert_resolves() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::prepare(&lab, &smr_binary().unwrap(), "").unwrap();
    let (port, _messages) = receiver(&node, "127.0.0.1:0");
    // Nothing in the lab listens on the port of `pager`.
    let config = format!(
        "[alerts]\nafter = \"1s\"\nwaiting = \"2s\"\nquiet = \"2s\"\n\
         [alerts.receivers.ops]\ntype = \"webhook\"\nurl = \"http://127.0.0.1:{port}/\"\n\
         [alerts.receivers.pager]\ntype = \"webhook\"\nurl = \"http://127.0.0.1:9/\"\n"
    );
    node.reconfigure(|text| format!("{text}{config}")).unwrap();
    node.restart().unwrap();
    let (_dashboard, browser) = open(&node);
    node.ok(&["apply", &node.file("web.yaml", &web(FAILING)).unwrap()]).unwrap();

    browser.wait_text(".need", "pay.test").unwrap();
    browser.wait_text(".need", "pager").unwrap();
    browser.wait_text(".tile", "1 of 1replicas ready").unwrap();
    browser.wait_text(".tile.bad", "2active alerts").unwrap();
    assert_eq!(node.ok(&["alerts", "-o", "name"]).unwrap(), "receiver/pager\nroute/pay.test\n");
    assert_eq!(count(&browser, ".need", "no certificate"), 1);
    assert_eq!(count(&browser, "main", "healthy"), 0);
    browser.wait_text(".node", "CPUs").unwrap();
    inspect(&browser, "overview");

    browser.open_page("Alerts").unwrap();
    browser.wait_text(".notified", "sent ops").unwrap();
    browser.wait_text(".notified", "failing pager").unwrap();
    inspect(&browser, "alerts");
    browser.click("main button", "Send test message").unwrap();
    browser.click("dialog button[type=submit]", "Send").unwrap();
    browser.wait_text("dialog li", "ops responded with 200 OK").unwrap();
    browser.wait_text("dialog li", "failed pager").unwrap();
    browser.click("dialog button", "Close").unwrap();

    browser.open_page("Routes").unwrap();
    for text in [
        "(cluster CA)",
        "no certificate",
        "redirects to shop.test",
        "none (plain HTTP)",
        "*:8101 to 80/tcp",
    ] {
        browser.wait_text(".row", text).unwrap();
    }
    assert_eq!(count(&browser, "main button", "Renew"), 3, "plain HTTP has no certificate");
    inspect(&browser, "routes");
    a_certificate_is_renewed(&node, &browser);

    browser.open_page("Workloads").unwrap();
    browser.wait_text("h1", "Workloads").unwrap();
    browser.press(&["/", "p", "a", "y", "."]).unwrap();
    browser.wait("the search", "location.search === '?find=pay.'").unwrap();
    browser.wait_text(".row .pill", "no certificate").unwrap();
    browser.click(".row a", "shop/web").unwrap();
    browser.wait_text(".title .pill", "no certificate").unwrap();
    browser.wait_text("main", "*:8101->80/tcp on every node").unwrap();
    inspect(&browser, "workload");

    node.apply(&web("")).unwrap();
    browser.wait_text(".title .pill", "healthy").unwrap();
    browser.open_page("Alerts").unwrap();
    browser
        .wait("one alert", "document.querySelector('header .badge').textContent === '1'")
        .unwrap();
    assert_eq!(node.ok(&["alerts", "-o", "name"]).unwrap(), "receiver/pager\n");
}

#[test]
fn docker_containers_have_their_names_and_unknown_alerts_are_not_health() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, "").unwrap();
    node.apply(&web("")).unwrap();
    let project = |name: &str| format!("--label=com.docker.compose.project={name}");
    for options in [
        &["--name", "mydb", "-p", "5432"][..],
        &["--name", "blog-app-1", &project("blog"), "--label=com.docker.compose.service=app"],
        &["--name", "odd", &project(HOSTILE)],
    ] {
        node.docker_ok(&[&["run", "-d"], options, &["busybox", "sleep", "3600"]].concat()).unwrap();
    }
    let chosen = node.docker_ok(&["port", "mydb", "5432"]).unwrap();
    let chosen = chosen.rsplit(':').next().unwrap();
    let (dashboard, browser) = open(&node);
    browser.wait_text(".calm", "Everything is running").unwrap();
    browser.wait_text(".notes", "Alerts are not sent anywhere").unwrap();
    browser.wait_text(".event", "docker/mydb").unwrap();
    assert_eq!(browser.eval("document.querySelector('.user').textContent").unwrap(), "admin");

    browser.open_page("Workloads").unwrap();
    for text in ["docker/mydb", "blog/app-1", HOSTILE, &format!(":{chosen}"), "shop.test"] {
        browser.wait_text(".row", text).unwrap();
    }
    assert_eq!(count(&browser, ".group h2 button", "blog"), 1);
    assert_eq!(count(&browser, "main button", "Scale"), 1, "only `shop/web` can be scaled");
    inspect(&browser, "docker-workloads");
    browser.open(&dashboard.page("/routes?find=mydb")).unwrap();
    browser.wait_text(".row", &format!(":{chosen} to 5432/tcp")).unwrap();
    assert_eq!(count(&browser, ".row:not(.head)", ""), 1, "IPv4 and IPv6 are one row");
    browser.open(&dashboard.page("/containers/docker/blog-app-1")).unwrap();
    browser.wait_text("main", "service app of the Compose project blog").unwrap();
    assert_eq!(count(&browser, "main button", "Scale"), 0);
    inspect(&browser, "docker-container");
    browser.click(".tabs a", "Events").unwrap();
    browser.wait_text(".event", "by root").unwrap();

    // No status explains this alert, and all of its text is hostile.
    browser.open_page("Overview").unwrap();
    browser.wait_text(".calm", "healthy").unwrap();
    let alert = failure(HOSTILE);
    inject(&browser, "problems", "hostile", &alert);
    inject(&browser, "alerts", "hostile", &alert);
    browser.wait_text(".need", HOSTILE).unwrap();
    assert_eq!(count(&browser, ".calm, #app img", ""), 0);
    browser.open_page("Alerts").unwrap();
    browser.wait_text(".command", HOSTILE).unwrap();
    inspect(&browser, "alerts-without-receivers");

    browser.open(&dashboard.page("")).unwrap();
    browser.wait_text(".calm", "healthy").unwrap();
    inject(&browser, "link", "problems", &json!({"problem": {"message": "no answer"}}));
    browser.wait_text(".uncertain", "Problems cannot be loaded: no answer").unwrap();
    assert_eq!(count(&browser, "main", "healthy"), 0);
    inspect(&browser, "overview-unknown");

    browser.open(&dashboard.page("")).unwrap();
    browser.wait_text(".calm", "healthy").unwrap();
    node.stop().unwrap();
    browser.wait_text(".uncertain", "unknown").unwrap();
    assert_eq!(count(&browser, "main", "healthy"), 0);
}
