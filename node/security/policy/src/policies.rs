//! All enforced policies of a cluster.

use crate::condition::Context;
use crate::home::Home;
use crate::policy::Policy;
use crate::principal::Principal;
use crate::resource::Resource;
use crate::role::{CompiledRole, ROLE_PREFIX, Role};
use crate::statement::Decision;
use crate::stored::{Holder, StoredPolicy};
use evenkeel_model::catalogue::{SecurityRow, SecurityRows};
use std::collections::HashMap;
use std::sync::Arc;

/// A snapshot of the compiled policies.
#[derive(Debug, Default)]
pub struct Policies {
    home: Home,
    by_row: HashMap<String, Arc<Entry>>,
    /// Those of users and roles.
    by_user: HashMap<String, Vec<Arc<Entry>>>,
    /// By `role/NAME`, with the row's revision.
    roles: HashMap<String, (u64, Arc<CompiledRole>)>,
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
        Some(Entry::new(stored, row.revision, only_stream, home))
    }

    fn new(stored: StoredPolicy, revision: u64, only_stream: Option<u64>, home: &Home) -> Arc<Entry> {
        let policy = stored.compile(home).unwrap_or_else(|_| Policy::deny_all());
        Arc::new(Entry { revision, holder: stored.holder, policy, only_stream })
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
        for row in rows.with_prefix(ROLE_PREFIX) {
            let known =
                self.roles.get(&row.name).filter(|(revision, _)| is_same_home && *revision == row.revision);
            let known = known.map(|(_, role)| (Arc::clone(role), self.by_user[&row.name].clone()));
            if let Some((role, entries)) = known.or_else(|| policies.compile_role(row)) {
                policies.roles.insert(row.name.clone(), (row.revision, role));
                policies.by_user.insert(row.name.clone(), entries);
            }
        }
        policies
    }

    fn compile_role(&self, row: &SecurityRow) -> Option<(Arc<CompiledRole>, Vec<Arc<Entry>>)> {
        let role = Role::from_row(row)?;
        let entry = |document| {
            let holder = Holder::User(row.name.clone(), String::new());
            Entry::new(StoredPolicy { holder, is_enforced: true, document }, row.revision, None, &self.home)
        };
        let entries = role.policies.iter().cloned().map(entry).collect();
        Some((Arc::new(role.compile(&self.home)?), entries))
    }

    /// The role `role/NAME`.
    pub fn role(&self, name: &str) -> Option<&Arc<CompiledRole>> {
        self.roles.get(name).map(|(_, role)| role)
    }

    /// Whether ARNs with this account refer to the cluster.
    pub fn is_own_account(&self, account: &str) -> bool {
        account == crate::home::API_ACCOUNT || self.home.account.as_deref() == Some(account)
    }

    /// Whether the cluster has neither policies nor roles.
    pub fn is_empty(&self) -> bool {
        self.by_row.is_empty() && self.roles.is_empty()
    }

    /// Whether the user, the table or its stream has one. Otherwise the user's permissions alone decide.
    pub fn apply_to(&self, user: &str, table: &str) -> bool {
        self.by_user.get(user).is_some_and(|entries| !entries.is_empty()) || self.by_table.contains_key(table)
    }

    /// Whether a decision may depend on [`Context::leading_keys`] or [`Context::full_table_scan`].
    pub fn need_keys(&self, user: &str, table: &str) -> bool {
        self.entries(user, table).any(|entry| entry.policy.needs_keys())
    }

    /// Whether some Allow statement concerns this user and table, which listings then show.
    pub fn reveal<'a>(&self, user: impl Into<Principal<'a>>, table: &str) -> bool {
        let user = user.into();
        let entries = self.entries(user.name, table).filter(|entry| entry.only_stream.is_none());
        let mut allows = entries.flat_map(|entry| entry.policy.allows(user.name));
        allows.any(|statement| statement.concerns(user, table))
    }

    /// Evaluates an action, such as `GetItem`. Without a context, a conditional Allow grants nothing and a conditional Deny
    /// applies.
    pub fn decide<'a>(
        &self,
        user: impl Into<Principal<'a>>,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        self.decide_among(|_| true, user, action, resource, context)
    }

    /// The same, with only the policies of some holders.
    pub fn decide_among<'a>(
        &self,
        is_included: impl Fn(&Holder) -> bool,
        user: impl Into<Principal<'a>>,
        action: &str,
        resource: Resource<'_>,
        context: Option<&Context>,
    ) -> Decision {
        let user = user.into();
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
        let entries = self.entries(user.name, resource.table()).filter(|entry| is_included(&entry.holder));
        entries.filter_map(decide).max().unwrap_or_default()
    }

    fn entries(&self, user: &str, table: &str) -> impl Iterator<Item = &Entry> {
        [self.by_user.get(user), self.by_table.get(table)].into_iter().flatten().flatten().map(Arc::as_ref)
    }
}
