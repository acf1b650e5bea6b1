//! API users and their access keys. Secrets arrive here already encrypted.

use super::reader::RowError;
use super::{Grant, Permissions, Reader, USER, integer, row_key, text};
use crate::key::{KeyValue, collection_prefix};
use crate::value::{Attribute, AttributeValue, Attributes, sorted_by_name};
use std::collections::BTreeSet;

/// Maximum access keys per user: the current one, and the previous one during rotation.
pub const ACCESS_KEYS_MAX: usize = 2;
/// Maximum length of a user name.
pub const USER_NAME_BYTES_MAX: usize = 64;
/// Maximum size of an encrypted secret.
pub const SEALED_SECRET_BYTES_MAX: usize = 512;
/// Maximum length of an access key id.
pub const ACCESS_KEY_ID_BYTES_MAX: usize = 128;

/// The attribute with the access keys of unrestricted users.
const KEYS: &str = "keys";
/// The attribute with the access keys of restricted users. Versions that predate permissions ignore it, so they reject
/// these users instead of granting them everything.
const LIMITED_KEYS: &str = "limited_keys";

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRow {
    /// Its name.
    pub name: String,
    /// Its access keys, the newest first.
    pub keys: Vec<AccessKeyRow>,
    /// Its permissions.
    pub rights: Permissions,
    /// SHA-256 of its password for admin endpoints.
    pub pass: Option<PasswordHash>,
}

/// SHA-256 of a password.
pub type PasswordHash = [u8; 32];

/// An access key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKeyRow {
    /// Names it in requests.
    pub id: String,
    /// Its secret, encrypted under a key that the cluster does not hold.
    pub sealed_secret: Vec<u8>,
    /// Milliseconds since the Unix epoch.
    pub created_ms: u64,
}

/// Key of a user's row.
pub fn user_key(name: &str) -> Vec<u8> {
    row_key(USER, name)
}

/// The common prefix of the keys of all users' rows, which sort by name.
pub fn users_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(USER.to_owned()))
}

/// Whether this is a valid user name: 1 to 64 of `a-z A-Z 0-9 + = , . @ _ -`, as in IAM.
pub fn is_user_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

impl AccessKeyRow {
    fn to_value(&self) -> AttributeValue {
        let pairs = [
            ("id", text(&self.id)),
            ("sealed_secret", AttributeValue::B(self.sealed_secret.clone())),
            ("created_ms", integer(self.created_ms)),
        ];
        let entry = |(name, value): (&str, AttributeValue)| Attribute { name: name.to_owned(), value };
        AttributeValue::M(sorted_by_name(pairs.into_iter().map(entry).collect()))
    }

    fn from_value(value: &AttributeValue) -> Result<AccessKeyRow, RowError> {
        let AttributeValue::M(entries) = value else { return Err(RowError { attribute: "keys" }) };
        let entries = Attributes::new(entries.clone());
        let row = Reader::new(&entries);
        Ok(AccessKeyRow {
            id: row.text("id")?,
            sealed_secret: row.binary("sealed_secret")?,
            created_ms: row.integer("created_ms")?,
        })
    }
}

impl UserRow {
    /// The row of a user with all permissions.
    pub fn new(name: &str, key: AccessKeyRow) -> UserRow {
        UserRow { name: name.to_owned(), keys: vec![key], rights: Permissions::All, pass: None }
    }

    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let keys = AttributeValue::L(self.keys.iter().map(AccessKeyRow::to_value).collect());
        let mut pairs = vec![("pk", text(USER)), ("sk", text(&self.name))];
        match &self.rights {
            Permissions::All => pairs.push((KEYS, keys)),
            Permissions::Only(grants) => {
                let words = grants.iter().map(|grant| text(&grant.to_string())).collect();
                pairs.extend([(LIMITED_KEYS, keys), ("rights", AttributeValue::L(words))]);
            }
        }
        if let Some(pass) = &self.pass {
            pairs.push(("pass", AttributeValue::B(pass.to_vec())));
        }
        pairs.into_iter().collect()
    }

    /// Decodes the row. Permissions unknown to this version are dropped and grant nothing.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<UserRow, RowError> {
        let row = Reader::new(attributes);
        let limited = row.has("rights");
        let attribute = if limited { LIMITED_KEYS } else { KEYS };
        let Some(AttributeValue::L(keys)) = attributes.get(attribute) else {
            return Err(RowError { attribute });
        };
        let word = |value: &AttributeValue| match value {
            AttributeValue::S(word) => Some(word.parse::<Grant>().ok()),
            _ => None,
        };
        let rights = if limited {
            Permissions::Only(BTreeSet::from_iter(row.list("rights", word)?.into_iter().flatten()))
        } else {
            Permissions::All
        };
        let pass = row.has("pass").then(|| row.binary("pass")).transpose()?;
        Ok(UserRow {
            name: row.text("sk")?,
            keys: keys.iter().map(AccessKeyRow::from_value).collect::<Result<_, _>>()?,
            rights,
            pass: pass.map(|pass| pass.try_into().map_err(|_| RowError { attribute: "pass" })).transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_row_round_trips() {
        let key = |id: &str| AccessKeyRow { id: id.into(), sealed_secret: vec![0, 255], created_ms: 7 };
        let rights = |words: &[&str]| Permissions::parse(words.iter().copied()).unwrap();
        let kinds = [
            (vec![], rights(&["all"]), None),
            (vec![key("a")], rights(&["nothing"]), Some([7; 32])),
            (vec![key("b"), key("a")], rights(&["read", "write:orders"]), None),
        ];
        for (keys, rights, pass) in kinds {
            let row = UserRow { name: "ann@sea".into(), keys, rights, pass };
            assert_eq!(UserRow::from_attributes(&row.to_attributes()), Ok(row));
        }
        assert_eq!(UserRow::from_attributes(&Attributes::default()), Err(RowError { attribute: "keys" }));
    }

    #[test]
    fn releases_without_permissions_ignore_restricted_users() {
        let key = AccessKeyRow { id: "a".into(), sealed_secret: vec![1], created_ms: 7 };
        let mut row = UserRow::new("ann", key);
        // The only attribute that those versions read.
        let reads = |row: &UserRow| row.to_attributes().get("keys").is_some();
        assert!(reads(&row));
        row.rights = Permissions::parse(["read"]).unwrap();
        assert!(!reads(&row));
    }

    #[test]
    fn an_unknown_permission_allows_nothing() {
        let mut row =
            UserRow::new("ann", AccessKeyRow { id: "a".into(), sealed_secret: vec![], created_ms: 7 });
        row.rights = Permissions::parse(["read:orders"]).unwrap();
        let mut attributes = row.to_attributes().into_vec();
        let rights = attributes.iter_mut().find(|attribute| attribute.name == "rights").unwrap();
        rights.value = AttributeValue::L(["dream", "read:orders"].map(text).to_vec());
        assert_eq!(UserRow::from_attributes(&Attributes::new(attributes)), Ok(row));
    }

    #[test]
    fn names_are_those_of_iam() {
        assert!(is_user_name("ann") && is_user_name("+=,.@_-9Z") && is_user_name(&"a".repeat(64)));
        for wrong in ["", "a b", "a/b", "é", &"a".repeat(65)] {
            assert!(!is_user_name(wrong), "{wrong}");
        }
    }
}
