//! Dashboard content and safety, tested in a real browser against a real node.

use serde_json::{Value, json};
use smr_integration::{
    Dashboard, Lab, Node,
    browser::{self, Browser},
};

use crate::dashboard_alerts::{count, failure, inject, inspect, open};

/// An XSS payload, placed wherever user text is displayed.
pub(crate) const HOSTILE: &str =
    "<img src=x onerror=\"window.ran=1\"><script>window.ran=1</script>";

fn web(command: &str) -> String {
    let command = json!(command);
    format!(
        "kind: containers\nmeta: {{group: shop, name: web, labels: {{note: {}}}}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: 2\n  stopSignal: SIGKILL\n  args: [sh, -c, {command}]\n",
        json!(HOSTILE)
    )
}

fn apply(node: &Node<'_>, yaml: &str) {
    let path = node.file("apply.yaml", yaml).unwrap();
    node.ok(&["apply", &path]).unwrap();
}

mod main_flow {
    use super::*;

    #[test]
    fn the_first_page_leads_to_the_reason_the_log_line_and_the_rollback() {
        if !Lab::is_supported(browser::PROGRAMS) {
            return;
        }
        let Some(lab) = Lab::require() else { return };
        // If the crash lasts long enough for an alert, the overview is calm only after that resolves.
        let node = Node::start(&lab, "[alerts]\nquiet = \"1s\"\n").unwrap();
        node.apply(&web("echo started; sleep 3600")).unwrap();

        // The link signs in and opens its target page.
        let dashboard = Dashboard::start(&node, &["containers/shop/web"]).unwrap();
        let browser = Browser::start(&node).unwrap();
        browser.resize(1100, 600).unwrap();
        browser.open(dashboard.link()).unwrap();
        browser.wait_text("h1", "shop / web").unwrap();
        browser.wait_text("main", "2 of 2 ready").unwrap();
        assert_eq!(browser.eval("location.hash").unwrap(), "", "the code is gone from the address");

        // A change that crashes appears on the overview without a reload.
        browser.open_page("Overview").unwrap();
        browser.wait_text(".calm", "Everything is running").unwrap();
        apply(&node, &web("echo 'fatal: no database' >&2; exit 3"));
        browser.wait_text(".need", "exit").unwrap();
        browser.screenshot("dashboard-overview").unwrap();

        // The log line of the crash is one click away.
        browser.click(".need a", "Logs").unwrap();
        browser.wait_text(".line", "fatal: no database").unwrap();
        browser.wait_text(".line.o2", "exit code 3").unwrap();
        browser.screenshot("dashboard-logs").unwrap();

        // So is the rollback to the previous version.
        browser.open_page("Overview").unwrap();
        browser.click(".need button", "Roll back").unwrap();
        browser.wait_text("dialog", "and secrets of generation 1").unwrap();
        browser.click("dialog button", "Roll back").unwrap();
        browser.wait_text(".calm", "Everything is running").unwrap();
        node.wait_running("shop-", 2, std::time::Duration::from_secs(60)).unwrap();
    }

    #[test]
    fn an_open_log_follows_all_containers_of_a_replica() {
        if !Lab::is_supported(browser::PROGRAMS) {
            return;
        }
        let Some(lab) = Lab::require() else { return };
        let node = Node::start(&lab, "").unwrap();
        node.apply(&web("echo started; sleep 3600")).unwrap();
        let old = node.containers("shop-web-1").unwrap().remove(0).id;
        let dashboard = Dashboard::start(&node, &["containers/shop/web"]).unwrap();
        let browser = Browser::start(&node).unwrap();
        browser.open(dashboard.link()).unwrap();
        browser.click("main a", "Logs").unwrap();
        browser.wait_text(".line.o0", "started").unwrap();

        // The old container keeps running beside its crashing successors, so its log does not end.
        apply(&node, &web("echo 'fatal: no database' >&2; exit 3"));
        let crashes = "[...document.querySelectorAll('.line.o2')]\
                   .filter((it) => it.textContent.includes('ended with exit code 3')).length >= 3";
        browser.wait("three exits", crashes).unwrap();
        browser.wait_text(".line.o1", "fatal: no database").unwrap();
        lab.docker().exec(&old, &["sh", "-c", "echo still serving > /proc/1/fd/1"]).unwrap();
        browser.wait_text(".line.o0", "still serving").unwrap();

        let init = "initContainer: {image: busybox, tag: latest, args: [sh, -c, 'echo migrating; sleep 3600'], stopSignal: SIGKILL}\n";
        apply(&node, &(web("sleep 3600") + init));
        browser.wait_text(".line.o0", "migrating").unwrap();

        // The nodes end the log when all replicas have ended. The page resumes it.
        let once = |command| web(command) + "  restart: never\n";
        apply(&node, &once("echo first job"));
        browser.wait_text(".line.o0", "first job").unwrap();
        let completed = "[...document.querySelectorAll('.line.o2')]\
                     .filter((it) => it.textContent.includes('ended with exit code 0')).length >= 2";
        browser.wait("the end of both replicas", completed).unwrap();
        apply(&node, &once("echo second job"));
        browser.wait_text(".line.o0", "second job").unwrap();
    }
}

/// A script that drops the response to a change, as a network outage would, and returns how the
/// page handles it.
const LOST: &str = "import(document.querySelector('link[href*=\"session.js\"]').href).then(({ api }) => {
  const own = window.fetch;
  window.fetch = async (...all) => {
    await own(...all);
    window.fetch = own;
    throw new TypeError('Failed to fetch');
  };
  return api('nodes/1', { method: 'PATCH', body: '{\"labels\":{\"disk\":\"quick\"}}' }).then((node) => node.effectiveLabels.disk, (error) => error);
})";

#[test]
fn no_text_is_executed_as_script_and_every_page_fits_a_phone() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(&web(&format!("echo '{}'; sleep 3600", HOSTILE.replace('\'', "")))).unwrap();
    // This object's failure reason contains user text.
    let lost = "kind: containers\nmeta: {group: shop, name: lost}\nspec: {image: busybox, tag: latest, configurations: [{group: shop, name: none}]}\n";
    apply(&node, lost);

    let dashboard = Dashboard::start(&node, &["--read-only"]).unwrap();
    let browser = Browser::start(&node).unwrap();
    browser.resize(360, 740).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text("h1", "Overview").unwrap();
    let pages = [
        ("", "shop/web"),
        ("/projects", "shop"),
        ("/projects/shop", "onerror"),
        ("/projects/shop", "No releases"),
        ("/volumes", "No volumes"),
        ("/workloads", "shop/lost"),
        ("/containers/shop/web", "web-2"),
        ("/containers/shop/web/logs", "onerror"),
        ("/containers/shop/web/changes", "1 (current)"),
        ("/containers/shop/web/definition", "onerror"),
        ("/containers/shop/lost", "none"),
        ("/objects", "shop/web"),
        ("/nodes", "leader"),
        ("/alerts", "No notifications are sent"),
        ("/routes", "No published ports"),
        ("/events", "applied"),
        ("/network", "Peers"),
        ("/gitops", "No repositories"),
        ("/settings", "read-only"),
    ];
    for scheme in ["light", "dark"] {
        browser.prefer(scheme).unwrap();
        for (path, text) in pages {
            browser.open(&dashboard.page(path)).unwrap();
            browser.wait_text("main", text).unwrap();
            let wide = browser.eval("document.documentElement.scrollWidth - innerWidth").unwrap();
            assert!(wide.as_i64().unwrap() <= 0, "{path} is {wide} pixels too wide");
            assert!(browser.eval("window.ran ?? null").unwrap().is_null(), "{path} ran a script");
            // Read-only: nothing that changes the cluster is offered.
            let offers = "[...document.querySelectorAll('main button')].filter((it) => /Restart|Scale|Delete|Edit|Drain|Roll back/.test(it.textContent)).length";
            assert_eq!(browser.eval(offers).unwrap(), 0, "{path}");
        }
    }
}

/// Browsers abort loading when a network interface appears or disappears, and each container has
/// one.
#[test]
fn a_page_opens_while_network_interfaces_change() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let dashboard = Dashboard::start(&node, &[]).unwrap();
    let browser = Browser::start(&node).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text(".live.on", "live").unwrap();
    let page = browser.eval("location.href").unwrap().as_str().unwrap().to_owned();

    let change = "for i in $(seq 600); do ip link add card type veth peer name drac; ip link set drac up; ip address add 10.99.0.1/32 dev card; \
              ip link set card up; sleep 0.$((i % 9)); ip link delete card; done";
    let mut changes = lab.command("sh").args(["-c", change]).spawn().unwrap();
    for _ in 0..15 {
        browser.open(&page).unwrap();
        browser.wait_text("h1", "Overview").unwrap();
    }
    assert!(changes.try_wait().unwrap().is_none(), "they went on all the time");
    changes.kill().unwrap();
    changes.wait().unwrap();
    assert_eq!(browser.eval(LOST).unwrap(), "quick", "the page asks again for a change");
}

/// Applies a release of the project `shop` whose service `web` prints `version`.
fn release(node: &Node<'_>, version: &str) {
    let compose = format!(
        "name: shop
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'echo serving $$VERSION; exec httpd -f']
    environment: {{VERSION: {version}}}
    deploy: {{replicas: 2}}
    x-routes: [shop.test]
  order-mailer:
    image: busybox
    stop_signal: SIGKILL
    command: [sh, -c, 'echo \"waiting for \\`orders\\`\"; exec sleep 3600']
"
    );
    node.ok(&["apply", &node.file("compose.yaml", &compose).unwrap(), "--wait"]).unwrap();
}

fn headings(browser: &Browser) -> Value {
    browser.eval("[...document.querySelectorAll('main h2')].map((it) => it.textContent)").unwrap()
}

#[test]
fn the_first_page_shows_projects_and_their_urls_below_any_problems() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let (_dashboard, browser) = open(&node);
    browser.wait_text(".first", "No projects yet").unwrap();

    release(&node, "one");
    let blog = "name: team-blog\nservices:\n  web: {image: busybox, command: httpd -f, \
                stop_signal: SIGKILL, ports: ['8101:80']}\n";
    node.ok(&["apply", &node.file("compose.yaml", blog).unwrap(), "--wait"]).unwrap();
    browser.wait_text("[aria-label=Projects] a[href='https://shop.test']", "shop.test").unwrap();
    browser.wait_text("[aria-label=Projects] .address", ":8101").unwrap();
    browser.wait_text(".calm", "Everything is running").unwrap();
    assert_eq!(headings(&browser), json!(["Projects", "Cluster", "Nodes", "Recent events"]));
    inspect(&browser, "first-page");

    inject(&browser, "problems", "hostile", &failure(&format!("the step `{HOSTILE}` has failed")));
    browser.wait_text(".need p code", HOSTILE).unwrap();
    assert_eq!(count(&browser, ".need p", "`"), 0);
    assert_eq!(headings(&browser).as_array().unwrap()[..2], ["Problems", "Projects"]);
    inspect(&browser, "first-page-problem");
}

#[test]
fn a_project_shows_its_releases_and_logs_and_is_rolled_back() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    release(&node, "one");
    release(&node, "two");
    let definition = || node.ok(&["get", "containers/shop/web"]).unwrap();
    let (_dashboard, browser) = open(&node);
    browser.click("[aria-label=Projects] a.name", "shop").unwrap();
    browser.wait_text("[aria-label=Releases] .row", "Release 2").unwrap();
    browser.wait_text(".line", "serving two").unwrap();
    browser.wait_text(".line", "waiting for `orders`").unwrap();
    let order = json!(["Services", "Releases", "Logs", "Usage", "What happened", "Variables"]);
    assert_eq!(headings(&browser), order);
    inspect(&browser, "project-page");

    // A release that is applied while the dialog is open is not rolled back unseen.
    browser.click(".releases button", "Roll back").unwrap();
    browser.wait_text("dialog", "Returns these services to release 1").unwrap();
    assert_eq!(count(&browser, "dialog li", ""), 1, "`order-mailer` has not changed");
    browser.screenshot("project-rollback").unwrap();
    release(&node, "three");
    browser.click("dialog button[type=submit]", "Roll back").unwrap();
    browser.wait_text("dialog .problem", "modified by another client").unwrap();
    browser.click("dialog button", "Cancel").unwrap();
    browser.wait("no dialog", "document.querySelector('dialog') === null").unwrap();
    assert!(definition().contains("VERSION=three"), "{}", definition());

    browser.click(".releases button", "Roll back").unwrap();
    browser.wait_text("dialog", "Returns these services to release 2").unwrap();
    browser.click("dialog button[type=submit]", "Roll back").unwrap();
    browser.wait("no dialog", "document.querySelector('dialog') === null").unwrap();
    assert!(definition().contains("VERSION=two"), "{}", definition());
    browser.wait_text(".releases .row", "Release 4").unwrap();

    let bundle = node.ok(&["user", "create", "bob", "--role", "viewer"]).unwrap();
    node.ok(&["context", "import", "--name", "bob", bundle.trim()]).unwrap();
    let viewer = Dashboard::start(&node, &["--context", "bob"]).unwrap();
    browser.open(viewer.link()).unwrap();
    browser.wait_text(".user", "bob, viewer").unwrap();
    browser.click("[aria-label=Projects] a.name", "shop").unwrap();
    browser.wait_text("[aria-label=Releases] .row", "Release 3").unwrap();
    browser.wait_text(".variables", "No stored variables").unwrap();
    for action in ["Roll back", "Return", "Stop", "Add"] {
        assert_eq!(count(&browser, "main button", action), 0, "{action}");
    }
}
