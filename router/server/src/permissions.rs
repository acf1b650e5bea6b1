//! Authorization: checks the caller's permissions on a request's tables.

use evenkeel_dynamodb::request::TableAccess;
use evenkeel_dynamodb::{ApiError, Operation, Rule};
use evenkeel_model::catalogue::{Permission, Permissions};
use evenkeel_policy::{Origin, Policies, Principal, Resource};
use std::cell::Cell;
use std::sync::Arc;

/// The [`TableAccess`] of any request. It is erased, so that authorization is compiled once for all operations.
pub trait AnyAccess {
    /// Its first table that is `wanted`.
    fn find_table(&self, wanted: &dyn Fn(&str) -> bool) -> Option<&str>;
    fn source_table(&self) -> Option<&str>;
    fn reveals_item(&self) -> bool;
}

impl<T: TableAccess> AnyAccess for T {
    fn find_table(&self, wanted: &dyn Fn(&str) -> bool) -> Option<&str> {
        self.tables().find(|table| wanted(table))
    }

    fn source_table(&self) -> Option<&str> {
        self.source()
    }

    fn reveals_item(&self) -> bool {
        self.returns_item()
    }
}

pub struct Signer {
    /// The session, if a role signed.
    pub session: Option<Arc<crate::sts::RoleSession>>,
    /// The user's name, or `role/NAME`.
    pub user: Arc<str>,
    pub rights: Arc<Permissions>,
    pub policies: Option<Arc<Policies>>,
}

impl Signer {
    pub fn principal(&self) -> Principal<'_> {
        Principal { name: &self.user, identity: self.session.as_ref().map(|session| &session.identity) }
    }
}

pub struct Caller<'a> {
    /// The signer; `None` if signatures are not enforced and everything is allowed.
    pub signer: Option<Signer>,
    /// Whether permissions are enforced, or violations only counted.
    pub is_enforced: bool,
    pub origin: Origin,
    /// Counts permission violations.
    pub forbidden: &'a Cell<u64>,
}

/// The permission that is missing on a table, if any.
pub fn missing(rights: &Permissions, rule: Rule, table: &str, returns_item: bool) -> Option<&'static str> {
    if rule != Rule::AnyUser && !rights.allow_any(table) {
        return Some("any permission on this table");
    }
    let allow = |right| rights.allow(right, table);
    match rule {
        Rule::Requires(right) if !allow(right) => Some(match right {
            Permission::Read => "read permission",
            Permission::Write => "write permission",
            Permission::Manage => "manage permission",
        }),
        // Otherwise a write-only user could read any item with a no-op write.
        _ if returns_item && !allow(Permission::Read) => Some("read permission for the returned values"),
        _ => None,
    }
}

impl Caller<'_> {
    /// Checks the caller's permissions on all tables of a request to which no policy applies.
    ///
    /// # Errors
    /// An AccessDeniedException that names the first denied table.
    pub fn check(&self, operation: Operation, region: &str, request: &dyn AnyAccess) -> Result<(), ApiError> {
        let Some(Signer { user, rights, .. }) = &self.signer else { return Ok(()) };
        let returns_item = request.reveals_item();
        let lacking = |table: &str, rule: Rule| missing(rights, rule, table, returns_item);
        let of_source = request.source_table().and_then(|table| {
            let lacks = lacking(table, Rule::Requires(Permission::Read))?;
            Some((table, lacks))
        });
        let denied = of_source.or_else(|| {
            let table = request.find_table(&|table| lacking(table, operation.rule()).is_some())?;
            Some((table, lacking(table, operation.rule())?))
        });
        let Some((table, lacks)) = denied else { return Ok(()) };
        let reason = format!("because the user lacks {lacks}");
        self.deny(ApiError::access_denied(user, operation.name(), region, Resource::Table(table), &reason))
    }

    /// Counts a denial, and returns it if permissions are enforced.
    pub fn deny(&self, error: ApiError) -> Result<(), ApiError> {
        self.forbidden.set(self.forbidden.get() + 1);
        if self.is_enforced { Err(error) } else { Ok(()) }
    }

    /// The signer and the policies, if one of them applies to the signer or this table.
    pub fn policies(&self, table: &str) -> Option<(&Signer, &Policies)> {
        let signer = self.signer.as_ref()?;
        Some((signer, signer.policies.as_deref().filter(|policies| policies.apply_to(&signer.user, table))?))
    }

    /// Whether the caller's permissions let it see that this table exists.
    pub fn can_see(&self, table: &str) -> bool {
        let signer = self.signer.as_ref().filter(|_| self.is_enforced);
        signer.is_none_or(|signer| signer.rights.allow_any(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_dynamodb::ErrorKind;
    use evenkeel_dynamodb::request::{DeleteItem, DescribeTable, RestoreTableToPointInTime};

    /// The denial message under these permissions; `None` if allowed.
    fn denied(words: &str, operation: Operation, request: &impl TableAccess) -> Option<String> {
        let rights = Arc::new(Permissions::parse(words.split(' ')).unwrap());
        let signer = Some(Signer { session: None, user: "ann".into(), rights, policies: None });
        let forbidden = Cell::new(0);
        let caller = Caller { origin: Origin::default(), signer, is_enforced: true, forbidden: &forbidden };
        let error = caller.check(operation, "eu-west-1", request).err();
        let warned = Caller { is_enforced: false, ..caller };
        assert!(warned.check(operation, "eu-west-1", request).is_ok(), "it is counted only");
        assert_eq!(forbidden.get(), if error.is_some() { 2 } else { 0 });
        error.map(|error| {
            assert_eq!(error.kind, ErrorKind::AccessDenied);
            error.message
        })
    }

    #[test]
    fn each_operation_requires_its_table_permission() {
        let request = DescribeTable::parse(br#"{"TableName":"orders"}"#).unwrap();
        for &operation in Operation::ALL.iter().filter(|operation| operation.rule() != Rule::AnyUser) {
            let allowed = |words| denied(words, operation, &request).is_none();
            assert!(
                allowed("all") && !allowed("nothing") && !allowed("read:others write:others manage:others")
            );
            let enough: Vec<&str> = ["read:orders", "write:orders", "manage:ord*"]
                .into_iter()
                .filter(|words| allowed(*words))
                .collect();
            match operation.rule() {
                Rule::Requires(right) => {
                    assert!(enough.len() == 1 && enough[0].starts_with(right.name()), "{operation:?}")
                }
                _ => assert_eq!(enough.len(), 3, "{operation:?}"),
            }
        }
        assert_eq!(
            denied("write", Operation::GetItem, &request).unwrap(),
            "User: arn:aws:iam::000000000000:user/ann is not authorized to perform: dynamodb:GetItem on \
             resource: arn:aws:dynamodb:eu-west-1:000000000000:table/orders because the user lacks read \
             permission"
        );
    }

    #[test]
    fn write_that_returns_an_item_requires_read_permission() {
        let delete = |more: &str| {
            let body = format!(r#"{{"TableName":"orders","Key":{{"pk":{{"S":"a"}}}}{more}}}"#);
            DeleteItem::parse(body.as_bytes()).unwrap()
        };
        let silent = delete("");
        let telling = delete(r#","ReturnValues":"ALL_OLD""#);
        assert_eq!(denied("write", Operation::DeleteItem, &silent), None);
        assert!(
            denied("write", Operation::DeleteItem, &telling).unwrap().ends_with("for the returned values")
        );
        assert_eq!(denied("read write", Operation::DeleteItem, &telling), None);
    }

    #[test]
    fn a_restore_reads_one_table_and_manages_the_other() {
        let body =
            br#"{"SourceTableName":"orders","TargetTableName":"again","UseLatestRestorableTime":true}"#;
        let request = RestoreTableToPointInTime::parse(body).unwrap();
        let denied = |words| denied(words, Operation::RestoreTableToPointInTime, &request);
        assert_eq!(denied("read:orders manage:again"), None);
        assert!(denied("manage").unwrap().ends_with("table/orders because the user lacks read permission"));
        assert!(denied("read").unwrap().ends_with("table/again because the user lacks manage permission"));
    }

    #[test]
    fn tables_are_visible_only_with_a_permission() {
        let forbidden = Cell::new(0);
        let can_see = |words: Option<&str>, is_enforced| {
            let signer = words.map(|words| Signer {
                session: None,
                user: "ann".into(),
                rights: Arc::new(Permissions::parse([words]).unwrap()),
                policies: None,
            });
            let caller = Caller { origin: Origin::default(), signer, is_enforced, forbidden: &forbidden };
            ["orders", "logs-1"].map(|table| caller.can_see(table))
        };
        assert_eq!(can_see(Some("write:logs-*"), true), [false, true]);
        assert_eq!((can_see(Some("write:logs-*"), false), can_see(None, true)), ([true; 2], [true; 2]));
    }
}
