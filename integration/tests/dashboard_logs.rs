//! The dashboard's log has each line once, or marks its gap.

use std::{collections::BTreeMap, time::Duration};

use smr_integration::{
    Cluster, Dashboard, Lab, Node, Rig,
    browser::{self, BACKSPACE, Browser},
    wait,
};

use crate::{
    dashboard_alerts::{count, open},
    dashboard_editor::type_text,
};

const LIMIT: Duration = Duration::from_mins(1);

/// An expression for the replica and number of each line of output.
const NUMBERS: &str = "[...document.querySelectorAll('.line.o0')]\
                       .map((it) => [it.children[1].textContent, Number(it.children[2].textContent)])";

/// An expression for whether no gap is marked.
const HAS_NO_GAP: &str = "document.querySelector('.line.o3, .line.o4') === null";

/// Returns a workload whose replicas count from 1, slowly enough for the first tail to have every line.
pub(crate) fn counters(replicas: u32) -> String {
    format!(
        "kind: containers\nmeta: {{group: shop, name: count}}\nspec:\n  image: busybox\n  tag: latest\n  \
         replicas: {replicas}\n  stopSignal: SIGKILL\n  placement: {{strategy: spread}}\n  \
         args: [sh, -c, 'n=0; while sleep 0.3; do n=$((n+1)); echo $n; done']\n"
    )
}

fn numbers(browser: &Browser) -> BTreeMap<String, Vec<usize>> {
    let lines: Vec<(String, usize)> =
        serde_json::from_value(browser.eval(NUMBERS).unwrap()).unwrap();
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (replica, number) in lines {
        all.entry(replica).or_default().push(number);
    }
    all
}

/// Waits until the replicas have written some more lines.
pub(crate) fn let_them_count(node: &Node<'_>) {
    let written = || node.ok(&["logs", "containers/shop/shop-count-1"]).unwrap().lines().count();
    let enough = written() + 10;
    let has_counted = || if written() >= enough { Ok(()) } else { Err("too few".to_owned()) };
    wait("more lines", LIMIT, has_counted).unwrap();
}

/// Waits for new lines of each replica, and checks that the page has all of them from 1, once.
pub(crate) fn assert_complete(browser: &Browser, replicas: usize, step: &str) {
    let before = numbers(browser);
    let all = wait(step, LIMIT, || {
        let all = numbers(browser);
        let has_grown = |(name, it): (&String, &Vec<usize>)| {
            it.len() > before.get(name).map_or(0, Vec::len) + 5
        };
        let is_live = all.len() == replicas && all.iter().all(has_grown);
        if is_live { Ok(all) } else { Err(format!("{all:?}")) }
    });

    for (name, numbers) in all.unwrap() {
        assert!(numbers.iter().copied().eq(1..=numbers.len()), "{step}: {name}: {numbers:?}");
    }
    browser.wait("no gap", HAS_NO_GAP).unwrap();
}

/// Marks the first line, which a log that began anew would replace.
pub(crate) const MARK_FIRST: &str = "(window.first = document.querySelector('.line.o0')) !== null";

#[test]
fn numbered_lines_arrive_once_through_a_scale_and_restarts() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = Cluster::form(&rig, "").unwrap();
    cluster.wait_voters(3).unwrap();
    cluster[1].apply(&counters(3)).unwrap();
    let (dashboard, browser) = open(&cluster[1]);
    browser.open(&dashboard.page("/containers/shop/count/logs")).unwrap();
    assert_complete(&browser, 3, "the start");
    browser.wait("a line", MARK_FIRST).unwrap();

    cluster[1].apply(&counters(4)).unwrap();
    assert_complete(&browser, 4, "a scale");

    // The second outage of a node is marked like the first.
    for (node, note) in [(2, "of node n2 are"), (2, "of node n2 are"), (1, "lines are missing")] {
        cluster.node(node).stop().unwrap();
        browser.wait_text(".line.o4", note).unwrap();
        cluster.node(node).restart().unwrap();
        assert_complete(&browser, 4, &format!("a restart of node {node}"));
    }

    let port = dashboard.port().to_owned();
    drop(dashboard);
    let_them_count(&cluster[1]);
    let dashboard = Dashboard::start(&cluster[1], &["--port", &port]).unwrap();
    browser.wait_text("h1", "Sign in").unwrap();
    let first = browser.new_tab().unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text("h1", "Overview").unwrap();
    browser.to_tab(&first).unwrap();
    assert_complete(&browser, 4, "a restart of the dashboard");
    assert_eq!(browser.eval("first.isConnected").unwrap(), true, "the log began anew");
}

#[test]
fn a_search_result_belongs_to_its_query() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let script = "echo cat; echo cow; echo cow; seq 2500; echo last; exec sleep 3600";
    let counting = "n=0; while sleep 0.3; do n=$((n+1)); echo $n; done";
    node.apply(&counters(1).replace(counting, script)).unwrap();
    let (dashboard, browser) = open(&node);
    browser.open(&dashboard.page("/containers/shop/count/logs")).unwrap();
    browser.wait_text(".line", "last").unwrap();

    browser.press(&["/"]).unwrap();
    type_text(&browser, "cat");
    browser.click(".logs button", "Search further back").unwrap();
    browser.wait_text(".logs .notice", "Search complete").unwrap();
    browser.wait_text(".filters", "1 found").unwrap();

    browser.press(&[BACKSPACE, BACKSPACE, "o", "w"]).unwrap();
    browser.wait_text(".line", "last").unwrap();
    browser.wait_text(".filters", "0 found in these lines").unwrap();
    assert_eq!(count(&browser, ".logs", "Search complete"), 0);

    browser.click(".logs button", "Search further back").unwrap();
    browser.wait_text(".logs .notice", "Search complete").unwrap();
    browser.wait_text(".filters", "2 found").unwrap();
}
