//! Operators who change tokens through any node, and applications that try every secret with every prefix it ever had.
//!
//! The oracle is the list of changes with their start and their acknowledgement. A change without one may take effect
//! at any later time. Whether a node has a quorum is taken from its reads.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvnode_api::tokens::{EffectKind, TokenChangeDocument, TokenHash};
use kvsim_world::time::{self, Instant};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::http::SimRequest;
use crate::plan::NODE_NAMES;
use crate::run::{Rule, Sim, sleep_millis};

/// The secret of the admin token in every node's file.
pub(crate) const ROOT_SECRET: &str = "root";
/// How long a node with a quorum may take to learn a change.
const SPREAD_TIME: Duration = Duration::from_secs(5);
/// A node whose read takes longer may have lacked a quorum meanwhile.
const MAX_QUORUM_READ: Duration = Duration::from_millis(500);
const OPERATORS: usize = 2;

pub(crate) fn token_file() -> String {
    format!("admin root {}\n", TokenHash::of(ROOT_SECRET.as_bytes()))
}

/// A change that has given a token a prefix.
struct GrantChange {
    prefix: String,
    began: Instant,
    acknowledged: Option<Instant>,
}

#[derive(Default)]
struct TokenLife {
    is_admin: bool,
    /// Every secret that was sent, and when the change that added it was acknowledged.
    secrets: Vec<(String, Option<Instant>)>,
    grants: Vec<GrantChange>,
    /// When the revocation of each secret was acknowledged.
    revoked_secrets: BTreeMap<TokenHash, Instant>,
    revoked: Option<Instant>,
    may_be_revoked: bool,
}

#[derive(Default)]
struct TokenOracle {
    lives: RefCell<BTreeMap<String, TokenLife>>,
}

pub(crate) fn start(sim: &Rc<Sim>) {
    let oracle = Rc::new(TokenOracle::default());
    for operator in 0..OPERATORS {
        sim.spawn_client(operate(Rc::clone(sim), Rc::clone(&oracle), operator));
    }
    for node in 0..sim.plan.hosts {
        sim.spawn_client(watch_node(Rc::clone(sim), Rc::clone(&oracle), node));
    }
}

async fn operate(sim: Rc<Sim>, oracle: Rc<TokenOracle>, operator: usize) {
    let mut random = sim.random(700 + operator);
    for step in (0..).take_while(|_| !sim.is_ending.get()) {
        sleep_millis(random.random_range(0..1500)).await;
        let unique = format!("t{operator}-{step}");
        let (caller, caller_revoked) = oracle.choose_caller(&mut random);
        let (name, change) = oracle.begin_change(&mut random, &unique);

        let node = random.random_range(0..sim.plan.hosts);
        let request = SimRequest::new("POST /v1/admin/change-tokens").token(&caller).json(&change);
        let result = request.fetch::<TokenChangeDocument>(&sim, node).await;
        let has_quorum = result.as_ref().map(|result| result.nodes.has_quorum);
        sim.trace(format_args!("{caller} at {}: {change}: {has_quorum:?}", NODE_NAMES[node]));

        let Some(result) = result else { continue };
        if caller_revoked && change["op"] != "revoke" && !sim.history.borrow().was_forced {
            sim.fail(Rule::Tokens, format!("the revoked admin {caller} made the change {change}"));
        }
        if result.nodes.has_quorum {
            sim.count("acknowledged changes of tokens", 1);
            oracle.acknowledge(&name, &unique, &change, &result);
        }
    }
}

impl TokenOracle {
    /// Returns an admin's secret, and whether it is known to be revoked.
    fn choose_caller(&self, random: &mut StdRng) -> (String, bool) {
        let lives = self.lives.borrow();
        let admins: Vec<&TokenLife> = lives.values().filter(|life| life.is_admin).collect();
        match admins.choose(random) {
            Some(admin) if random.random_ratio(1, 4) => (admin.secrets[0].0.clone(), admin.revoked.is_some()),
            _ => (ROOT_SECRET.to_owned(), false),
        }
    }

    /// Records a random change, and returns its token's name and its request. `unique` is its secret and its prefix.
    fn begin_change(&self, random: &mut StdRng, unique: &str) -> (String, Value) {
        let mut lives = self.lives.borrow_mut();
        let live: Vec<&String> = lives.iter().filter(|(_, life)| life.revoked.is_none()).map(|it| it.0).collect();
        let is_new = random.random_range(0..4) >= live.len();
        let name = live.choose(random).filter(|_| !is_new).map_or_else(|| unique.to_owned(), |name| (*name).clone());
        let life = lives.entry(name.clone()).or_default();

        let hash = TokenHash::of(unique.as_bytes());
        let grant = GrantChange { prefix: format!("{unique}/"), began: time::now(), acknowledged: None };
        let grants = json!([{ "role": "read", "prefix": grant.prefix }]);
        let change = match random.random_range(0..10) {
            kind if is_new => {
                life.is_admin = kind < 3;
                life.secrets.push((unique.to_owned(), None));
                life.grants.push(grant);
                let grants = if life.is_admin { json!([{ "role": "admin" }]) } else { grants };
                json!({ "op": "create", "token": { "name": name, "hash": hash, "grants": grants } })
            }
            0..4 if !life.is_admin => {
                life.grants.push(grant);
                json!({ "op": "update", "name": name, "edit": { "grants": grants } })
            }
            4..7 => {
                life.secrets.push((unique.to_owned(), None));
                json!({ "op": "rotate", "name": name, "hash": hash })
            }
            kind => {
                life.may_be_revoked = true;
                json!({ "op": "revoke", "name": if kind == 7 { format!("{name}.previous") } else { name.clone() } })
            }
        };
        (name, change)
    }

    fn acknowledge(&self, name: &str, unique: &str, change: &Value, result: &TokenChangeDocument) {
        let mut lives = self.lives.borrow_mut();
        let life = lives.get_mut(name).expect("the change has begun");
        let now = time::now();
        if let Some(grant) = life.grants.iter_mut().find(|grant| grant.prefix == format!("{unique}/")) {
            grant.acknowledged = Some(now);
        }
        if let Some((_, acknowledged)) = life.secrets.iter_mut().find(|(secret, _)| secret == unique) {
            *acknowledged = Some(now);
        }

        let revocations = result.effects.iter().filter(|it| it.effect == EffectKind::Revoke);
        life.revoked_secrets.extend(revocations.map(|it| (it.token.hash, now)));
        if change["op"] == "revoke" && change["name"] == name {
            life.revoked.get_or_insert(now);
        }
    }
}

/// Alternates between a quorum read through a node and reads with the applications' secrets.
async fn watch_node(sim: Rc<Sim>, oracle: Rc<TokenOracle>, node: usize) {
    let mut random = sim.random(720 + node);
    let mut quorum_since = None;
    while !sim.is_ending.get() {
        sleep_millis(200).await;
        let began = time::now();
        let read = SimRequest::new("GET /v1/kv/quorum").send(&sim, node).await;
        if began.elapsed() > MAX_QUORUM_READ || !read.is_ok_and(|response| response.is_decided()) {
            quorum_since = None;
            continue;
        }

        let since = *quorum_since.get_or_insert_with(time::now);
        if since.elapsed() >= SPREAD_TIME && !sim.history.borrow().was_forced {
            try_a_secret(&sim, &oracle, node, &mut random).await;
        }
    }
}

async fn try_a_secret(sim: &Sim, oracle: &TokenOracle, node: usize, random: &mut StdRng) -> Option<()> {
    let began = time::now();
    let (name, secret, grant) = {
        let lives = oracle.lives.borrow();
        let (name, life) = *Vec::from_iter(lives.iter()).choose(random)?;
        (name.clone(), life.secrets.choose(random)?.clone(), random.random_range(0..life.grants.len()))
    };
    let line = format!("GET /v1/kv/{}k", oracle.lives.borrow()[&name].grants[grant].prefix);
    let status = SimRequest::new(&line).token(&secret.0).send(sim, node).await.ok()?.status;

    let life = &oracle.lives.borrow()[&name];
    let has_spread = |acknowledged: Option<Instant>| acknowledged.is_some_and(|at| at + SPREAD_TIME <= began);
    let replaces_grant = |later: &GrantChange| {
        has_spread(later.acknowledged) && life.grants[grant].acknowledged.is_some_and(|at| at < later.began)
    };
    let is_forbidden = has_spread(life.revoked)
        || has_spread(life.revoked_secrets.get(&TokenHash::of(secret.0.as_bytes())).copied())
        || life.grants.iter().any(replaces_grant);
    let is_valid = has_spread(secret.1) && !life.may_be_revoked;

    sim.count("reads that a change of tokens forbids", is_forbidden.into());
    if (is_forbidden && status == 404) || (is_valid && status == 401) {
        let node = NODE_NAMES[node];
        sim.fail(Rule::Tokens, format!("{line} with the secret {} of {name} gets {status} from {node}", secret.0));
    }
    Some(())
}
