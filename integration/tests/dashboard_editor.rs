//! The dashboard's editor, its rollback of one workload and its links, in a real browser.

use serde_json::{Value, json};
use smr_integration::{
    Lab, Node,
    browser::{self, BACKSPACE, Browser, DOWN, END, ENTER, UP},
};

use crate::dashboard_alerts::{count, inspect, open};

const WEB: &str = "kind: containers\nmeta: {group: shop, name: web}\nspec:\n  image: busybox\n  tag: latest\n  \
                   replicas: 1\n  stopSignal: SIGKILL\n  args: [sleep, '3600']\n  envs: [MINE=a]\n";

/// An expression for whether the page would ask before a reload. WebDriver accepts real prompts.
const ASKS_FIRST: &str = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))";

/// Returns an expression for the elements of the editor that match `css`.
fn in_editor(css: &str) -> String {
    format!("[...document.querySelector('.code').shadowRoot.querySelectorAll({})]", json!(css))
}

/// Moves the cursor to the end of the line that contains `text`, and returns the line's number.
pub(crate) fn go_to_end_of(browser: &Browser, text: &str) -> usize {
    let lines = in_editor(".cm-line");
    let index = format!("{lines}.findIndex((it) => it.textContent.includes({}))", json!(text));
    browser.wait(text, &format!("{index} >= 0")).unwrap();
    let number = |expression: &str| {
        usize::try_from(browser.eval(expression).unwrap().as_u64().unwrap()).unwrap()
    };
    let (index, length) = (number(&index), number(&format!("{lines}.length")));

    browser.eval(&format!("{}[0].focus()", in_editor(".cm-content"))).unwrap();
    browser.press(&[vec![UP; length], vec![DOWN; index], vec![END]].concat()).unwrap();
    index + 1
}

pub(crate) fn type_text(browser: &Browser, text: &str) {
    let keys = text.split_inclusive(|_| true).map(|key| if key == "\n" { ENTER } else { key });
    browser.press(&keys.collect::<Vec<_>>()).unwrap();
}

fn erase(browser: &Browser, text: &str) {
    browser.press(&vec![BACKSPACE; text.len()]).unwrap();
}

fn can_apply(browser: &Browser) -> bool {
    count(browser, "main button:enabled", "Apply") == 1
}

fn mistakes_are_marked_once_and_cannot_be_applied(browser: &Browser) {
    let line = go_to_end_of(browser, "tag: latest") + 1;
    type_text(browser, "\ninnit: true");
    browser.wait_text(".effect li", "did you mean init?").unwrap();
    let report = browser.eval("document.querySelector('.effect').textContent").unwrap();
    let report = report.as_str().unwrap();
    assert_eq!(report.matches("unknown field").count(), 1, "{report}");
    assert!(report.contains(&format!("line {line}: ")) && !can_apply(browser), "{report}");

    // The number that stands level with the mark is the one that the error names.
    let (marks, numbers) = (in_editor(".cm-lintRange-error"), in_editor(".cm-lineNumbers > *"));
    let level = format!(
        "{numbers}.find((it) => it.getBoundingClientRect().bottom > {marks}[0].getBoundingClientRect().top + 4).textContent"
    );
    browser.wait("a mark beside its number", &format!("{level} === '{line}'")).unwrap();
    inspect(browser, "editor");

    erase(browser, "innit: true");
    type_text(browser, "networks: [{name: fornt}]");
    browser.wait_text(".effect li", "the network fornt does not exist").unwrap();
    assert!(!can_apply(browser));
    erase(browser, "networks: [{name: fornt}]");
    browser.wait_text(".effect", "No changes.").unwrap();
}

fn a_change_of_a_colleague_is_shown_and_kept(node: &Node<'_>, browser: &Browser) {
    go_to_end_of(browser, "MINE=a");
    type_text(browser, "b");
    browser.wait_text(".effect .field", "MINE=ab").unwrap();

    // The draft outlasts a visit to another tab.
    browser.click(".tabs a", "Replicas").unwrap();
    node.apply(&WEB.replace("replicas: 1", "replicas: 2")).unwrap();
    browser.click(".tabs a", "Definition").unwrap();
    browser.click("main button", "Edit").unwrap();
    browser.wait_text(".effect .problem ins", "replicas: 2").unwrap();
    assert!(!can_apply(browser));

    go_to_end_of(browser, "replicas: 1");
    browser.press(&[BACKSPACE, "2"]).unwrap();
    browser.click(".effect button", "Continue").unwrap();
    browser.click("main button:enabled", "Apply").unwrap();
    browser.wait("no editor", "document.querySelector('.editor') === null").unwrap();
    let stored = node.ok(&["get", "containers/shop/web"]).unwrap();
    assert!(stored.contains("MINE=ab") && stored.contains("\"replicas\": 2"), "{stored}");
}

#[test]
fn an_edit_is_checked_kept_beside_another_one_and_rolled_back() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    node.apply(WEB).unwrap();
    let (dashboard, browser) = open(&node);
    browser.open(&dashboard.page("/containers/shop/web/definition")).unwrap();
    let record =
        "addEventListener('securitypolicyviolation', (it) => (window.blocked = it.blockedURI))";
    browser.eval(record).unwrap();
    browser.click("main button", "Edit").unwrap();
    go_to_end_of(&browser, "kind");
    assert_eq!(browser.eval(ASKS_FIRST).unwrap(), false);

    mistakes_are_marked_once_and_cannot_be_applied(&browser);
    assert_eq!(browser.eval(ASKS_FIRST).unwrap(), true);
    a_change_of_a_colleague_is_shown_and_kept(&node, &browser);
    assert_eq!(browser.eval(ASKS_FIRST).unwrap(), false);
    assert_eq!(browser.eval("window.blocked ?? null").unwrap(), Value::Null);

    browser.click(".tabs a", "History").unwrap();
    browser.click("main button", "Roll back to 1").unwrap();
    browser.wait_text("dialog .field", "MINE=ab").unwrap();
    browser.click("dialog button[type=submit]", "Roll back").unwrap();
    browser.wait("no dialog", "document.querySelector('dialog') === null").unwrap();
    assert!(!node.ok(&["get", "containers/shop/web"]).unwrap().contains("MINE=ab"));
}

#[test]
fn the_example_of_the_network_page_resolves_and_a_certificate_is_no_link() {
    if !Lab::is_supported(browser::PROGRAMS) {
        return;
    }
    let Some(lab) = Lab::require() else { return };
    let node = Node::start(&lab, "").unwrap();
    let compose = "name: shop\nservices:\n  web: {image: busybox, command: sleep 3600, stop_signal: SIGKILL}\n";
    node.ok(&["apply", &node.file("compose.yaml", compose).unwrap(), "--wait"]).unwrap();
    node.ok(&["user", "create", "kim", "--role", "viewer"]).unwrap();
    let (_dashboard, browser) = open(&node);

    browser.open_page("Events").unwrap();
    browser.wait_text(".event .about", "user/kim").unwrap();
    assert_eq!(count(&browser, ".event a[href*='/custom/']", ""), 0);

    browser.open_page("Network").unwrap();
    browser.wait_text("main h2", "Packet trace").unwrap();
    let example = browser.eval("document.querySelector('.find').placeholder.split(' ').pop()");
    browser.eval("document.querySelector('.find').focus()").unwrap();
    type_text(&browser, &format!("{}\n", example.unwrap().as_str().unwrap()));
    browser.wait_text(".steps", "is ready").unwrap();
    assert_eq!(count(&browser, ".steps .pill.bad", ""), 0);
}
