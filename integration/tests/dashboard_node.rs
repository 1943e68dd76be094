//! The dashboard served by a node, in a real browser: sign-in links, permissions and expiry.

use smr_integration::{
    Lab, Node,
    browser::{self, Browser},
};

const PAGES: &str = "[dashboard]\nlisten = [\"0.0.0.0:8443\"]\n";

const WEB: &str = "kind: containers\nmeta: {group: shop, name: web}\nspec:\n  image: busybox\n  tag: latest\n  \
                   replicas: 1\n  stopSignal: SIGKILL\n  args: [sh, -c, echo started; sleep 3600]\n";

/// Chromium arguments that accept the node's certificate and resolve a foreign host name to the
/// node.
const ARGUMENTS: &[&str] =
    &["--ignore-certificate-errors", "--host-resolver-rules=MAP evil.example 127.0.0.1"];

/// An expression that counts the buttons that change something.
const OFFERS: &str = "[...document.querySelectorAll('main button')].filter((it) => /Restart|Scale|Delete|Edit|Drain|Roll back/.test(it.textContent)).length";

/// An expression that keeps the page's WebSocket in `socket` when it next sends.
const CAPTURE_SOCKET: &str = "((send) => { WebSocket.prototype.send = function (text) { window.socket = this; send.call(this, text); }; })(WebSocket.prototype.send)";

/// What a stopping node sends if it checks the session after its store has closed. That is too rare to wait for.
const STORE_CLOSED: &str =
    "socket.onmessage({data: JSON.stringify({refused: {code: 'unavailable', message: 'closed'}})})";

fn link(node: &Node<'_>, arguments: &[&str]) -> String {
    let command =
        [&["--context", "kim", "dashboard", "--at", "127.0.0.1:8443"], arguments].concat();
    let link = node.ok(&command).unwrap();
    assert!(link.starts_with("https://127.0.0.1:8443/"), "{link}");
    assert_eq!(link.lines().count(), 1, "a pipe gets the link and nothing else");
    link.trim().to_owned()
}

#[test]
fn a_certificate_that_cannot_be_used_keeps_the_node_from_starting() {
    let Some(lab) = Lab::require() else { return };
    let files = "certificate = \"/none/web.crt\"\nkey = \"/none/web.key\"\n";
    let Err(error) = Node::start(&lab, &format!("{PAGES}{files}")) else {
        panic!("the node has started")
    };
    let message = format!("{error:#}");
    assert!(message.contains("cannot read `/none/web.crt` (`dashboard.certificate`)"), "{message}");
}

#[test]
fn a_link_signs_in_one_browser_as_long_as_its_user_is_valid() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let mut node = Node::start(&lab, PAGES).unwrap();
    node.apply(WEB).unwrap();
    let config = node.dir().join("smr.toml");
    let mut user = node.program("smr");
    user.args(["user", "create", "kim", "--role", "operator", "--save", "--config"]).arg(config);
    let made = user.output().unwrap();
    assert!(made.status.success(), "{made:?}");

    // The link defaults to the viewer role, even for an operator: everything is visible, nothing is
    // editable.
    let first = link(&node, &["containers/shop/web"]);
    let browser = Browser::start_with(&node, ARGUMENTS).unwrap();
    browser.open(&first).unwrap();
    browser.wait_text("h1", "shop / web").unwrap();
    browser.wait_text("main", "1 of 1 ready").unwrap();
    browser.wait_text("header", "kim, read-only").unwrap();
    assert_eq!(browser.eval("location.hash").unwrap(), "", "the code is gone from the address");
    assert_eq!(browser.eval(OFFERS).unwrap(), 0);
    browser.open_page("Overview").unwrap();
    browser.wait_text(".calm", "Everything is running").unwrap();
    assert_eq!(browser.eval(OFFERS).unwrap(), 0);
    browser.screenshot("dashboard-node").unwrap();
    let page = browser.eval("location.href").unwrap().as_str().unwrap().to_owned();

    // The link cannot be reused, but the browser that it signed in keeps its session.
    browser.open("about:blank").unwrap();
    browser.open(&first).unwrap();
    browser.wait_text("main", "this link has already been used").unwrap();
    browser.wait_text("main", "smrctl dashboard --at").unwrap();
    browser.open("about:blank").unwrap();
    browser.open(&page).unwrap();
    browser.wait_text(".calm", "Everything is running").unwrap();

    // Requests for a foreign host name (DNS rebinding) are rejected.
    browser.open("https://evil.example:8443/").unwrap();
    let refusal = "the dashboard does not accept requests for the host `evil.example:8443`";
    browser.wait_text("body", refusal).unwrap();

    // After a transient error, the page reconnects and an open log continues.
    browser.open(&page).unwrap();
    browser.open_page("Workloads").unwrap();
    browser.click("main a", "web").unwrap();
    browser.eval(CAPTURE_SOCKET).unwrap();
    browser.click("main a", "Logs").unwrap();
    browser.wait_text(".line", "started").unwrap();
    browser.wait_text(".live.on", "live").unwrap();
    browser.eval(STORE_CLOSED).unwrap();
    node.ok(&["exec", "containers/shop/shop-web-1", "--", "sh", "-c", "echo back > /proc/1/fd/1"])
        .unwrap();
    browser.wait_text(".line.o0", "back").unwrap();
    let lines = browser.eval("document.querySelectorAll('.line.o0').length").unwrap();
    assert_eq!(lines, 2, "the reconnect repeated lines");

    // After a node restart, the page reconnects and shows the new state.
    node.stop().unwrap();
    browser.wait_text(".live", "not live").unwrap();
    node.restart().unwrap();
    browser.wait_text(".live.on", "live").unwrap();
    node.apply(&WEB.replace("name: web", "name: other")).unwrap();
    browser.open_page("Workloads").unwrap();
    browser.wait_text("main", "other").unwrap();

    // With the operator role, the user runs a command and reads logs through the node's in-process
    // API.
    browser.open("about:blank").unwrap();
    browser.open(&link(&node, &["--role", "operator", "containers/shop/web"])).unwrap();
    browser.wait_text("header", "kim, operator").unwrap();
    browser.wait_text("main button", "Restart").unwrap();
    // Chromium aborts requests while the new container's network interface appears.
    let run = "(function run() { return fetch('/-/exec/' + location.pathname.split('/')[1] + '/shop/shop-web-1', {method: 'POST', \
               headers: {authorization: 'Bearer ' + localStorage.getItem('smr.token')}, \
               body: JSON.stringify({command: ['echo', 'hello']})}).then((it) => it.text(), run); })()";
    let message = browser.eval(run).unwrap();
    assert!(message.as_str().unwrap().contains("hello\\n"), "{message}");
    browser.click("main a", "Logs").unwrap();
    browser.wait_text(".line", "started").unwrap();

    // Revoking the certificate signs the user out, even on an open page.
    node.ok(&["cert", "revoke", "kim"]).unwrap();
    browser.wait_text("main", "signed in by kim, whose certificate is revoked").unwrap();
    let refused = node.smrctl(&["--context", "kim", "dashboard", "--at", "1"]).unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");

    // Given a node number or name, the link uses the port from that node's configuration.
    let own = node.ok(&["dashboard", "--at", "1", "--for", "1h"]).unwrap();
    assert!(own.starts_with("https://") && own.contains(":8443/"), "{own}");
}
