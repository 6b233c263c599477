//! Drives Chromium by the DevTools protocol over `--remote-debugging-pipe`, as NUL-terminated JSON.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::wait;

const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Chromium reads the pipe from fd 3 and writes to fd 4. `timeout` stops it if it hangs.
const BROWSER: &str = "exec timeout --foreground 600 chromium \"$@\" 3<&0 4>&1 >/dev/null 2>&1";

pub(super) struct Browser {
    child: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    session: Option<String>,
    calls: u64,
    events: Vec<Value>,
}

impl Browser {
    /// Starts a browser with one blank tab.
    pub(super) fn started(profile: &Path) -> Self {
        let profile = format!("--user-data-dir={}", profile.display());
        let quiet = ["--no-first-run", "--disable-background-networking", "--disable-component-update"];
        let mut command = Command::new("sh");
        command.args([
            "-c",
            BROWSER,
            "chromium",
            "--headless=new",
            "--no-sandbox",
            "--remote-debugging-pipe",
            &profile,
        ]);
        // A node's own page has a certificate of the test's CA.
        command.arg("--ignore-certificate-errors");
        command.args(quiet).arg("about:blank").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("sh runs");
        let (to, from) = (child.stdin.take().expect("piped"), BufReader::new(child.stdout.take().expect("piped")));
        let mut browser = Self { child, to, from, session: None, calls: 0, events: Vec::new() };
        let targets = browser.call("Target.getTargets", &json!({}));
        let page = targets["targetInfos"].as_array().expect("targets").iter().find(|one| one["type"] == "page");
        let target = json!({ "targetId": page.expect("a page")["targetId"], "flatten": true });
        let attached = browser.call("Target.attachToTarget", &target);
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), &json!({}));
        }
        browser
    }

    pub(super) fn call(&mut self, method: &str, parameters: &Value) -> Value {
        let response = self.send(method, parameters);
        assert!(response["error"].is_null(), "{method}: {response}");
        response["result"].clone()
    }

    /// Sends a DevTools command and returns the raw response, which may be an error.
    fn send(&mut self, method: &str, parameters: &Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            call["sessionId"] = json!(session);
        }
        write!(self.to, "{call}\0").expect("the browser runs (Debian's package chromium)");
        loop {
            let mut text = Vec::new();
            self.from.read_until(0, &mut text).expect("the browser answers");
            assert_eq!(text.pop(), Some(0), "the browser ended (is Debian's package chromium there?)");
            let message: Value = serde_json::from_slice(&text).expect("JSON");
            if message["id"] == self.calls {
                return message;
            }
            self.events.push(message);
        }
    }

    /// Evaluates a JavaScript expression. Returns null while the browser is navigating.
    pub(super) fn evaluate(&mut self, expression: &str) -> Value {
        let request = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let response = self.send("Runtime.evaluate", &request)["result"].take();
        assert!(response["exceptionDetails"].is_null(), "{expression}: {response}");
        response["result"]["value"].clone()
    }

    /// Returns the text of the first element that matches `selector`, or an empty string.
    pub(super) fn text(&mut self, selector: &str) -> String {
        let text = self.evaluate(&format!("document.querySelector({})?.textContent", json!(selector)));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Returns the text that a reader sees in the elements that match `selector`.
    pub(super) fn visible(&mut self, selector: &str) -> String {
        let elements = format!("[...document.querySelectorAll({})]", json!(selector));
        let text =
            self.evaluate(&format!("{elements}.filter(it => it.checkVisibility()).map(it => it.innerText).join('|')"));
        text.as_str().unwrap_or_default().to_owned()
    }

    #[track_caller]
    pub(super) fn wait_for(&mut self, selector: &str, expected: &str) {
        wait::until(PAGE_TIMEOUT, || {
            let is_shown = self.visible(selector).contains(expected);
            is_shown.then_some(()).ok_or_else(|| format!("{selector} lacks {expected:?}: {}", self.visible("body")))
        });
    }

    /// Loads a page, and waits until it has drawn the result of its first request.
    pub(super) fn open(&mut self, url: &str) {
        self.evaluate("window.isOld = true");
        self.call("Page.navigate", &json!({ "url": url }));
        let is_drawn = "!window.isOld && !['loading', undefined].includes(document.body?.dataset.state)";
        wait::within(PAGE_TIMEOUT, "the dashboard is drawn", || self.evaluate(is_drawn) == true);
    }

    pub(super) fn reload(&mut self) {
        let url = self.evaluate("location.href");
        self.open(url.as_str().expect("an address"));
    }

    pub(super) fn title(&mut self) -> String {
        self.evaluate("document.title").as_str().expect("a title").to_owned()
    }

    /// Saves a light and a dark screenshot in the directory that `KVSTORE_SCREENSHOTS` names, if it is set.
    pub(super) fn save_screenshots(&mut self, name: &str) {
        let Some(dir) = std::env::var_os("KVSTORE_SCREENSHOTS") else { return };
        let size = json!({ "width": 1200, "height": 1500, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        for scheme in ["light", "dark"] {
            let features = [("prefers-color-scheme", scheme), ("prefers-reduced-motion", "reduce")];
            let features = features.map(|(name, value)| json!({ "name": name, "value": value }));
            self.call("Emulation.setEmulatedMedia", &json!({ "features": features }));
            let image = self.call("Page.captureScreenshot", &json!({}));
            let image = STANDARD.decode(image["data"].as_str().expect("an image")).expect("base64");
            std::fs::write(Path::new(&dir).join(format!("{name}-{scheme}.png")), image).expect("written");
        }
    }

    /// Returns console messages, exceptions, and requests to anywhere but `address`.
    pub(super) fn problems(&self, address: &str) -> Vec<&Value> {
        let is_trouble = |event: &&Value| match event["method"].as_str().unwrap_or_default() {
            "Log.entryAdded" | "Runtime.exceptionThrown" | "Runtime.consoleAPICalled" => true,
            "Network.requestWillBeSent" => {
                !event["params"]["request"]["url"].as_str().is_some_and(|url| url.starts_with(address))
            }
            _ => false,
        };
        self.events.iter().filter(is_trouble).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The child is `timeout`, which forwards SIGTERM to the browser.
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).unwrap_or(i32::MAX));
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).ok();
        self.child.wait().ok();
    }
}
