//! Debian's Chromium in the lab's network namespace, controlled through WebDriver.
//!
//! The protocol is JSON over HTTP, sent with `curl` inside the lab. A client library would change
//! hyper's feature set and force a rebuild of the whole workspace.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    process::{Child, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use crate::{Client, lab::in_namespace, wait};

/// Binaries required in addition to those of a lab.
pub const PROGRAMS: &[&str] = &["chromium", "chromedriver"];

/// The driver's address in the lab's network namespace.
const DRIVER: &str = "127.0.0.1:9515";

/// The timeout for a page condition, generous enough for a busy machine.
const SEEN: Duration = Duration::from_mins(1);

/// The WebDriver code of the Enter key.
pub const ENTER: &str = "\u{e007}";
/// The Escape key.
pub const ESCAPE: &str = "\u{e00c}";
/// The Backspace key.
pub const BACKSPACE: &str = "\u{e003}";
/// The up arrow key.
pub const UP: &str = "\u{e013}";
/// The down arrow key.
pub const DOWN: &str = "\u{e015}";
/// The End key.
pub const END: &str = "\u{e010}";
/// The Tab key.
pub const TAB: &str = "\u{e004}";

/// Maximum number of Tab presses to reach an element.
const TABS: usize = 120;

/// A browser session. Commands apply to the active tab.
pub struct Browser {
    driver: Child,
    namespace: u32,
    session: String,
    pictures: PathBuf,
}

impl Browser {
    /// Starts a browser in the network namespace of the node's lab.
    pub fn start(node: &Client) -> Result<Self> {
        Self::start_with(node, &[])
    }

    /// Starts a browser with additional Chromium arguments.
    pub fn start_with(node: &Client, more: &[&str]) -> Result<Self> {
        let pictures = node.dir().join("pictures");
        fs::create_dir_all(&pictures)?;
        let log = fs::File::create(node.dir().join("browser.log"))?;
        let driver = in_namespace(node.namespace(), "chromedriver")
            .arg(format!("--port={}", DRIVER.rsplit(':').next().unwrap_or_default()))
            .stdout(log.try_clone()?)
            .stderr(log)
            .stdin(Stdio::null())
            .spawn()
            .context("cannot run chromedriver")?;
        let profile = format!("--user-data-dir={}", node.dir().join("browser").display());
        let mut arguments = vec![
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-first-run",
            "--window-size=1360,850",
            &profile,
        ];
        arguments.extend(more);
        // Chromium's sandbox does not work as root.
        if rustix::process::geteuid().is_root() {
            arguments.push("--no-sandbox");
        }
        let wanted = json!({"alwaysMatch": {"goog:chromeOptions": {"args": arguments}}});
        let mut browser =
            Self { driver, namespace: node.namespace(), session: String::new(), pictures };
        let session = wait("a browser", SEEN, || {
            let made = browser.ask("POST", "", &json!({"capabilities": wanted}));
            made.map_err(|error| format!("{error:#}"))
        })?;
        browser.session = format!("/{}", session["sessionId"].as_str().context("no session")?);
        Ok(browser)
    }

    /// Sends a WebDriver command and returns its value.
    fn ask(&self, method: &str, command: &str, body: &Value) -> Result<Value> {
        let url = format!("http://{DRIVER}/session{}{command}", self.session);
        let mut curl = in_namespace(self.namespace, "curl");
        curl.args(["-sS", "--max-time", "60", "-X", method, &url]);
        if method == "POST" {
            curl.args(["-H", "content-type: application/json", "-d", &body.to_string()]);
        }
        let output = curl.output().context("cannot run curl")?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
        }
        let mut answer: Value = serde_json::from_slice(&output.stdout)?;
        let value = answer["value"].take();
        match value["error"].as_str() {
            Some(error) => bail!("{error}: {}", value["message"].as_str().unwrap_or_default()),
            None => Ok(value),
        }
    }

    /// Navigates to a URL.
    pub fn open(&self, url: &str) -> Result<()> {
        self.ask("POST", "/url", &json!({"url": url})).map(drop)
    }

    /// Evaluates a JavaScript expression.
    pub fn eval(&self, expression: &str) -> Result<Value> {
        let script = format!("return ({expression})");
        self.ask("POST", "/execute/sync", &json!({"script": script, "args": []}))
    }

    /// Waits until a visible element that matches `css` contains `text`.
    pub fn wait_text(&self, css: &str, text: &str) -> Result<()> {
        let found = format!(
            "[...document.querySelectorAll({})].some((it) => it.checkVisibility() && it.textContent.includes({}))",
            json!(css),
            json!(text)
        );
        self.wait(&format!("`{text}` in `{css}`"), &found)
    }

    /// Waits until an expression is true. On timeout, the error has the page's text and the path of
    /// a screenshot.
    pub fn wait(&self, what: &str, expression: &str) -> Result<()> {
        let seen = wait(what, SEEN, || match self.eval(expression) {
            Ok(Value::Bool(true)) => Ok(()),
            other => {
                self.load_interrupted_again();
                Err(other.map_or_else(|error| format!("{error:#}"), |it| it.to_string()))
            }
        });
        seen.with_context(|| {
            let text = self.eval("document.body.innerText").unwrap_or_default();
            let picture = self.picture_of_failure().map(|path| path.display().to_string());
            format!("the page shows:\n{}\npicture: {picture:?}", text.as_str().unwrap_or_default())
        })
    }

    /// Reloads the page if loading failed. Chromium aborts a load when a network interface, such as
    /// a container's, appears or disappears. It normally retries, but not under WebDriver.
    fn load_interrupted_again(&self) {
        if self.eval("location.protocol").is_ok_and(|it| it == "chrome-error:") {
            let _ = self.ask("POST", "/refresh", &json!({}));
        }
    }

    /// Waits for an element that matches `css` and contains `text`, and clicks the first one.
    pub fn click(&self, css: &str, text: &str) -> Result<()> {
        self.wait_text(css, text)?;
        let click = format!(
            "[...document.querySelectorAll({})].find((it) => it.checkVisibility() && it.textContent.includes({})).click()",
            json!(css),
            json!(text)
        );
        self.eval(&click).map(drop)
    }

    /// Sends keys in sequence to the focused element.
    pub fn press(&self, keys: &[&str]) -> Result<()> {
        let strokes = keys
            .iter()
            .flat_map(|key| ["keyDown", "keyUp"].map(|what| json!({"type": what, "value": key})));
        let keyboard =
            json!({"type": "key", "id": "keyboard", "actions": strokes.collect::<Vec<_>>()});
        self.ask("POST", "/actions", &json!({"actions": [keyboard]})).map(drop)
    }

    /// Presses Tab until the focus is on an element that matches `css` and contains `text`. Fails
    /// if the element is unreachable or has no visible focus outline.
    pub fn tab_to(&self, css: &str, text: &str) -> Result<()> {
        self.wait_text(css, text)?;
        let here = format!(
            "(() => {{ const it = document.activeElement; if (!it.matches({}) || !it.textContent.includes({})) return \"\"; \
             return getComputedStyle(it).outlineStyle === \"none\" ? \"unseen\" : \"here\"; }})()",
            json!(css),
            json!(text)
        );
        for _ in 0..TABS {
            self.press(&[TAB])?;
            match self.eval(&here)?.as_str() {
                Some("here") => return Ok(()),
                Some("unseen") => bail!("`{text}` in `{css}` has the focus, and nobody sees it"),
                _ => {}
            }
        }
        bail!("`{text}` in `{css}` cannot be reached with the Tab key")
    }

    /// Opens and activates a new tab. Returns the previously active one.
    pub fn new_tab(&self) -> Result<String> {
        let before = self.ask("GET", "/window", &Value::Null)?;
        let made = self.ask("POST", "/window/new", &json!({"type": "tab"}))?;
        self.to_tab(made["handle"].as_str().context("no tab")?)?;
        Ok(before.as_str().context("no tab")?.to_owned())
    }

    /// Activates a tab.
    pub fn to_tab(&self, tab: &str) -> Result<()> {
        self.ask("POST", "/window", &json!({"handle": tab}))?;
        self.dev_tools("Page.bringToFront", &json!({})).map(drop)
    }

    /// Sets the viewport size.
    pub fn resize(&self, width: u32, height: u32) -> Result<()> {
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.dev_tools("Emulation.setDeviceMetricsOverride", &size).map(drop)
    }

    /// Sets the preferred color scheme, `dark` or `light`.
    pub fn prefer(&self, scheme: &str) -> Result<()> {
        let wanted = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.dev_tools("Emulation.setEmulatedMedia", &wanted).map(drop)
    }

    /// Returns a Chromium performance metric by name, as seconds, bytes or a count.
    pub fn metric(&self, name: &str) -> Result<f64> {
        self.metrics()?.remove(name).with_context(|| format!("no `{name}`"))
    }

    /// Returns all Chromium performance metrics, counted from the first call. Durations are CPU
    /// time, so other load on the machine does not affect them.
    pub fn metrics(&self) -> Result<BTreeMap<String, f64>> {
        self.dev_tools("Performance.enable", &json!({"timeDomain": "threadTicks"}))?;
        let all = self.dev_tools("Performance.getMetrics", &json!({}))?;
        let all = all["metrics"].as_array().into_iter().flatten();
        let figure = |it: &Value| Some((it["name"].as_str()?.to_owned(), it["value"].as_f64()?));
        Ok(all.filter_map(figure).collect())
    }

    /// Runs the garbage collector, so that memory readings are comparable.
    pub fn collect_garbage(&self) -> Result<()> {
        self.dev_tools("HeapProfiler.collectGarbage", &json!({})).map(drop)
    }

    fn dev_tools(&self, command: &str, parameters: &Value) -> Result<Value> {
        self.ask("POST", "/goog/cdp/execute", &json!({"cmd": command, "params": parameters}))
    }

    /// Takes a screenshot and returns its path. Set `SMR_PICTURES` to a directory to keep it after
    /// the test.
    pub fn screenshot(&self, name: &str) -> Result<PathBuf> {
        let folder =
            std::env::var_os("SMR_PICTURES").map_or_else(|| self.pictures.clone(), Into::into);
        let path = folder.join(format!("{name}.png"));
        let picture = self.ask("GET", "/screenshot", &Value::Null)?;
        fs::write(&path, STANDARD.decode(picture.as_str().unwrap_or_default())?)?;
        Ok(path)
    }

    /// Takes a screenshot named after the test's thread.
    fn picture_of_failure(&self) -> Result<PathBuf> {
        let test = thread::current().name().unwrap_or("main").replace("::", "-");
        self.screenshot(&format!("failure-{test}"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if thread::panicking()
            && let Ok(path) = self.picture_of_failure()
        {
            eprintln!("picture: {}", path.display());
        }
        // The profile is in the lab directory, so the lab kills any leftover processes.
        let _ = self.ask("DELETE", "", &Value::Null);
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
