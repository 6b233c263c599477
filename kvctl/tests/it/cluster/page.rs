//! The dashboard in a real browser shows cluster events promptly, with no errors and no external requests.
//!
//! Chromium is driven by the DevTools protocol over `--remote-debugging-pipe`, as NUL-terminated JSON. The test needs
//! Debian's `chromium` package and runs in `make test-deep PARTS=page`.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::{Value, json};
use testkit::wait::eventually;

use super::dashboard::DashboardProcess;
use super::local::LocalTestCluster;

/// The time within which the dashboard must show a killed node.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(10);
/// Chromium reads the pipe from fd 3 and writes to fd 4. `timeout` stops it if it hangs.
const BROWSER: &str = "exec timeout --foreground 300 chromium \"$@\" 3<&0 4>&1 >/dev/null 2>&1";

struct Browser {
    child: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    session: Option<String>,
    calls: u64,
    events: Vec<Value>,
}

impl Browser {
    /// Starts a browser with one blank tab.
    fn started(profile: &Path) -> Self {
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

    fn call(&mut self, method: &str, parameters: &Value) -> Value {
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
    fn evaluate(&mut self, expression: &str) -> Value {
        let request = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let response = self.send("Runtime.evaluate", &request)["result"].take();
        assert!(response["exceptionDetails"].is_null(), "{expression}: {response}");
        response["result"]["value"].clone()
    }

    /// Returns the text of the first element that matches `selector`, or an empty string.
    fn text(&mut self, selector: &str) -> String {
        let text = self.evaluate(&format!("document.querySelector({})?.textContent", json!(selector)));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Returns console messages, exceptions, and requests to anywhere but `address`.
    fn problems(&self, address: &str) -> Vec<&Value> {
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

#[test]
#[ignore = "deep: page"]
fn browser_dashboard_follows_failures_restarts_and_resizes() {
    let local = LocalTestCluster::started();
    let dashboard = DashboardProcess::start(&local);
    local.succeeds("rolling-restart --yes --node c1");
    let mut browser = Browser::started(&local.path("browser"));
    browser.call("Page.navigate", &json!({ "url": dashboard.link }));
    let word = "document.getElementById('word')?.textContent";
    let tone = "document.querySelector('article[aria-label=b1]')?.dataset.tone";
    eventually("the page is there", || browser.evaluate(word) == "Healthy" && browser.evaluate(tone) == "good");

    assert!(browser.text("#events").contains("c1 was restarted"), "it happened before the page was opened");
    let card = browser.text("article[aria-label=b1]");
    assert!(card.contains("127.0.2.1:") && card.contains("Free disk") && !card.contains("Free disk–"), "{card}");
    assert_eq!(browser.evaluate(include_str!("page.js")), json!([]), "what the page says of clusters that are made up");
    let killed = clock::monotonic_now();
    local.kill([&local.pids()["b1"]]);
    eventually("the killed node is red", || browser.evaluate(tone) == "bad");
    assert!(killed.elapsed() < MAX_DETECTION_TIME, "{:?}", killed.elapsed());
    assert_eq!(browser.evaluate(word), "Degraded");
    assert_eq!(browser.text("#conditions code"), "kvctl cluster up");
    local.succeeds("cluster up");
    eventually("it is back", || browser.evaluate(word) == "Healthy");
    eventually("its return is an event", || browser.text("#events").contains("b1 is back"));

    let events = "document.getElementById('events').textContent";
    let mut shown = |text: &str| browser.evaluate(events).as_str().is_some_and(|events| events.contains(text));
    local.succeeds("rolling-restart --yes");
    for node in ["a1", "c1"] {
        eventually("the roll is followed", || {
            ["was restarted", "was started"].iter().any(|it| shown(&format!("{node} {it}")))
        });
    }
    local.succeeds("cluster up --nodes-per-zone 2");
    eventually("the change of the ring is followed", || shown("added ") && shown("ring change complete"));
    let good = "document.querySelectorAll('article[data-tone=good]').length";
    eventually("six nodes are well", || browser.evaluate(word) == "Healthy" && browser.evaluate(good) == 6);
    eventually("a new node has a rate", || browser.text("article[aria-label=b2] dd").ends_with("/s"));

    let key = "<script>document.title='gone'</script>";
    local.succeeds(&format!("-q kv put {key} value"));
    let request = format!("document.getElementById('key').value = {}", json!(key));
    browser.evaluate(&request);
    browser.evaluate("document.getElementById('key-form').requestSubmit()");
    eventually("the key is found", || {
        browser.evaluate("document.querySelectorAll('#key-answer tbody tr').length") == 3
    });
    assert_eq!(browser.evaluate("document.querySelector('#key-answer code').textContent"), key);
    assert_eq!(browser.evaluate("document.scripts.length"), 1, "a key is text");

    let tree = browser.call("Accessibility.getFullAXTree", &json!({}));
    let used = ["button", "textbox", "link"];
    let nodes = tree["nodes"].as_array().expect("nodes").iter();
    let nodes: Vec<_> = nodes.filter(|node| used.iter().any(|role| node["role"]["value"] == *role)).collect();
    assert!(nodes.len() >= 2, "{nodes:?}");
    let nameless = nodes.iter().find(|node| node["name"]["value"].as_str().is_none_or(str::is_empty));
    assert!(nameless.is_none(), "{nameless:?}");

    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", &phone);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), 360, "nothing stands beside the screen");
    assert_eq!(browser.problems(dashboard.address()), Vec::<&Value>::new());
}
