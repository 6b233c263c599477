//! The charts draw only what was measured, under a steady load of 40 reads and 20 writes a second.

use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::StreamExt as _;
use kvclient::{Client, Config, Options, PutOptions};
use kvnode_runtime::clock;
use testkit::wait::within;

use super::contact::sign_in;
use super::{Browser, LocalTestCluster, open_dashboard};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Returns the lines of the reads, each as its points: `[value, whether it is in a shaded stretch]`.
const READ_LINES: &str = r"(() => {
    const numbers = (text) => text.match(/[\d.]+/g).map(Number);
    const path = (kind) => document.querySelector(`#rates path.${kind}`).getAttribute('d').split('M').slice(1);
    const most = parseFloat(document.querySelector('#rates .most').textContent);
    const isShaded = (x) => path('shade').map(numbers).some(([from, , to]) => from < x && x <= to);
    const point = ([x, y]) => [(118 - y) / 116 * most, isShaded(x)];
    return path('one').map((line) => line.split('L').slice(1).map(numbers).map(point));
})()";

struct SteadyLoad {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SteadyLoad {
    fn start(local: &LocalTestCluster, token: &str) -> Self {
        let (endpoints, ca_pem, _) = local.credentials();
        // A request that waited out an outage would raise the rate afterwards.
        let timeout = Duration::from_secs(1);
        let config = Config { timeout, ..Config::new(endpoints, ca_pem, Some(token.trim().to_owned())) };
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);

        let send = async move {
            let client = Client::new(&config).expect("a client");
            let start = clock::monotonic_now();
            let wait = |number: u32| async move {
                clock::sleep_until(start + number * Duration::from_secs(1) / 60).await;
                number as usize
            };
            let numbers = futures_util::stream::iter((0..).take_while(|_| !stop.load(Ordering::Relaxed))).then(wait);
            numbers.for_each_concurrent(None, |number| send_one(client.preferring(number / 3), number)).await;
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        Self { is_stopped, thread: Some(std::thread::spawn(move || runtime.block_on(send))) }
    }
}

async fn send_one(client: Client, number: usize) {
    let key = format!("key{}", number % 100);
    if number.is_multiple_of(3) {
        drop(client.put(key.as_bytes(), "value".into(), &PutOptions::default()).await);
    } else {
        drop(client.get(key.as_bytes(), Options::default()).await);
    }
}

impl Drop for SteadyLoad {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn read_lines(browser: &mut Browser) -> Vec<Vec<(f64, bool)>> {
    serde_json::from_value(browser.evaluate(READ_LINES)).expect("lines")
}

/// Waits until the legend has these rates of reads, writes, failures and refusals, give or take a tenth.
#[track_caller]
fn wait_for_rates(browser: &mut Browser, expected: [f64; 4]) {
    testkit::wait::until(TIMEOUT, || {
        let legend = browser.visible("#rates figcaption b");
        let rates: Vec<f64> = legend.split('|').filter_map(|rate| rate.strip_suffix("/s")?.parse().ok()).collect();
        let is_near = |(rate, expected): (&f64, f64)| (rate - expected).abs() <= expected / 10.0;
        (rates.len() == 4 && rates.iter().zip(expected).all(is_near)).then_some(()).ok_or(legend)
    });
}

#[test]
#[ignore = "deep: page"]
fn an_outage_marks_the_data_as_old_and_leaves_a_gap() {
    let local = LocalTestCluster::with_six_nodes();
    let _load = SteadyLoad::start(&local, &local.credentials().2);
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    wait_for_rates(&mut browser, [40.0, 20.0, 0.0, 0.0]);
    within(TIMEOUT, "the chart has a line", || read_lines(&mut browser).concat().len() > 5);

    local.kill(local.pids().values());
    browser.wait_for("#word", "No response");
    let freshness = browser.visible("#freshness");
    let time = freshness.strip_prefix("last response at ").expect("a time");
    let line_ends = "document.querySelector('#rates path.one').getAttribute('d').split('L').at(-1).split(' ')[0]";
    within(TIMEOUT, "the line moves away from the present", || browser.evaluate(&format!("{line_ends} < 450")) == true);

    assert!(browser.visible("#freshness") == freshness && browser.visible("#old").contains(time));
    assert_eq!(browser.evaluate("document.querySelectorAll('article:not([data-tone=unknown])').length"), 0);
    assert!(browser.visible(".node .state").split('|').all(|state| state.starts_with("was ")));
    assert_eq!(browser.visible("figcaption b"), ["–"; 6].join("|"));
    assert!(!browser.visible("#zones").contains("/s") && browser.title() == "No response – local");
    browser.save_screenshots("stale");

    let lines = read_lines(&mut browser).len();
    local.succeeds("cluster up");
    wait_for_rates(&mut browser, [40.0, 20.0, 0.0, 0.0]);
    assert!(read_lines(&mut browser).len() > lines && browser.visible("#old").is_empty());
    browser.save_screenshots("gap");
}

#[test]
#[ignore = "deep: page"]
fn the_history_after_a_restart_is_right_or_marked_as_incomplete() {
    let local = LocalTestCluster::with_six_nodes();
    let _load = SteadyLoad::start(&local, &local.credentials().2);
    let (_dashboard, mut browser) = open_dashboard(&local, "");

    for roll in ["rolling-restart --yes --node b1", "rolling-restart --yes"] {
        within(TIMEOUT, "the nodes remember two steps", || {
            browser.reload();
            read_lines(&mut browser).concat().iter().filter(|(_, is_shaded)| !is_shaded).count() >= 2
        });
        local.succeeds(roll);

        let mut shaded = 0;
        within(TIMEOUT, "the history is complete again", || {
            browser.reload();
            let (incomplete, complete): (Vec<_>, Vec<_>) =
                read_lines(&mut browser).concat().into_iter().partition(|it| it.1);
            assert!(complete.iter().all(|(reads, _)| (36.0..44.0).contains(reads)), "{roll}: {complete:?}");
            shaded += incomplete.len();
            complete.len() >= 2
        });
        assert!(shaded > 0, "{roll}");
        browser.save_screenshots("incomplete");
    }
}

#[test]
#[ignore = "deep: page"]
fn refusals_are_a_series_of_their_own() {
    let local = LocalTestCluster::started();
    let _load = SteadyLoad::start(&local, &local.succeeds("-q token create app --role write"));
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    wait_for_rates(&mut browser, [40.0, 20.0, 0.0, 0.0]);

    local.succeeds("token update app --allow read");
    wait_for_rates(&mut browser, [40.0, 0.0, 0.0, 20.0]);
    local.succeeds("token revoke app");
    wait_for_rates(&mut browser, [0.0, 0.0, 0.0, 60.0]);
    browser.wait_for("#latencies figcaption", "p99 –");
    assert_eq!(browser.visible("#word"), "Healthy");

    within(TIMEOUT, "the nodes' history has the refusals too", || {
        browser.reload();
        browser.visible("#rates figcaption b").starts_with("0/s|0/s|0/s|6")
    });
}

/// The manual's haproxy in front of a cluster.
struct Haproxy {
    process: Child,
    address: String,
}

impl Haproxy {
    fn start(local: &LocalTestCluster) -> Self {
        let (endpoints, ca_pem, _) = local.credentials();
        std::fs::write(local.path("haproxy-ca.pem"), ca_pem).expect("written");
        let address =
            std::net::TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a port").to_string();

        let mut text = include_str!("../../../../../docs/operations/load-balancers/haproxy.cfg")
            .replace("10.0.0.10:443 ssl crt /etc/haproxy/kvstore.pem alpn h2,http/1.1", &address)
            .replace("/etc/haproxy/ca.pem", &local.path("haproxy-ca.pem").to_string_lossy());
        for (index, endpoint) in endpoints.iter().enumerate() {
            text = text.replace(&format!("10.0.{}.11:8080", index + 1), endpoint.trim_start_matches("https://"));
        }
        std::fs::write(local.path("haproxy.cfg"), text).expect("written");

        let process = Command::new("haproxy").arg("-f").arg(local.path("haproxy.cfg")).spawn().expect("haproxy starts");
        within(TIMEOUT, "haproxy listens", || std::net::TcpStream::connect(&address).is_ok());
        Self { process, address }
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
#[ignore = "deep: page"]
fn behind_a_load_balancer_the_rate_stays_that_of_one_node() {
    let local = LocalTestCluster::started();
    // The nodes' counters then differ by far more than any of them grows between two samples.
    local.succeeds(&format!("bench --endpoint {} --duration 2s", local.credentials().0[0]));
    let _load = SteadyLoad::start(&local, &local.credentials().2);
    let haproxy = Haproxy::start(&local);
    let mut browser = Browser::started(&local.path("browser"));
    browser.open(&format!("http://{}/ui/", haproxy.address));
    sign_in(&mut browser, &local.credentials().2);
    browser.wait_for("#rates h3", "Rate of ");
    let title = browser.text("#rates h3");

    let mut samples = std::collections::BTreeSet::new();
    within(TIMEOUT, "the page has taken several samples", || {
        if let Some(rate) = browser.text("#rates figcaption b").strip_suffix("/s") {
            assert!((0.0..=44.0).contains(&rate.parse::<f64>().expect("a rate")), "{rate}");
            samples.insert(browser.text("#freshness"));
        }
        assert_eq!(browser.text("#rates h3"), title);
        samples.len() >= 6
    });

    local.kill([&local.pids()[title.trim_start_matches("Rate of ")]]);
    browser.wait_for("#word", "Degraded");
    assert_ne!(browser.text("#rates h3"), title);
}
