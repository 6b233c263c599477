//! The account of each token, found by the token's position in its file so that a request hashes no name.
//!
//! Accounts are matched by token name on a reload, so the resources that a token holds still count.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::admission::{NodeCapacity, TokenAccount};
use crate::api::tokens::{Entry, Terms, Tokens};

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
    tokens: Arc<Tokens>,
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

    /// Returns the account of the token at `position` in the token file.
    pub(super) fn for_token(&self, tokens: &Arc<Tokens>, position: usize) -> Arc<TokenAccount> {
        let table = self.table.load();
        if Arc::ptr_eq(&table.tokens, tokens) {
            return Arc::clone(&table.accounts[position]);
        }
        Arc::clone(&self.table_for(tokens).accounts[position])
    }

    /// Every account with its name and terms.
    pub(super) fn all(&self, tokens: Option<&Arc<Tokens>>) -> Vec<(String, Terms, Arc<TokenAccount>)> {
        let mut all = vec![(ANONYMOUS.to_owned(), Terms::default(), Arc::clone(&self.anonymous))];
        if let Some(table) = tokens.map(|tokens| self.table_for(tokens)) {
            let entries = table.tokens.entries().iter().zip(&table.accounts);
            all.extend(entries.map(|(entry, account)| (entry.owner().to_owned(), entry.terms(), Arc::clone(account))));
        }
        all
    }

    /// Returns the accounts of this token set, and first replaces the stored table if it belongs to another set.
    fn table_for(&self, tokens: &Arc<Tokens>) -> Arc<AccountTable> {
        let _reloading = self.reloading.lock();
        let old = self.table.load_full();
        if Arc::ptr_eq(&old.tokens, tokens) {
            return old;
        }

        // A token that keeps its name keeps its account.
        let by_name: BTreeMap<_, _> = old.tokens.entries().iter().map(Entry::owner).zip(&old.accounts).collect();
        let account = |name| by_name.get(name).map_or_else(|| self.capacity.open_account(), |known| Arc::clone(known));
        let accounts: Vec<_> = tokens.entries().iter().map(|entry| account(entry.owner())).collect();
        for (account, terms) in accounts.iter().zip(tokens.terms()) {
            account.set_pacing(!terms.is_unpaced);
        }

        let table = Arc::new(AccountTable { tokens: Arc::clone(tokens), accounts });
        self.table.store(Arc::clone(&table));
        table
    }
}
