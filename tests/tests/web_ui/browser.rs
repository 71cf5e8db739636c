//! A headless Chromium, driven through `chromedriver` (W3C WebDriver), which is looked for on the `PATH`.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::node::Node;
use cluster_tests::wait::{wait_for_slowly, wait_until};
use cluster_tests::{http, processes};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

/// The browser talks to the cluster under test and to nobody else.
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/// The key under which WebDriver names an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

pub(crate) const TAB: &str = "\u{e004}";
pub(crate) const ENTER: &str = "\u{e007}";

pub(crate) struct Browser {
    driver: Node,
    port: u16,
    /// What the paths of commands begin with.
    session: String,
}

impl Browser {
    pub(crate) fn start(cluster: &Cluster) -> Result<Browser> {
        let (port, folder) = (local_cluster::ports::free_port(), cluster.folder());
        let mut driver = Node::new(
            "chromedriver",
            "chromedriver",
            vec![format!("--port={port}")],
            folder.join("chromedriver.log"),
        )
        .env("TMPDIR", folder.display().to_string());
        driver
            .start()
            .context("these tests need the packages chromium and chromium-driver")?;
        wait_until("chromedriver listens", PATIENCE, || {
            Ok(http::get(port, "/status", PATIENCE)?.status == 200)
        })?;
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--user-data-dir={}", folder.join("chromium").display()));
        if nix::unistd::geteuid().is_root() {
            flags.push("--no-sandbox".to_owned());
        }
        let mut browser = Browser {
            driver,
            port,
            session: "/session".to_owned(),
        };
        let wanted = json!({"goog:chromeOptions": {"args": flags}, "goog:loggingPrefs": {"browser": "SEVERE"}});
        let session = browser.post("", json!({"capabilities": {"alwaysMatch": wanted}}))?;
        browser.session = format!("/session/{}", session["sessionId"].as_str().context("no session")?);
        browser.resize(1200, 800)?;
        Ok(browser)
    }

    fn post(&self, command: &str, body: Value) -> Result<Value> {
        let (path, headers) = (
            format!("{}{command}", self.session),
            [("Content-Type", "application/json")],
        );
        let answer = http::request(
            self.port,
            "POST",
            &path,
            &headers,
            body.to_string().as_bytes(),
            2 * PATIENCE,
        )
        .with_context(|| format!("{command} {body}"))?;
        let value = answer.json()?["value"].take();
        ensure!(answer.status == 200, "{command} {body}: {}", value["message"]);
        Ok(value)
    }

    fn devtools(&self, command: &str, parameters: Value) -> Result<Value> {
        self.post("/goog/cdp/execute", json!({"cmd": command, "params": parameters}))
    }

    pub(crate) fn open(&self, port: u16, path: &str) -> Result<()> {
        self.post("/url", json!({"url": format!("http://127.0.0.1:{port}{path}")}))
            .map(drop)
    }

    pub(crate) fn evaluate(&self, expression: &str) -> Result<Value> {
        self.post(
            "/execute/sync",
            json!({"script": format!("return {expression}"), "args": []}),
        )
    }

    /// Waits until the first element that matches the CSS selector shows these words; returns all that it shows.
    pub(crate) fn sees(&self, selector: &str, words: &str) -> Result<String> {
        wait_for_slowly(&format!("{selector} shows {words:?}"), PATIENCE, || {
            let text = self.evaluate(&format!("document.querySelector({})?.innerText", json!(selector)))?;
            let found = text.as_str().filter(|text| text.contains(words));
            ensure!(
                found.is_some(),
                "the page shows {}",
                self.evaluate("document.body.innerText")?
            );
            Ok(found.map(str::to_owned))
        })
    }

    /// Tries until it works: a live update may replace an element between finding and using it.
    fn act(&self, xpath: &str, command: &str, body: &Value) -> Result<()> {
        wait_for_slowly(&format!("{command} of {xpath}"), PATIENCE, || {
            let element = self.post("/element", json!({"using": "xpath", "value": xpath}))?;
            let id = element[ELEMENT].as_str().context("no element")?;
            self.post(&format!("/element/{id}/{command}"), body.clone())
                .map(|_| Some(()))
        })
    }

    /// Clicks the first link or button with this text.
    pub(crate) fn push(&self, text: &str) -> Result<()> {
        self.act(
            &format!("(//a | //button)[normalize-space() = '{text}']"),
            "click",
            &json!({}),
        )
    }

    /// The same, and waits for the page that it leads to.
    pub(crate) fn click(&self, text: &str) -> Result<()> {
        self.leaving(|| self.push(text))
    }

    /// Does something that leads to another page, and waits for that.
    pub(crate) fn leaving(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        self.evaluate("window.isLeft = true")?;
        action()?;
        wait_until("the next page is there", PATIENCE, || {
            Ok(self.evaluate("!window.isLeft && document.readyState == 'complete'")? == true)
        })
    }

    pub(crate) fn fill(&self, field: &str, text: &str) -> Result<()> {
        let input = format!("//input[@name = '{field}']");
        self.act(&input, "clear", &json!({}))?;
        self.act(&input, "value", &json!({"text": text}))
    }

    pub(crate) fn press(&self, keys: &[&str]) -> Result<()> {
        let strokes = keys
            .iter()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key})));
        self.post(
            "/actions",
            json!({"actions": [{"type": "key", "id": "keys", "actions": Value::from_iter(strokes)}]}),
        )
        .map(drop)
    }

    pub(crate) fn resize(&self, width: u64, height: u64) -> Result<()> {
        let screen = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", screen).map(drop)
    }

    /// `light` or `dark`.
    pub(crate) fn prefer(&self, scheme: &str) -> Result<()> {
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        )
        .map(drop)
    }

    pub(crate) fn allow_scripts(&self, are_allowed: bool) -> Result<()> {
        self.devtools("Emulation.setScriptExecutionDisabled", json!({"value": !are_allowed}))
            .map(drop)
    }

    /// The whole page as PNG.
    pub(crate) fn screenshot(&self) -> Result<Vec<u8>> {
        let clip = self.evaluate("{x: 0, y: 0, scale: 1, width: innerWidth, height: document.body.offsetHeight}")?;
        let shot = self.devtools(
            "Page.captureScreenshot",
            json!({"clip": clip, "captureBeyondViewport": true}),
        )?;
        Ok(BASE64_STANDARD.decode(shot["data"].as_str().context("no picture")?)?)
    }

    /// Fails if a script has thrown, or the content security policy has had to stop something.
    pub(crate) fn check_console(&self) -> Result<()> {
        let log = self.post("/se/log", json!({"type": "browser"}))?;
        let errors: Vec<_> = log
            .as_array()
            .context("no log")?
            .iter()
            .filter(|entry| entry["source"] != "network")
            .collect();
        ensure!(errors.is_empty(), "{errors:#?}");
        Ok(())
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        for pid in self.driver.pid().map(processes::descendants).unwrap_or_default() {
            // It may have ended with its parent.
            processes::signal(pid, Signal::SIGKILL).ok();
        }
    }
}
