//! Tests of the decisions, and of whole lives of a cluster's tokens against a record of the successful commands.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::tokens::{Entry, MAX_NAME, Role, Terms, Tokens};

mod concurrency;
mod entries;

const NOW_MICROS: u64 = 1_800_000_000_000_000;

fn hash(secret: &str) -> TokenHash {
    TokenHash::of(secret.as_bytes())
}

fn grants(text: &str) -> Vec<Grant> {
    text.split(' ').map(|grant| Grant::parse(grant).unwrap()).collect()
}

/// Defines a token whose secret is its name.
fn token(name: &str, allow: &str) -> TokenDefinition {
    TokenDefinition::new(name, hash(name), grants(allow), Terms::default())
}

fn line(name: &str, allow: &str) -> Entry {
    let grant = Grant::parse(allow).unwrap();
    Entry::limited(grant.role, name, &grant.prefix, hash(name))
}

fn create(name: &str, allow: &str) -> TokenChange {
    TokenChange::Create { token: token(name, allow) }
}

fn update(name: &str, allow: &str) -> TokenChange {
    TokenChange::Update { name: name.to_owned(), edit: TokenEdit { grants: Some(grants(allow)), ..Default::default() } }
}

fn rotate(name: &str, secret: &str) -> TokenChange {
    TokenChange::Rotate { name: name.to_owned(), hash: hash(secret), edit: TokenEdit::default() }
}

fn revoke(name: &str) -> TokenChange {
    TokenChange::Revoke { name: name.to_owned(), if_hash: None }
}

fn record_of_0_9_0(version: u64, token: TokenDefinition) -> StoredToken {
    let owner = crate::tokens::TokenOwner::Commands;
    StoredToken { version, token, created_by: None, line: None, id: None, grants_version: None, owner }
}

/// A node's disk, a state directory, or without a file a backup.
#[derive(Clone, Default)]
struct Copy {
    file: Vec<Entry>,
    registry: TokenRegistry,
}

impl Copy {
    fn with_file(file: &[Entry]) -> Self {
        Self { file: file.to_vec(), registry: TokenRegistry::default() }
    }

    fn change_as(&mut self, caller: &str, now_micros: u64, change: &TokenChange) -> Result<String, TokenRefusal> {
        let accepted = &self.registry.with_file(&self.file);
        let facts = TokenFacts { accepted, registry: &self.registry, caller: Some(hash(caller)), now_micros };
        let TokenDecision { delta, effects } = change.decide(facts)?;
        self.registry = self.registry.merged(&delta);
        Ok(Vec::from_iter(effects.iter().map(|it| format!("{} {}", it.effect.name(), it.token.name))).join(", "))
    }

    fn change(&mut self, change: &TokenChange) -> Result<String, TokenRefusal> {
        self.change_as("kvctl", NOW_MICROS, change)
    }

    fn accepted(&self) -> BTreeMap<TokenHash, Vec<Grant>> {
        self.registry.with_file(&self.file).into_iter().map(|it| (it.token.hash, it.token.grants)).collect()
    }
}

#[test]
fn every_change_can_be_repeated() {
    let mut node = Copy::with_file(&[line("kvctl", "admin"), line("old", "read")]);
    let revoke_seen = TokenChange::Revoke { name: "shop".to_owned(), if_hash: Some(hash("second")) };
    for (change, effects) in [
        (create("shop", "read:config/ write:shop/"), "create shop"),
        (update("old", "read:a/"), "update old"),
        (rotate("shop", "second"), "update shop.previous, create shop"),
        (TokenChange::Apply { tokens: vec![token("new", "read")], prune: false }, "create new, undeclared old"),
        (revoke_seen.clone(), "revoke shop, revoke shop.previous"),
    ] {
        assert!(node.change(&change).unwrap().starts_with(effects), "{change:?}");
        let before = node.registry.clone();
        node.change(&change).unwrap();
        assert_eq!(node.registry, before, "{change:?}");
    }

    let later = TokenDefinition { hash: hash("third"), ..token("shop", "read") };
    node.change(&TokenChange::Create { token: later }).unwrap();
    assert_eq!(node.change(&revoke_seen).as_deref(), Ok(""), "a late request spares the next token of that name");
    assert_eq!(node.registry.find(hash("third")).unwrap().created_by.as_deref(), Some("kvctl"));
}

#[test]
fn refusals_change_nothing() {
    let mut node = Copy::with_file(&[line("kvctl", "admin"), line("prometheus-on-nodes", "metrics")]);
    for change in [create("shop", "read"), rotate("shop", "second"), create("gone", "read"), revoke("gone")] {
        node.change(&change).unwrap();
    }
    let alias = |name: &str, secret| TokenDefinition { hash: hash(secret), ..token(name, "read") };
    let apply = |token| TokenChange::Apply { tokens: vec![token], prune: false };
    let owned = str::to_owned;
    for (change, expected) in [
        (TokenChange::Create { token: alias("shop", "new") }, TokenRefusal::NameTaken(owned("shop"))),
        (TokenChange::Create { token: alias("other", "second") }, TokenRefusal::SecretInUse(owned("other"))),
        (create("gone", "read"), TokenRefusal::SecretInUse(owned("gone"))),
        (rotate("shop", "third"), TokenRefusal::PreviousIsValid(owned("shop"))),
        (revoke("gone"), TokenRefusal::Unknown(owned("gone"))),
        (revoke("kvctl"), TokenRefusal::KvctlToken(owned("kvctl"))),
        (update("kvctl", "read"), TokenRefusal::KvctlToken(owned("kvctl"))),
        (revoke("prometheus-on-nodes"), TokenRefusal::KvctlToken(owned("prometheus-on-nodes"))),
        (apply(alias("mine", "kvctl")), TokenRefusal::KvctlToken(owned("kvctl"))),
        (apply(alias("kvctl", "new")), TokenRefusal::KvctlToken(owned("kvctl"))),
    ] {
        let before = node.registry.clone();
        assert_eq!((node.change(&change), &node.registry), (Err(expected), &before));
    }
    for change in [
        create("root-of-this-machine", "read"),
        create("a b", "read"),
        update("shop", "admin read"),
        create("other.previous", "read"),
        update("shop.previous", "admin"),
        rotate("shop.previous", "third"),
    ] {
        assert!(matches!(node.change(&change), Err(TokenRefusal::Invalid(_))), "{change:?}");
    }
}

#[test]
fn the_last_valid_admin_token_stays() {
    let expired = line("former", "admin").with_terms(Terms::new(Some(1), None));
    let mut node = Copy::with_file(&[line("admin", "admin"), expired]);
    let expire = TokenEdit { expires_at: Some(1), ..TokenEdit::default() };
    for change in
        [revoke("admin"), update("admin", "write"), TokenChange::Update { name: "admin".into(), edit: expire }]
    {
        assert_eq!(node.change(&change), Err(TokenRefusal::LastAdmin));
    }
    node.change(&create("alice", "admin")).unwrap();
    assert_eq!(node.change(&revoke("admin")).as_deref(), Ok("revoke admin"));
}

#[test]
fn pruning_spares_the_caller_and_the_tools() {
    let tools =
        ["kvctl", "kvctl.previous", "admin", "playbooks", "prometheus-on-nodes"].map(|name| line(name, "admin"));
    let mut node = Copy::with_file(&[&tools[..], &[line("old", "read")]].concat());
    for name in ["ci", "kept", "stray"] {
        node.change(&create(name, "admin")).unwrap();
    }
    let apply = |tokens| TokenChange::Apply { tokens, prune: true };
    let effects = node.change_as("ci", NOW_MICROS, &apply(vec![token("kept", "admin")])).unwrap();
    assert_eq!(effects, "revoke old, undeclared ci, revoke stray");

    let effects = node.change(&apply(["stray", "kept", "ci"].map(|name| token(name, "admin")).into()));
    assert_eq!(effects.as_deref(), Ok("stays revoked stray"), "an outdated file revives nothing");
}

#[test]
fn an_update_holds_only_while_the_file_has_its_line() {
    let mut node = Copy::with_file(&[line("kvctl", "admin"), line("shop", "read:a/")]);
    node.change(&update("shop", "write")).unwrap();
    assert_eq!(node.accepted()[&hash("shop")], grants("write"));
    node.file[1] = line("shop", "read:a/b/");
    assert_eq!(node.accepted()[&hash("shop")], grants("read:a/b/"));
    node.file.pop();
    assert!(!node.accepted().contains_key(&hash("shop")));
}

#[test]
fn a_version_is_newer_than_the_one_it_replaces_even_on_a_slow_clock() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    node.change(&create("shop", "write")).unwrap();
    let old = node.registry.clone();
    node.change_as("kvctl", 5, &update("shop", "read")).unwrap();
    assert_eq!(old.merged(&node.registry), node.registry);
}

#[test]
fn full_lists_refuse_new_tokens_but_no_revocation() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    let tokens: Vec<_> =
        (1..MAX_TOKENS).map(|at| token(&format!("application-{at}"), "read:config/ write:a/")).collect();
    node.change(&TokenChange::Apply { tokens, prune: false }).unwrap();
    assert_eq!(node.change(&create("more", "read")), Err(TokenRefusal::TooMany));

    node.change(&revoke("application-1")).unwrap();
    node.change(&create("last", "read")).unwrap();
    assert_eq!(node.change(&rotate("last", "new")), Err(TokenRefusal::TooMany));
    node.change(&revoke("last")).unwrap();
    node.registry.revoked.extend((0..3000_u64).map(|number| format!("{number:016x}")));
    node.change(&create("more", "read")).unwrap();
    node.change(&revoke("more")).unwrap();
    node.registry.revoked.extend((0..20_000_u64).map(|number| format!("{number:016x}")));
    assert_eq!(node.change(&create("again", "read")), Err(TokenRefusal::TooLarge));
    node.change(&revoke("application-2")).unwrap();
}

#[test]
fn the_longest_lines_of_a_copy_fit_into_a_parameter_and_read_back() {
    let long = |at: usize| Grant { role: Role::Write, prefix: format!("{}{at:03}", "ü".repeat(31)).into() };
    let terms = Terms::new(Some(u64::MAX), NonZeroU32::new(1_000_000)).with_pacing(false);
    let token = TokenDefinition::new(&"n".repeat(MAX_NAME), hash("long"), (0..16).map(long).collect(), terms);
    let mut node = Copy::with_file(&[line(&"a".repeat(MAX_NAME), "admin")]);
    node.change_as(&"a".repeat(MAX_NAME), NOW_MICROS, &TokenChange::Create { token }).unwrap();
    node.registry.revoked.extend((0..1000_u64).map(|number| format!("{number:016x}")));

    let file = Tokens::new(node.file, node.registry);
    assert!(file.to_text().lines().all(|line| line.len() < 4096 - 64));
    assert_eq!(Tokens::parse(&file.to_text()), Ok(file));
}

/// Five nodes, of which those in `reached` can talk to each other. Each step is followed by an exchange among them.
struct World {
    nodes: Vec<Copy>,
    reached: Vec<usize>,
    states: Vec<Copy>,
    backups: Vec<TokenRegistry>,
    /// The oracle: each valid token's name and grants, by its secret, after its last successful command.
    live: BTreeMap<String, (String, String)>,
    dead: Vec<String>,
}

impl World {
    fn new() -> Self {
        let state = Copy::with_file(&[line("kvctl", "admin"), line("f1", "read"), line("f2", "read")]);
        let live = ["f1", "f2"].map(|name| (name.to_owned(), (name.to_owned(), "read".to_owned()))).into();
        let (nodes, reached) = (vec![state.clone(); 5], (0..5).collect());
        Self { nodes, reached, states: vec![state], backups: Vec::new(), live, dead: Vec::new() }
    }

    fn known(&self) -> TokenRegistry {
        self.reached.iter().fold(TokenRegistry::default(), |all, node| self.nodes[*node].registry.merged(&all))
    }

    fn exchange(&mut self) {
        let known = self.known();
        self.reached.iter().for_each(|node| self.nodes[*node].registry.clone_from(&known));
    }

    /// An operator changes a token through one node, whose clock is up to an hour off.
    fn operate(&mut self, step: u64, kind: usize, pick: usize) {
        let (secret, allow) = (format!("t{step}"), format!("write:{step}/"));
        let node = &mut self.nodes[self.reached[pick % self.reached.len()]];
        let mut send = |change| node.change_as("kvctl", NOW_MICROS + step + (pick as u64 % 3) * 1_800_000_000, &change);
        let Some((old, (name, grants))) = self.live.clone().into_iter().nth(pick % 7).filter(|_| kind > 0) else {
            send(create(&secret, &allow)).unwrap();
            return drop(self.live.insert(secret.clone(), (secret, allow)));
        };

        self.live.remove(&old);
        if kind == 1 {
            send(update(&name, &allow)).unwrap();
            return drop(self.live.insert(old, (name, allow)));
        }
        if kind == 2 {
            send(rotate(&name, &secret)).unwrap();
            send(revoke(&format!("{name}.previous"))).unwrap();
            self.live.insert(secret, (name, grants));
        } else {
            send(revoke(&name)).unwrap();
        }
        self.dead.push(old);
    }

    fn step(&mut self, step: u64, kind: usize, pick: usize) {
        let state = self.states[pick % self.states.len()].clone();
        match kind {
            0..=3 => self.operate(step, kind, pick),
            // A crash or a partition cuts off up to two nodes, and brings the others back.
            4 | 5 => self.reached = (0..5).filter(|node| ![pick % 6, pick / 6 % 6].contains(node)).collect(),
            // A new instance. The others have first given what it knew to a node that was cut off.
            6 => {
                self.reached = (0..5).collect();
                self.exchange();
                self.nodes[pick % 5] = state;
            }
            7 => {
                let saved = Tokens::new(state.file, state.registry.merged(&self.known())).to_text();
                let saved = Tokens::parse(&saved).unwrap();
                self.states.push(Copy { file: saved.entries().to_vec(), registry: saved.registry().clone() });
                self.backups.push(self.known());
            }
            // `up` from any state directory.
            8 => {
                for node in &self.reached {
                    let registry = self.nodes[*node].registry.merged(&state.registry);
                    self.nodes[*node] = Copy { file: state.file.clone(), registry };
                }
            }
            // All volumes are lost just after a backup, and any state directory restores it, and an older one too.
            _ => {
                let older = self.backups.get(pick % 8).cloned().unwrap_or_default();
                let mut rebuilt = state;
                for registry in [self.known(), older] {
                    rebuilt.change(&TokenChange::Merge { registry }).unwrap();
                }
                self.nodes = vec![rebuilt; 5];
            }
        }
        self.exchange();
    }
}

proptest! {
    #[test]
    fn a_node_with_a_quorum_accepts_exactly_the_live_tokens(steps in prop::collection::vec((0..10_usize, 0..1260_usize), 80)) {
        let mut world = World::new();
        for (step, (kind, pick)) in (0..).zip(steps) {
            world.step(step, kind, pick);
            let mut expected: BTreeMap<_, _> = world.live.iter().map(|(secret, it)| (hash(secret), grants(&it.1))).collect();
            expected.insert(hash("kvctl"), grants("admin"));
            for node in &world.reached {
                prop_assert_eq!(&world.nodes[*node].accepted(), &expected, "node {} after step {}", node, step);
                prop_assert!(world.dead.iter().all(|secret| world.nodes[*node].registry.is_revoked(hash(secret))));
            }
        }
    }
}

#[test]
fn a_merge_adds_only_what_a_creation_could() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    let copy_with =
        |version, token| TokenRegistry { tokens: vec![record_of_0_9_0(version, token)], ..TokenRegistry::default() };
    let hidden = token(crate::tokens::MACHINE_TOKENS[0], "admin");
    let without_secret = TokenDefinition { hash: hash(""), ..token("empty", "admin") };
    for (version, token) in [(1, hidden.clone()), (1, without_secret), (u64::MAX, token("frozen", "admin"))] {
        let refusal = node.change(&TokenChange::Merge { registry: copy_with(version, token) });
        assert!(matches!(refusal, Err(TokenRefusal::Invalid(_))), "{refusal:?}");
    }

    node.registry = copy_with(1, hidden.clone());
    assert!(!node.accepted().contains_key(&hidden.hash), "release 0.9.0 has stored it");
}

#[test]
fn the_backup_of_an_overfull_registry_restores() {
    let mut full = Copy::with_file(&[line("kvctl", "admin")]);
    full.change(&create("shop", "read")).unwrap();
    full.registry.revoked.extend((0..22_000_u64).map(|number| format!("{number:016x}")));
    assert_eq!(full.change(&create("more", "read")), Err(TokenRefusal::TooLarge));

    let restore = TokenChange::Merge { registry: full.registry.clone() };
    assert_eq!(Copy::with_file(&full.file).change(&restore).as_deref(), Ok("create shop"));
}

#[test]
fn only_a_command_that_names_the_older_secret_raises_its_limits() {
    let values = [0, 2_000_000_000, 2_100_000_000];
    let edit =
        |value: u32| TokenEdit { expires_at: Some(value.into()), rate: Some(value / 10_000), ..Default::default() };
    let lower = |one: u32, other: u32| if one == 0 || other == 0 { one + other } else { one.min(other) };
    for (first, second) in values.into_iter().flat_map(|first| values.map(|second| (first, second))) {
        let update = |name: &str| TokenChange::Update { name: name.to_owned(), edit: edit(second) };
        let rotate_with_edit = TokenChange::Rotate { name: "shop".into(), hash: hash("new"), edit: edit(second) };
        for (changes, expected) in [
            (vec![rotate("shop", "new"), update("shop")], [lower(first, second), second]),
            (vec![rotate_with_edit], [lower(first, second), second]),
            (vec![rotate("shop", "new"), update("shop.previous")], [second, first]),
        ] {
            let mut node = Copy::with_file(&[line("kvctl", "admin")]);
            node.change(&TokenChange::Create { token: edit(first).apply_to(&token("shop", "read")) }).unwrap();
            changes.iter().for_each(|change| drop(node.change(change).unwrap()));

            let terms = ["shop", "new"].map(|secret| node.registry.find(hash(secret)).unwrap().token.terms());
            assert_eq!(
                terms,
                expected.map(|value| edit(value).apply_to(&token("shop", "read")).terms()),
                "{changes:?}"
            );
        }
    }
}

#[test]
fn secrets_of_release_0_9_0_keep_their_own_grants_until_the_next_change() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    let records = [token("shop", "read:a/"), token("shop.previous", "write")].map(|it| record_of_0_9_0(1, it));
    node.registry = node.registry.merged(&TokenRegistry { tokens: records.into(), ..TokenRegistry::default() });
    let both = |node: &Copy| ["shop", "shop.previous"].map(|secret| node.accepted()[&hash(secret)].clone());
    assert_eq!(both(&node), [grants("read:a/"), grants("write")]);

    let old = node.registry.clone();
    node.change(&update("shop", "read:b/")).unwrap();
    node.registry = old.merged(&node.registry);
    assert_eq!(both(&node), [grants("read:b/"), grants("read:b/")]);
}
