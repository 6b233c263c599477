//! The account of each token, found by the token's position in its set so that a request hashes no name.
//!
//! Accounts are matched by token name on a reload, so the resources that a token holds still count.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::admission::{NodeCapacity, TokenAccount};
use crate::api::tokens::{AcceptedToken, AcceptedTokens, Terms};

/// The name of the account of requests without a token. No token can have it.
const ANONYMOUS: &str = "(none)";

/// The resource accounts of all tokens of a node.
pub(super) struct Accounts {
    capacity: Arc<NodeCapacity>,
    /// The account of requests without a token, which is all of them if authentication is off.
    pub(super) anonymous: Arc<TokenAccount>,
    table: ArcSwap<AccountTable>,
    reloading: Mutex<()>,
}

/// A token set with one account for each entry, in the same order.
#[derive(Default)]
struct AccountTable {
    tokens: Arc<AcceptedTokens>,
    accounts: Vec<Arc<TokenAccount>>,
}

impl Accounts {
    pub(super) fn new(capacity: &Arc<NodeCapacity>) -> Self {
        Self {
            capacity: Arc::clone(capacity),
            anonymous: capacity.open_account(),
            table: ArcSwap::default(),
            reloading: Mutex::new(()),
        }
    }

    /// Returns the account of the token at `position` in `tokens`.
    pub(super) fn for_token(&self, tokens: &Arc<AcceptedTokens>, position: usize) -> Arc<TokenAccount> {
        let table = self.table.load();
        if Arc::ptr_eq(&table.tokens, tokens) {
            return Arc::clone(&table.accounts[position]);
        }
        Arc::clone(&self.table_for(tokens).accounts[position])
    }

    /// Every account with its name and terms.
    pub(super) fn all(&self, tokens: Option<&Arc<AcceptedTokens>>) -> Vec<(String, Terms, Arc<TokenAccount>)> {
        let mut all = vec![(ANONYMOUS.to_owned(), Terms::default(), Arc::clone(&self.anonymous))];
        if let Some(table) = tokens.map(|tokens| self.table_for(tokens)) {
            let entries = table.tokens.all().iter().zip(&table.accounts);
            let by_name: BTreeMap<_, _> =
                entries.map(|(token, account)| (&token.name, (token.terms, account))).collect();
            all.extend(by_name.into_iter().map(|(name, (terms, account))| (name.clone(), terms, Arc::clone(account))));
        }
        all
    }

    /// Returns the accounts of this token set, and first replaces the stored table if it belongs to another set.
    fn table_for(&self, tokens: &Arc<AcceptedTokens>) -> Arc<AccountTable> {
        let _reloading = self.reloading.lock();
        let old = self.table.load_full();
        if Arc::ptr_eq(&old.tokens, tokens) {
            return old;
        }

        // A token that keeps its name keeps its account, and two tokens of one name share it.
        let names = old.tokens.all().iter().map(|token| &token.name);
        let mut by_name: BTreeMap<_, _> = names.zip(old.accounts.iter().cloned()).collect();
        let mut accounts = Vec::new();
        for AcceptedToken { name, terms, .. } in tokens.all() {
            let account = by_name.entry(name).or_insert_with(|| self.capacity.open_account());
            account.set_pacing(!terms.is_unpaced);
            accounts.push(Arc::clone(account));
        }

        let table = Arc::new(AccountTable { tokens: Arc::clone(tokens), accounts });
        self.table.store(Arc::clone(&table));
        table
    }
}
