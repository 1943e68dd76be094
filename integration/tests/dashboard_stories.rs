//! End-to-end user stories for the dashboard, in a real browser.
//!
//! `cargo xtask stories` runs only these.

use std::time::Duration;

use serde_json::json;
use smr_integration::{
    Cluster, Dashboard, GitServer, Lab, Node, Rig,
    browser::{self, BACKSPACE, Browser, ENTER, ESCAPE, UP},
    images, pace, smr_binary, wait,
};

const LIMIT: Duration = Duration::from_mins(1);

/// The allowed memory growth of that page, in bytes.
const GROWTH: f64 = 2e6;

fn busybox(name: &str, replicas: u32, script: &str, more: &str) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: {name}}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: {replicas}\n  stopSignal: SIGKILL\n  args: [sh, -c, {}]\n{more}",
        json!(script)
    )
}

/// Returns six replicas for three nodes, each taking a second to become ready.
fn six(say: &str) -> String {
    let more = format!(
        "  spread: {{spread: uniform}}\n  envs: ['SAY={say}']\n  readiness: [{{command: [test, -e, /tmp/ready]}}]\n"
    );
    busybox("web", 6, "sleep 1; touch /tmp/ready; exec sleep 3600", &more)
}

fn apply(node: &Node<'_>, yaml: &str) {
    let path = node.file("apply.yaml", yaml).unwrap();
    node.ok(&["apply", &path]).unwrap();
}

/// Starts a dashboard for a node and a browser signed in to it.
fn open(node: &Node<'_>, arguments: &[&str]) -> (Dashboard, Browser) {
    let dashboard = Dashboard::start(node, arguments).unwrap();
    let browser = Browser::start(node).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait("a page", "document.querySelector('.page h1') !== null").unwrap();
    (dashboard, browser)
}

fn a_change_is_paused_and_taken_back(cluster: &Cluster<'_>, browser: &Browser) {
    browser.wait_text("main", "6 of 6 ready").unwrap();
    browser.click("main a", "Logs").unwrap();
    browser.wait("the log", "(window.openLog = document.querySelector('.log')) !== null").unwrap();
    apply(&cluster[1], &six("two"));
    browser.click(".change button", "Pause").unwrap();
    browser.wait_text(".change .pill", "paused").unwrap();
    assert_eq!(browser.eval("openLog.isConnected").unwrap(), true, "the rollout reloaded the log");
    let view = cluster[1].ok(&["rollout", "status", "containers/shop/web", "-o", "json"]).unwrap();
    let view: serde_json::Value = serde_json::from_str(&view).unwrap();
    let replicas = view["replicas"].as_array().unwrap();
    let old = replicas.iter().filter(|it| it["wanted"] == 1).count();
    assert!(old > 0, "it was paused before its end: {view}");

    browser.click(".change button", "Roll back to 1").unwrap();
    browser.click("dialog button", "Roll back").unwrap();
    browser.wait("the end of the change", "document.querySelector('.change') === null").unwrap();
    browser.wait_text("main", "6 of 6 ready").unwrap();
    let definition = cluster[1].ok(&["get", "containers/shop/web"]).unwrap();
    assert!(definition.contains("SAY=one"), "{definition}");
}

fn logs_of_three_nodes_are_one(
    cluster: &Cluster<'_>,
    rig: &Rig,
    dashboard: &Dashboard,
    browser: &Browser,
) {
    let script = "n=0; while sleep 1; do n=$((n+1)); echo line $n; done";
    cluster[1].apply(&busybox("talk", 3, script, "  spread: {spread: uniform}\n")).unwrap();
    browser.open(&dashboard.page("/containers/shop/talk/logs")).unwrap();
    for name in ["shop-talk-1", "shop-talk-2", "shop-talk-3"] {
        browser.wait_text(".line .who", name).unwrap();
    }
    let running = cluster.running("shop-talk-2").unwrap();
    let [(_, host)] = running.as_slice() else { panic!("{running:?}") };
    let container = cluster[*host].containers("shop-talk-2").unwrap().remove(0);
    rig[*host].docker().kill(&container.id).unwrap();
    browser.wait_text(".line.o2", "exit code 137").unwrap();
    // The log continues with the next container, and the other logs are not interrupted.
    let after = "(() => { const rows = [...document.querySelectorAll('.line')]; \
                 const end = rows.findIndex((it) => it.matches('.o2')); \
                 return rows.length > 10 && \
                 new Set(rows.slice(end + 1).map((it) => it.querySelector('.who').textContent)).size === 3; })()";
    browser.wait("lines of all three after the end of one", after).unwrap();
    let times =
        browser.eval("[...document.querySelectorAll('.line .when')].map((it) => it.textContent)");
    let times = times.unwrap();
    let times: Vec<&str> = times.as_array().unwrap().iter().filter_map(|it| it.as_str()).collect();
    assert!(times.len() > 10 && times.is_sorted(), "in the order of time: {times:?}");
}

fn lost_nodes_and_a_lost_quorum_are_told(rig: &Rig, dashboard: &Dashboard, browser: &Browser) {
    browser.open(&dashboard.page("")).unwrap();
    browser.wait_text(".tile", "3 of 3").unwrap();
    rig.cut(3).unwrap();
    browser.wait_text(".need.bad", "n3").unwrap();
    browser.wait_text(".tile", "2 of 3").unwrap();
    rig.cut(2).unwrap();
    browser.wait_text(".notice", "The cluster cannot accept changes").unwrap();
    // The last known state remains visible.
    browser.wait_text(".tile", "replicas ready").unwrap();
    rig.join(2).unwrap();
    rig.join(3).unwrap();
    browser.wait("an end of that", "document.querySelector('.notice') === null").unwrap();
    browser.wait_text(".tile", "3 of 3").unwrap();
}

#[test]
fn a_viewer_sees_no_buttons_and_direct_requests_are_refused() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(&busybox("web", 1, "exec sleep 3600", "")).unwrap();
    let before = node.containers("shop-").unwrap().remove(0).id;
    let data = node.data_dir().to_string_lossy().into_owned();
    let create = ["user", "create", "bob", "--role", "viewer", "--data-dir", &data];
    let made = node.program("smr").args(create).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let bundle = String::from_utf8(made.stdout).unwrap();
    node.ok(&["context", "import", "--name", "bob", bundle.trim()]).unwrap();

    let (dashboard, browser) = open(&node, &["--context", "bob"]);
    browser.wait_text(".user", "bob, viewer").unwrap();
    let acts = "[...document.querySelectorAll('main button')].map((it) => it.textContent)\
                .filter((it) => /Restart|Scale|Run|Delete|Edit|Drain|Cordon|Roll back|Sync/.test(it)).join()";
    let pages = [
        ("", "replicas ready"),
        ("/workloads", "shop/web"),
        ("/containers/shop/web", "1 of 1 ready"),
        ("/containers/shop/web/definition", "busybox"),
        ("/nodes", "leader"),
        ("/objects", "shop/web"),
    ];
    for (path, text) in pages {
        browser.open(&dashboard.page(path)).unwrap();
        browser.wait_text("main", text).unwrap();
        assert_eq!(browser.eval(acts).unwrap(), "", "{path}");
    }
    // Handcrafted requests are rejected on every route.
    let by_hand = |method: &str, path: &str| {
        let request = format!(
            "fetch('/-/{path}', {{method: '{method}', body: '{{}}', headers: {{\
             authorization: `Bearer ${{localStorage.getItem('smr.token')}}`, 'content-type': 'application/json'}}}})\
             .then((it) => it.status)"
        );
        browser.eval(&request).unwrap()
    };
    assert_eq!(by_hand("POST", "api/bob/replicas/shop/web/restart"), 403);
    assert_eq!(by_hand("DELETE", "api/bob/objects/containers/shop/web"), 403);
    assert_eq!(node.containers("shop-").unwrap().remove(0).id, before, "nothing happened to it");
}

#[test]
fn a_commit_that_changes_a_tag_is_seen_compared_and_synced() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let launch = |program: &str| lab.command(program);
    let Some(server) = GitServer::require(lab.dir(), &launch) else { return };
    images::install_as(lab.docker(), "busybox", "busybox:next", &|_| ()).unwrap();
    let repository = server.repository("app").unwrap();
    let text = busybox("web", 1, "exec sleep 3600", "");
    repository.commit("First", &[("web.yaml", &text)]).unwrap();
    let node = Node::start(&lab, "[alerts]\nwaiting = \"1s\"\n").unwrap();
    let address = format!("file://{}", repository.bare().display());
    apply(
        &node,
        &format!(
            "kind: gitops\nmeta: {{group: shop, name: apps}}\nspec: {{repoURL: {}, revision: main, poolingInterval: 1s}}\n",
            json!(address)
        ),
    );
    let (_dashboard, browser) = open(&node, &["gitops/shop/apps"]);
    browser.wait_text(".title .pill", "drifted").unwrap();
    browser.click(".title button", "Sync").unwrap();
    browser.wait_text("dialog", "containers/shop/web").unwrap();
    browser.click("dialog button[type=submit]", "Sync").unwrap();
    browser.wait_text(".title .pill", "in sync").unwrap();
    node.wait_running("shop-", 1, LIMIT).unwrap();

    // The overview shows the pending commit and links to its diff.
    browser.open_page("Overview").unwrap();
    browser.wait_text(".calm", "Everything is running").unwrap();
    repository.commit("Newer", &[("web.yaml", &text.replace("tag: latest", "tag: next"))]).unwrap();
    browser.wait_text(".need", "drifted").unwrap();
    browser.click(".need a", "View diff").unwrap();
    browser.wait_text(".field", "spec.tag").unwrap();
    browser.wait_text(".field", "\"latest\" to \"next\"").unwrap();
    browser.click(".title button", "Sync").unwrap();
    browser.wait_text("dialog .field", "\"latest\" to \"next\"").unwrap();
    browser.click("dialog button[type=submit]", "Sync").unwrap();
    browser.wait_text(".title .pill", "in sync").unwrap();
    wait("the image of the commit", LIMIT, || {
        let all = node.containers("shop-").map_err(|error| format!("{error:#}"))?;
        let images = all.iter().map(|it| lab.docker().inspect(&it.id));
        let images: Vec<String> =
            images.flatten().map(|it| it["Config"]["Image"].to_string()).collect();
        let is_new = images.len() == 1 && images[0].contains("busybox:next");
        if is_new { Ok(()) } else { Err(format!("{images:?}")) }
    })
    .unwrap();
}

#[test]
fn open_tabs_keep_working_after_a_dashboard_restart() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(&busybox("web", 1, "exec sleep 3600", "")).unwrap();
    let (dashboard, browser) = open(&node, &["containers/shop/web"]);
    browser.wait_text("main", "1 of 1 ready").unwrap();

    let port = dashboard.port().to_owned();
    drop(dashboard);
    browser.wait_text(".notice", "the dashboard is not responding").unwrap();
    browser.wait_text("main", "1 of 1 ready").unwrap();
    // Meanwhile the cluster changes.
    node.apply(&busybox("web", 2, "exec sleep 3600", "")).unwrap();

    let dashboard = Dashboard::start(&node, &["--port", &port]).unwrap();
    browser.wait_text("h1", "Sign in").unwrap();
    let first = browser.new_tab().unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text("h1", "Overview").unwrap();
    browser.to_tab(&first).unwrap();
    browser.wait_text("h1", "shop / web").unwrap();
    browser.wait_text("main", "2 of 2 ready").unwrap();
}

#[test]
fn everything_is_done_by_keyboard_alone() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(&busybox("web", 1, "echo it runs; exec sleep 3600", "")).unwrap();
    node.apply(&busybox("other", 1, "exec sleep 3600", "")).unwrap();
    let (_dashboard, browser) = open(&node, &[]);
    let heading = |text: &str| browser.wait_text("h1", text).unwrap();

    // Navigate to every page.
    for (key, title) in [
        ("n", "Nodes"),
        ("a", "Alerts"),
        ("p", "Routes and ports"),
        ("e", "Events"),
        ("b", "Objects"),
        ("i", "GitOps"),
        ("r", "Network"),
        ("j", "Projects"),
        ("v", "Volumes"),
        ("o", "Overview"),
        ("w", "Workloads"),
    ] {
        browser.press(&["g", key]).unwrap();
        heading(title);
    }
    // Escape closes the menu and stays on the page.
    browser.tab_to(".places summary", "More").unwrap();
    browser.press(&[ENTER]).unwrap();
    browser.tab_to(".places .more a", "Events").unwrap();
    browser.press(&[ESCAPE]).unwrap();
    browser
        .wait("a closed menu", "document.activeElement.matches('.more:not([open]) summary')")
        .unwrap();
    heading("Workloads");
    browser.press(&[ENTER]).unwrap();
    browser.tab_to(".places .more a", "Events").unwrap();
    browser.press(&[ENTER]).unwrap();
    heading("Events");
    browser.press(&["g", "w"]).unwrap();
    heading("Workloads");

    // Search, select, open, read and go back.
    browser.press(&["/", "w", "e", "b"]).unwrap();
    let found = "document.querySelectorAll('.table .row:not(.head)').length === 1";
    browser.wait("one workload", found).unwrap();
    browser.press(&[ESCAPE, "j", ENTER]).unwrap();
    heading("shop / web");
    browser.press(&["l"]).unwrap();
    browser.wait_text(".line", "it runs").unwrap();
    browser.press(&[ESCAPE]).unwrap();
    browser.wait_text("main", "1 of 1 ready").unwrap();
    browser.press(&["?"]).unwrap();
    browser.wait_text("dialog", "next or previous row").unwrap();
    browser.press(&[ESCAPE]).unwrap();
    let closed = "document.querySelector('dialog') === null";
    browser.wait("an end of the question", closed).unwrap();

    // Restart.
    let before = node.containers("shop-web").unwrap().remove(0).id;
    browser.tab_to(".title button", "Restart").unwrap();
    browser.press(&[ENTER]).unwrap();
    browser.tab_to("dialog button", "Restart").unwrap();
    browser.press(&[ENTER]).unwrap();
    wait("another container", LIMIT, || {
        let all = node.containers("shop-web").map_err(|error| format!("{error:#}"))?;
        let is_new = all.len() == 1 && all[0].id != before && all[0].state == "running";
        if is_new { Ok(()) } else { Err(format!("{all:?}")) }
    })
    .unwrap();
    browser.wait("an end of the question", closed).unwrap();

    // Scale: the number field has the focus.
    browser.tab_to(".title button", "Scale").unwrap();
    browser.press(&[ENTER]).unwrap();
    browser.wait("a number", "document.activeElement.type === 'number'").unwrap();
    browser.press(&[UP, ENTER]).unwrap();
    browser.wait_text("main", "2 of 2 ready").unwrap();

    // Change the definition as text.
    browser.tab_to(".tabs a", "Definition").unwrap();
    browser.press(&[ENTER]).unwrap();
    browser.tab_to("main button", "Edit").unwrap();
    browser.press(&[ENTER]).unwrap();
    browser.tab_to(".code", "").unwrap();
    crate::dashboard_editor::go_to_end_of(&browser, "replicas: 2");
    browser.press(&[BACKSPACE, "1"]).unwrap();
    browser.tab_to("main button:enabled", "Apply").unwrap();
    browser.press(&[ENTER]).unwrap();
    node.wait_running("shop-web", 1, LIMIT).unwrap();
}

#[test]
fn rollouts_logs_and_lost_nodes_are_shown_on_a_cluster_of_three() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(&six("one")).unwrap();
    let (dashboard, browser) = open(&cluster[1], &["containers/shop/web"]);
    a_change_is_paused_and_taken_back(&cluster, &browser);
    logs_of_three_nodes_are_one(&cluster, &rig, &dashboard, &browser);
    lost_nodes_and_a_lost_quorum_are_told(&rig, &dashboard, &browser);
}

#[test]
fn a_page_with_a_hundred_changes_a_second_does_not_grow() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    // The node never runs; only its directory is needed.
    let binary = smr_binary().unwrap();
    let played = binary.with_file_name("examples").join("played");
    assert!(played.is_file(), "run `cargo build --workspace --example played` first");
    let place = Node::prepare(&lab, &binary, "").unwrap();
    let dashboard = Dashboard::run(lab.command(&played).args(["200", "1000", "100"])).unwrap();
    let browser = Browser::start(&place).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text(".tile", "replicas ready").unwrap();
    browser.open_page("Workloads").unwrap();
    browser.wait_text(".table", "shop/web").unwrap();

    let kept = || {
        browser.collect_garbage().unwrap();
        let all = browser.metrics().unwrap();
        (all["JSHeapUsedSize"], all["Nodes"], all["JSEventListeners"])
    };
    let seconds = smr_testkit::size(15, 60);
    // Warm up first, so that one-time allocations such as compiled code do not count.
    pace(Duration::from_secs(10));
    let before = kept();
    pace(Duration::from_secs(seconds));
    let after = kept();
    println!("kept after {seconds} s: {after:?}, before: {before:?} (bytes, nodes, listeners)");
    let drawn = browser.eval("document.querySelectorAll('*').length").unwrap();
    assert!(drawn.as_u64().unwrap() > 1000, "it was drawn: {drawn}");
    assert!(after.0 - before.0 < GROWTH, "memory grew from {before:?} to {after:?}");
    assert!(after.1 < before.1 * 1.05 + 100.0, "nodes are kept: {before:?}, {after:?}");
    assert!(after.2 < before.2 * 1.05 + 100.0, "listeners are kept: {before:?}, {after:?}");
}
