//! All enforced policies of a cluster.

use crate::condition::Context;
use crate::home::Home;
use crate::policy::{Decision, Policy};
use crate::resource::Resource;
use crate::stored::{Holder, StoredPolicy};
use evenkeel_model::catalogue::{SecurityRow, SecurityRows};
use std::collections::HashMap;
use std::sync::Arc;

/// A snapshot of the compiled policies.
#[derive(Debug, Default)]
pub struct Policies {
    home: Home,
    by_row: HashMap<String, Arc<Entry>>,
    by_user: HashMap<String, Vec<Arc<Entry>>>,
    /// Those of tables and their streams.
    by_table: HashMap<String, Vec<Arc<Entry>>>,
}

#[derive(Debug)]
struct Entry {
    revision: u64,
    holder: Holder,
    policy: Policy,
    /// For the policy of a deleted table, the only stream that it applies to.
    only_stream: Option<u64>,
}

impl Entry {
    fn compile(row: &SecurityRow, home: &Home) -> Option<Arc<Entry>> {
        let (inherited, only_stream) = StoredPolicy::inherited(row).unzip();
        let stored = inherited.or_else(|| StoredPolicy::from_row(row)).filter(|stored| stored.is_enforced)?;
        let policy = stored.compile(home).unwrap_or_else(|_| Policy::deny_all());
        Some(Arc::new(Entry { revision: row.revision, holder: stored.holder, policy, only_stream }))
    }
}

impl Policies {
    /// The policies in these rows. Only those that differ from this snapshot are compiled.
    pub fn updated(&self, rows: &SecurityRows) -> Policies {
        let mut policies = Policies { home: Home::from_rows(rows), ..Policies::default() };
        let is_same_home = policies.home == self.home;
        for row in rows.with_prefix("") {
            let known =
                self.by_row.get(&row.name).filter(|known| is_same_home && known.revision == row.revision);
            let Some(entry) = known.cloned().or_else(|| Entry::compile(row, &policies.home)) else {
                continue;
            };
            let (index, name) = match &entry.holder {
                Holder::User(user, _) => (&mut policies.by_user, user),
                Holder::Table(table) | Holder::Stream(table, _) => (&mut policies.by_table, table),
            };
            index.entry(name.clone()).or_default().push(Arc::clone(&entry));
            policies.by_row.insert(row.name.clone(), entry);
        }
        policies
    }

    /// Whether the cluster has none.
    pub fn is_empty(&self) -> bool {
        self.by_row.is_empty()
    }

    /// Whether the user, the table or its stream has one. Otherwise the user's permissions alone decide.
    pub fn apply_to(&self, user: &str, table: &str) -> bool {
        self.by_user.contains_key(user) || self.by_table.contains_key(table)
    }

    /// Whether a decision may depend on [`Context::leading_keys`] or [`Context::full_table_scan`].
    pub fn need_keys(&self, user: &str, table: &str) -> bool {
        self.entries(user, table).any(|entry| entry.policy.needs_keys())
    }

    /// Whether some Allow statement concerns this user and table, which listings then show.
    pub fn reveal(&self, user: &str, table: &str) -> bool {
        let entries = self.entries(user, table).filter(|entry| entry.only_stream.is_none());
        let mut allows = entries.flat_map(|entry| entry.policy.allows(user));
        allows.any(|statement| statement.concerns(user, table))
    }

    /// Evaluates an action, such as `GetItem`. Without a context, a conditional Allow grants nothing and a conditional Deny
    /// applies.
    pub fn decide(
        &self,
        user: &str,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        self.decide_among(|_| true, user, action, resource, context)
    }

    /// The same, with only the policies of some holders.
    pub fn decide_among(
        &self,
        is_included: impl Fn(&Holder) -> bool,
        user: &str,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        let decide = |entry: &Entry| {
            let decision = entry.policy.decide(user, action, resource, context);
            let counts = match (&entry.holder, resource) {
                _ if entry
                    .only_stream
                    .is_some_and(|ms| resource != Resource::Stream(resource.table(), ms)) =>
                {
                    false
                }
                (Holder::User(..), _) | (Holder::Table(_), Resource::Table(_) | Resource::Index(..)) => true,
                (Holder::Table(_), _) => decision == Decision::Deny,
                (Holder::Stream(table, made_ms), _) => resource == Resource::Stream(table, *made_ms),
            };
            counts.then_some(decision)
        };
        let entries = self.entries(user, resource.table()).filter(|entry| is_included(&entry.holder));
        entries.filter_map(decide).max().unwrap_or_default()
    }

    fn entries(&self, user: &str, table: &str) -> impl Iterator<Item = &Entry> {
        [self.by_user.get(user), self.by_table.get(table)].into_iter().flatten().flatten().map(Arc::as_ref)
    }
}
