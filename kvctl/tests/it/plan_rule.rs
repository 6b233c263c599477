//! Tests the rule of `cluster plan` on pairs of specifications, for any provider.
//!
//! - After a plan that exits with 0, `up` changes nothing. After one that exits with 10, `up` makes the listed changes, and
//!   the next plan is empty.
//! - `plan --out` and `up --plan` end in the same state as `up -f`, also if that run is interrupted.
//! - If the file or the cluster changes between the two, nothing unreviewed happens.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value};
use testkit::run::KvctlRun;

const PLAN: &str = "cluster plan -f cluster.yaml --prune-tokens";
const CASES_PER_PAIR: usize = 6;
const HASHES: [&str; 3] = ["{a}", "{b}", "{c}"];

/// Some keys of cluster.yaml, before and after a change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyCase {
    pub(crate) before: &'static str,
    pub(crate) after: &'static str,
    pub(crate) kind: CaseKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CaseKind {
    /// It can be combined with any case that has other keys.
    Combined,
    Alone,
    /// `up` must refuse it, or take it for another cluster.
    Refused,
}

pub(crate) const fn case(before: &'static str, after: &'static str) -> KeyCase {
    KeyCase { before, after, kind: CaseKind::Combined }
}

pub(crate) const fn alone(before: &'static str, after: &'static str) -> KeyCase {
    KeyCase { before, after, kind: CaseKind::Alone }
}

pub(crate) const fn refused(before: &'static str, after: &'static str) -> KeyCase {
    KeyCase { before, after, kind: CaseKind::Refused }
}

/// The cases of the keys that every provider has.
pub(crate) const COMMON_CASES: [KeyCase; 9] = [
    case("", concat!("version: ", env!("CARGO_PKG_VERSION"))),
    case("", "engine: fjall"),
    case("", "accept_zone_outage: true"),
    case("", "certificate_days: 90"),
    case("node_settings: {hint-age: 1h}", "node_settings: {cache-size: 64MiB}"),
    case(
        "tokens: [{name: shop, hash: '{a}', allow: ['read:shop/']}, {name: old, hash: '{b}', allow: [read]}]",
        "tokens: [{name: shop, hash: '{a}', allow: ['write:shop/'], expires: 2040-01-01, rate: 50, pacing: 'off'},
                  {name: new, hash: '{c}', allow: [read]}]",
    ),
    refused("", "replicas: 1"),
    refused("", "partitions: 32"),
    refused("", "version: 0.9.0"),
];

/// A running cluster, which a test can observe without the plan's help.
pub(crate) trait PlannedCluster: Sized {
    const PROVIDER: &str;
    /// The keys that every specification has, unless a case sets them.
    const BASE: &str;
    type State: PartialEq + std::fmt::Debug;

    fn cases() -> Vec<KeyCase>;

    /// Creates a cluster. Returns `None` if this machine cannot.
    fn start(spec: &str) -> Option<Self>;

    fn write_spec(&self, spec: &str);

    fn run(&self, line: &str) -> KvctlRun;

    /// Runs a command, and may kill it at a random point.
    fn run_until_killed(&self, line: &str, seed: u64);

    /// Returns what two clusters of one specification have in common.
    fn state(&self) -> Self::State;

    /// Changes the cluster behind kvctl's back, in a way that `up` repairs.
    fn drift(&self);

    /// Runs a command, and asserts that it has made the `listed` changes and no others.
    fn run_checked(&self, line: &str, listed: &[Value]) -> KvctlRun;
}

fn parse(yaml: &str) -> Map<String, Value> {
    match infra::spec::read_yaml(yaml) {
        Some(Value::Object(keys)) => keys,
        _ if yaml.is_empty() => Map::new(),
        _ => panic!("not a mapping: {yaml}"),
    }
}

fn flatten(path: &str, value: &Value, values: &mut BTreeMap<String, Vec<Value>>) {
    values.entry(path.to_owned()).or_default().push(value.clone());
    let items = value.as_array().into_iter().flatten().filter_map(Value::as_object).map(|item| ("[].", item));
    for (separator, fields) in items.chain(value.as_object().map(|fields| (".", fields))) {
        fields.iter().for_each(|(key, value)| flatten(&format!("{path}{separator}{key}"), value, values));
    }
}

fn list_schema_keys(schema: &Value, prefix: &str) -> Vec<String> {
    let below = |(key, inner): (&String, &Value)| {
        let mut keys = vec![format!("{prefix}{key}")];
        keys.extend(list_schema_keys(inner, &format!("{prefix}{key}.")));
        keys.extend(list_schema_keys(&inner["items"], &format!("{prefix}{key}[].")));
        keys
    };
    schema["properties"].as_object().into_iter().flatten().flat_map(below).collect()
}

/// Asserts that some case gives each key of the provider's schema another value.
pub(crate) fn assert_every_key_has_a_case<C: PlannedCluster>() {
    let mut varied = BTreeSet::new();
    for case in C::cases() {
        let [before, after] = [case.before, case.after].map(|yaml| {
            let mut values = BTreeMap::new();
            parse(yaml).iter().for_each(|(key, value)| flatten(key, value, &mut values));
            values
        });
        varied.extend(before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key)).cloned());
    }

    let schema: Value = serde_json::from_str(&infra::spec::schema()).expect("JSON");
    let mut branches = schema["allOf"].as_array().into_iter().flatten();
    let branch = branches.find(|it| it["if"]["properties"]["provider"]["const"] == C::PROVIDER).expect("a provider");
    let mut keys = list_schema_keys(&branch["then"], "");
    assert!(keys.len() > 20, "{keys:?}");
    // All settings take one path through kvctl, which does not know their meaning.
    keys.retain(|key| !varied.contains(key) && !key.starts_with("node_settings."));
    assert_eq!(keys, [""; 0], "these keys have no case");
}

/// Deals all cases out to pairs, so that no two cases of a pair have a key in common.
fn deal<C: PlannedCluster>(seed: u64) -> Vec<Vec<KeyCase>> {
    let mut cases = C::cases();
    cases.shuffle(&mut StdRng::seed_from_u64(seed));
    let keys =
        |case: &KeyCase| BTreeSet::from_iter(parse(case.before).into_iter().chain(parse(case.after)).map(|it| it.0));

    let mut pairs: Vec<Vec<KeyCase>> = Vec::new();
    for case in cases {
        let fits = |pair: &&mut Vec<KeyCase>| match case.kind {
            CaseKind::Alone => false,
            // One cluster serves all refusals that start from the same keys.
            CaseKind::Refused => pair[0].kind == case.kind && pair[0].before == case.before,
            CaseKind::Combined => {
                let is_apart = |other: &KeyCase| other.kind == case.kind && keys(other).is_disjoint(&keys(&case));
                pair.len() < CASES_PER_PAIR && pair.iter().all(is_apart)
            }
        };
        match pairs.iter_mut().find(fits) {
            Some(pair) => pair.push(case),
            None => pairs.push(vec![case]),
        }
    }
    pairs
}

fn render<C: PlannedCluster>(fragments: impl IntoIterator<Item = &'static str>) -> String {
    let mut keys = parse(&format!("provider: {}\npartitions: 16\ntokens: []\n{}", C::PROVIDER, C::BASE));
    fragments.into_iter().for_each(|fragment| keys.extend(parse(fragment)));
    let with_hash = |text: String, hash: &&str| text.replace(hash, &hash[1..2].repeat(64));
    HASHES.iter().fold(Value::Object(keys).to_string(), with_hash)
}

/// Checks the chosen pairs of a seeded deal. A pair takes a minute, so one failure does not hide the others.
/// `KVSTORE_PAIR` repeats only the pair with that seed.
pub(crate) fn check_pairs<C: PlannedCluster>(is_chosen: impl Fn(&[KeyCase]) -> bool) {
    let first_seed = testkit::search::first_seed();
    let only_pair: Option<u64> = std::env::var("KVSTORE_PAIR").ok().map(|seed| seed.parse().expect("a seed"));
    let pairs = (first_seed..).zip(deal::<C>(first_seed));

    let mut failed = Vec::new();
    for (seed, cases) in pairs.filter(|(seed, cases)| is_chosen(cases) && only_pair.is_none_or(|only| only == *seed)) {
        if std::panic::catch_unwind(|| check_pair::<C>(&cases, seed)).is_err() {
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "the pairs with the seeds {failed:?} have failed");
}

/// Checks the rule for one pair. Each seed chooses whether there is drift, and where a run is interrupted.
#[expect(clippy::print_stderr, reason = "a failure must name its pair and its seed")]
pub(crate) fn check_pair<C: PlannedCluster>(cases: &[KeyCase], seed: u64) {
    eprintln!("=== seed {seed}: {cases:#?}");
    let before = render::<C>(cases.iter().map(|case| case.before));
    let Some(cluster) = C::start(&before) else { return };
    assert_idle(&cluster);
    if cases[0].kind == CaseKind::Refused {
        return cases.iter().for_each(|case| assert_refused(&cluster, &render::<C>([case.after])));
    }

    let mut random = StdRng::seed_from_u64(seed);
    let after = render::<C>(cases.iter().map(|case| case.after));
    if random.random_bool(0.5) {
        cluster.drift();
    }
    cluster.write_spec(&after);
    let (changes, consent) = plan(&cluster, PLAN);
    cluster.run_checked(&format!("cluster up -f cluster.yaml --prune-tokens --yes {consent}"), &changes).exits(0);
    assert_idle(&cluster);
    let expected = cluster.state();
    drop(cluster);

    let cluster = C::start(&before).expect("it has worked before");
    apply_saved_plan(&cluster, &before, &after, random.random());
    assert_eq!(cluster.state(), expected, "the saved plan has ended in another state");
}

/// Returns the changes of a plan, and the flags that it needs.
fn plan(cluster: &impl PlannedCluster, line: &str) -> (Vec<Value>, String) {
    let run = cluster.run(&format!("{line} -o json"));
    let document: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{run}"));
    let changes = document["planned_changes"].as_array().expect("a list").clone();
    // The only drift that hides anything is a stopped node, which does not report its release.
    let is_node_down = changes.iter().any(|change| change["subject"] == "node" && change["action"] == "start");
    let is_incomplete = is_node_down && document["unknown"][0]["subject"] == "release";
    let exit_with_changes = if is_incomplete { 11 } else { 10 };
    run.exits(if changes.is_empty() { 0 } else { exit_with_changes });
    let needs = document["needs"].as_array().expect("a list").iter().filter_map(Value::as_str);
    (changes, Vec::from_iter(needs).join(" "))
}

fn assert_idle(cluster: &impl PlannedCluster) {
    assert_eq!(plan(cluster, PLAN).0, [Value::Null; 0]);
    cluster.run_checked("cluster up -f cluster.yaml --prune-tokens --yes", &[]).exits(0);
}

fn assert_refused(cluster: &impl PlannedCluster, spec: &str) {
    cluster.write_spec(spec);
    let planned = cluster.run(&format!("{PLAN} -o json"));
    let document: Value = serde_json::from_str(&planned.stdout).unwrap_or_default();
    let changes = document["planned_changes"].as_array().map_or(&[][..], Vec::as_slice);
    let is_other_cluster = !names_of(changes, "specification", &["create"]).is_empty();
    if planned.exit == 10 && is_other_cluster {
        return;
    }
    assert!(![0, 10].contains(&planned.exit), "{spec}: {planned}");
    let refused = cluster.run_checked("cluster up -f cluster.yaml --yes", &[]);
    assert_eq!(refused.exit, planned.exit, "{spec}: {refused}");
}

fn apply_saved_plan(cluster: &impl PlannedCluster, before: &str, after: &str, seed: u64) {
    let save = format!("{PLAN} --out reviewed.plan");
    cluster.write_spec(after);
    let (reviewed, _) = plan(cluster, &save);

    // The file changes after the review, and then the cluster.
    cluster.write_spec(&after.replacen("\"partitions\":16", "\"partitions\":64", 1));
    cluster.run_checked("cluster up -f cluster.yaml --plan reviewed.plan --yes", &[]).exits(13);
    cluster.drift();
    // In AWS, the drift is in the target group, and adds no change to a plan that replaces that group.
    if !names_of(&reviewed, "resource", &["replace"]).contains("target group kvstore-dev-tg-nodes") {
        let refused = cluster.run_checked("cluster up --plan reviewed.plan --yes", &[]);
        assert!(refused.exits(13).stderr.contains("up would do more than reviewed.plan says"), "{refused}");
    }

    cluster.write_spec(after);
    let (_, consent) = plan(cluster, &save);
    // The saved plan must not need the file.
    cluster.write_spec(before);
    let apply = format!("cluster up --plan reviewed.plan --yes {consent}");
    cluster.run_until_killed(&apply, seed);
    cluster.run(&apply).exits(0);
    cluster.write_spec(after);
    assert_idle(cluster);

    // A finished plan repairs nothing, although it has reviewed this very repair.
    cluster.drift();
    assert!(cluster.run_checked(&apply, &[]).exits(13).stderr.contains("is outdated"));
    cluster.run("cluster up -f cluster.yaml --yes").exits(0);
}

/// Returns the names of the changes of one subject that have one of `actions`.
pub(crate) fn names_of(changes: &[Value], subject: &str, actions: &[&str]) -> BTreeSet<String> {
    let is_chosen = |change: &&Value| change["subject"] == subject && actions.iter().any(|it| change["action"] == *it);
    changes.iter().filter(is_chosen).map(|change| change["name"].as_str().expect("a name").to_owned()).collect()
}

/// Describes each application's token, from the JSON of `token list`.
pub(crate) fn describe_tokens(listing: &KvctlRun) -> BTreeMap<String, String> {
    let document: Value = serde_json::from_str(&listing.exits(0).stdout).expect("JSON");
    let tokens = document.as_array().expect("a list").iter();
    let describe = |token: &Value| {
        let terms = ["grants", "expires_at", "rate", "pacing"].map(|field| token[field].to_string());
        (token["name"].as_str().expect("a name").to_owned(), terms.join(" "))
    };
    tokens.map(describe).collect()
}

/// Asserts that exactly the listed tokens differ.
pub(crate) fn assert_token_changes(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    listed: &[Value],
) {
    let mut changed: BTreeSet<String> = before.keys().chain(after.keys()).cloned().collect();
    changed.retain(|name| before.get(name) != after.get(name));
    assert_eq!(changed, names_of(listed, "token", &["create", "update", "delete"]));
}
