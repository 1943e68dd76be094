//! How the dashboard's sessions end, also behind nginx as the manual configures it.

use std::{fs, process::Stdio, time::Duration};

use smr_integration::{
    Daemon, Dashboard, Lab, Node,
    browser::{self, Browser},
    wait,
};

use crate::dashboard_logs::{MARK_FIRST, assert_complete, counters, let_them_count};

const MANUAL: &str = include_str!("../../docs/reference/dashboard.md");

const PAGES: &str = "[dashboard]\nlisten = [\"127.0.0.1:8443\"]\nnames = [\"dash.test\"]\n";

const ARGUMENTS: &[&str] =
    &["--ignore-certificate-errors", "--host-resolver-rules=MAP dash.test 127.0.0.1"];

/// An expression for whether the page neither shows nor holds anything of the cluster.
const IS_EMPTY: &str = "import(document.querySelector('link[href*=\"store.js\"]').href).then(({ lists }) => \
                        Object.values(lists).every((it) => it.size === 0) && !document.body.innerText.includes('shop'))";

fn create_user(node: &Node<'_>, name: &str) {
    let mut user = node.program("smr");
    user.args(["user", "create", name, "--role", "operator", "--save", "--config"]);
    let made = user.arg(node.dir().join("smr.toml")).output().unwrap();
    assert!(made.status.success(), "{made:?}");
}

/// Starts nginx on port 9443, in front of the node's dashboard.
fn start_nginx(lab: &Lab) -> Daemon {
    let dir = lab.dir().display();
    let (key, certificate) = (format!("{dir}/nginx.key"), format!("{dir}/nginx.crt"));
    if !fs::exists(&key).unwrap() {
        let mut openssl = lab.command("openssl");
        openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=dash.test"]);
        let made = openssl.args(["-keyout", &key, "-out", &certificate]).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }

    let location = MANUAL.split_once("```nginx").unwrap().1.split_once("```").unwrap().0;
    let location = location.replace("10.0.0.5", "127.0.0.1");
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = kinds.map(|kind| format!("{kind}_temp_path {dir}/{kind};")).join(" ");
    let config = format!(
        "daemon off; master_process off; pid {dir}/nginx.pid; error_log stderr; events {{}}
         http {{
           {temporary} access_log off;
           server {{
             listen 127.0.0.1:9443 ssl; ssl_certificate {certificate}; ssl_certificate_key {key};
             {location}
           }}
         }}"
    );
    let path = format!("{dir}/nginx.conf");
    fs::write(&path, config).unwrap();

    let mut nginx = lab.command(smr_testkit::server("nginx"));
    let nginx = nginx.args(["-e", "stderr", "-c", &path]).stdin(Stdio::null()).spawn().unwrap();
    let nginx = Daemon(nginx);
    wait("nginx", Duration::from_mins(1), || {
        let curl = lab.command("curl").args(["-sSk", "https://127.0.0.1:9443/"]).output().unwrap();
        if curl.status.success() { Ok(()) } else { Err(format!("{curl:?}")) }
    })
    .unwrap();
    nginx
}

#[test]
fn behind_nginx_a_log_outlasts_cuts_and_ends_with_its_session() {
    if !Lab::is_supported(&[browser::PROGRAMS, &["nginx", "openssl"]].concat()) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, PAGES).unwrap();
    node.apply(&counters(1)).unwrap();
    let mut nginx = start_nginx(&lab);
    let browser = Browser::start_with(&node, ARGUMENTS).unwrap();
    let sign_in = |node: &Node<'_>, more: &[&str]| {
        let command = ["dashboard", "--at", "dash.test:9443", "containers/shop/count"];
        let link = node.ok(&[&command, more].concat()).unwrap();
        browser.open("about:blank").unwrap();
        browser.open(link.trim()).unwrap();
        browser.click(".tabs a", "Logs").unwrap();
        browser.wait("a line", MARK_FIRST).unwrap();
    };

    sign_in(&node, &["--role", "operator"]);
    assert_complete(&browser, 1, "the start");

    drop(nginx);
    browser.wait_text(".live", "not live").unwrap();
    node.apply(&counters(2)).unwrap();
    let_them_count(&node);
    nginx = start_nginx(&lab);
    assert_complete(&browser, 2, "a scale while the connection was cut");

    node.stop().unwrap();
    browser.wait_text(".live", "not live").unwrap();
    node.restart().unwrap();
    assert_complete(&browser, 2, "a restart of the node");
    assert_eq!(browser.eval("first.isConnected").unwrap(), true, "the log began anew");

    // A change passes the check of its origin.
    browser.click(".title button", "Restart").unwrap();
    browser.click("dialog button[type=submit]", "Restart").unwrap();
    browser.wait("no dialog", "document.querySelector('dialog') === null").unwrap();

    // No session is shorter than a minute.
    sign_in(&node, &["--for", "1m"]);
    wait("the end of the session", Duration::from_mins(3), || {
        let text = browser.eval("document.body.innerText").unwrap().to_string();
        if text.contains("session has expired") { Ok(()) } else { Err(text) }
    })
    .unwrap();
    browser.wait_text("main .command", "smrctl dashboard --at dash.test:9443").unwrap();
    assert_eq!(browser.eval(IS_EMPTY).unwrap(), true);

    create_user(&node, "kim");
    sign_in(&node, &["--context", "kim"]);
    node.ok(&["cert", "revoke", "kim"]).unwrap();
    browser.wait_text("main", "whose certificate is revoked").unwrap();
    assert_eq!(browser.eval(IS_EMPTY).unwrap(), true);
    drop(nginx);
}

#[test]
fn the_dashboard_of_a_revoked_user_drops_what_it_has_read() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(&counters(1)).unwrap();
    create_user(&node, "kim");
    let dashboard = Dashboard::start(&node, &["--context", "kim"]).unwrap();
    let browser = Browser::start(&node).unwrap();
    browser.open(dashboard.link()).unwrap();
    browser.wait_text("main", "shop").unwrap();

    node.ok(&["cert", "revoke", "kim"]).unwrap();
    browser.wait_text("main .problem", "revoked").unwrap();
    assert_eq!(browser.eval(IS_EMPTY).unwrap(), true);

    // A new page needs a new connection, whose handshake is refused.
    browser.open("about:blank").unwrap();
    browser.open(&dashboard.page("/workloads")).unwrap();
    browser.wait_text("h1", "Cannot open the dashboard").unwrap();
    browser.wait_text("main .problem", "revoked").unwrap();
    assert_eq!(browser.eval(IS_EMPTY).unwrap(), true);
}
