//! Permissions of API users.
//!
//! A permission is `read`, `write` or `manage`. Alone it applies to all tables; `read:orders` applies to one, and
//! `write:logs-*` to a name prefix. User rows, messages and command lines all use this syntax.
//!
//! `import:BUCKET` and `export:BUCKET` apply to objects: a bucket, a folder (`files/daily/`) or a prefix (`files/day-*`).
//! Earlier releases ignore these words in user rows.

use crate::limits::{TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// Maximum permissions per user.
pub const RIGHTS_MAX: usize = 100;
/// The keyword for all permissions, including those of future versions.
const EVERYTHING: &str = "all";
/// The keyword for no permissions.
const NOTHING: &str = "nothing";
/// The wildcard at the end of a table name.
const ANY: &str = "*";
/// Maximum length of a bucket name, a slash and an object key.
const LOCATION_BYTES_MAX: usize = 255 + 1 + 1024;

/// A permission on a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Reading its items.
    Read,
    /// Writing and deleting items.
    Write,
    /// Creating, updating and deleting the table itself.
    Manage,
}

/// A permission on objects in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Transfer {
    /// Reading them into a table.
    Import,
    /// Writing a table to them.
    Export,
}

/// A permission and the tables or objects it applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant(Scope);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// A table name, or a prefix followed by `*`.
    Tables(Permission, String),
    /// A prefix of `BUCKET/KEY`.
    Objects(Transfer, String),
}

/// A user's permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permissions {
    /// All permissions on all tables.
    All,
    /// These, and nothing else.
    Only(BTreeSet<Grant>),
}

/// Why permissions cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PermissionsError {
    /// An unknown permission.
    #[error(
        "{0:?} is not a permission: use read, write or manage, alone for all tables or as in read:orders; \
         for buckets, use import:BUCKET or export:BUCKET, optionally with /FOLDER/ or a final *"
    )]
    Unknown(String),
    /// No table can have such a name.
    #[error(
        "{0:?} has no valid table name: use {TABLE_NAME_BYTES_MIN} to {TABLE_NAME_BYTES_MAX} characters \
         from a-z, A-Z, 0-9, _, . and -, or a prefix followed by *"
    )]
    Tables(String),
    /// `all` or `nothing` is combined with other permissions.
    #[error("{0} cannot be combined with other permissions")]
    NotAlone(String),
    /// Over the limit.
    #[error(
        "a user can have at most {RIGHTS_MAX} permissions, not {0}; end a name with * to match many tables"
    )]
    TooMany(usize),
}

impl Permission {
    const ALL: [Permission; 3] = [Permission::Read, Permission::Write, Permission::Manage];

    /// Its keyword.
    pub fn name(self) -> &'static str {
        match self {
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::Manage => "manage",
        }
    }
}

impl Transfer {
    /// Its keyword.
    pub fn name(self) -> &'static str {
        match self {
            Transfer::Import => "import",
            Transfer::Export => "export",
        }
    }
}

impl Grant {
    /// For a grant on tables: the permission, and a table name or a prefix followed by `*`.
    pub fn tables(&self) -> Option<(Permission, &str)> {
        match &self.0 {
            Scope::Tables(right, tables) => Some((*right, tables)),
            Scope::Objects(..) => None,
        }
    }

    /// For a grant on objects: the permission, and a prefix of `BUCKET/KEY`.
    pub fn objects(&self) -> Option<(Transfer, &str)> {
        match &self.0 {
            Scope::Objects(transfer, prefix) => Some((*transfer, prefix)),
            Scope::Tables(..) => None,
        }
    }

    /// The permission that it grants on a table.
    fn on(&self, table: &str) -> Option<Permission> {
        let (right, tables) = self.tables()?;
        tables.strip_suffix(ANY).map_or(table == tables, |prefix| table.starts_with(prefix)).then_some(right)
    }
}

fn is_name_char(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.-".contains(&byte)
}

/// Whether a store might resolve a path to one outside its parent folders.
fn leaves_folder(path: &str) -> bool {
    path.split(['/', '\\']).any(|segment| segment == "..")
}

/// The prefix of `BUCKET/KEY` that a location stands for. Without `*` it is a folder, so `a` never includes `ab`.
fn object_prefix(location: &str) -> Option<String> {
    let location = location.strip_prefix("s3://").unwrap_or(location);
    let prefix = match location.strip_suffix(ANY) {
        Some(prefix) => prefix.to_owned(),
        None => format!("{}/", location.strip_suffix('/').unwrap_or(location)),
    };
    let is_valid = prefix.bytes().take_while(|byte| *byte != b'/').all(is_name_char)
        && !prefix.starts_with('/')
        && !prefix.contains("//")
        && !prefix.contains(|character: char| character == '*' || character.is_control())
        && !leaves_folder(&prefix)
        && prefix.len() <= LOCATION_BYTES_MAX;
    is_valid.then_some(prefix)
}

impl FromStr for Grant {
    type Err = PermissionsError;

    fn from_str(text: &str) -> Result<Grant, PermissionsError> {
        let unknown = || PermissionsError::Unknown(text.to_owned());
        // These words never stand alone, or `import,export:files` would open every bucket.
        for transfer in [Transfer::Import, Transfer::Export] {
            if let Some((_, location)) = text.split_once(':').filter(|(word, _)| *word == transfer.name()) {
                return Ok(Grant(Scope::Objects(transfer, object_prefix(location).ok_or_else(unknown)?)));
            }
        }
        let (word, tables) = text.split_once(':').unwrap_or((text, ANY));
        let right = Permission::ALL.into_iter().find(|right| right.name() == word);
        let right = right.ok_or_else(unknown)?;
        let (name, bytes_min) = match tables.strip_suffix(ANY) {
            Some(beginning) => (beginning, 0),
            None => (tables, TABLE_NAME_BYTES_MIN),
        };
        if !(bytes_min..=TABLE_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_name_char) {
            return Err(PermissionsError::Tables(tables.to_owned()));
        }
        Ok(Grant(Scope::Tables(right, tables.to_owned())))
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Scope::Tables(right, tables) if tables == ANY => f.write_str(right.name()),
            Scope::Tables(right, tables) => write!(f, "{}:{tables}", right.name()),
            Scope::Objects(transfer, prefix) => match prefix.strip_suffix('/') {
                Some(bucket) if !bucket.contains('/') => write!(f, "{}:{bucket}", transfer.name()),
                Some(_) => write!(f, "{}:{prefix}", transfer.name()),
                None => write!(f, "{}:{prefix}{ANY}", transfer.name()),
            },
        }
    }
}

impl Permissions {
    /// Parses permissions. `all` or `nothing` must be the only word.
    ///
    /// # Errors
    /// The first invalid word.
    pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Result<Permissions, PermissionsError> {
        let words: Vec<&str> = words.into_iter().collect();
        match words.as_slice() {
            [EVERYTHING] => return Ok(Permissions::All),
            [NOTHING] => return Ok(Permissions::Only(BTreeSet::new())),
            _ => {}
        }
        if let Some(word) = words.iter().find(|word| [EVERYTHING, NOTHING].contains(word)) {
            return Err(PermissionsError::NotAlone((*word).to_owned()));
        }
        if words.len() > RIGHTS_MAX {
            return Err(PermissionsError::TooMany(words.len()));
        }
        Ok(Permissions::Only(words.into_iter().map(str::parse::<Grant>).collect::<Result<BTreeSet<_>, _>>()?))
    }

    /// The words that [`Permissions::parse`] reads.
    pub fn words(&self) -> Vec<String> {
        match self {
            Permissions::All => vec![EVERYTHING.to_owned()],
            Permissions::Only(grants) if grants.is_empty() => vec![NOTHING.to_owned()],
            Permissions::Only(grants) => grants.iter().map(ToString::to_string).collect(),
        }
    }

    /// Whether they include this permission on a table.
    pub fn allow(&self, right: Permission, table: &str) -> bool {
        self.hold(|grant| grant.on(table) == Some(right))
    }

    /// Whether they include any permission on a table.
    pub fn allow_any(&self, table: &str) -> bool {
        self.hold(|grant| grant.on(table).is_some())
    }

    /// Whether they include this permission on all tables, including future ones.
    pub fn allow_everywhere(&self, right: Permission) -> bool {
        self.hold(|grant| grant.tables() == Some((right, ANY)))
    }

    /// Whether they include this permission on every object of a bucket whose key begins with `prefix`.
    pub fn allow_bucket(&self, transfer: Transfer, bucket: &str, prefix: &str) -> bool {
        let path = format!("{bucket}/{prefix}");
        let covers = |(granted, start): (Transfer, &str)| granted == transfer && path.starts_with(start);
        self.hold(|grant| grant.objects().is_some_and(covers) && !leaves_folder(&path))
    }

    /// Whether they include any permission on a bucket.
    pub fn names_buckets(&self) -> bool {
        self.hold(|grant| grant.objects().is_some())
    }

    fn hold(&self, is_enough: impl Fn(&Grant) -> bool) -> bool {
        match self {
            Permissions::All => true,
            Permissions::Only(grants) => grants.iter().any(is_enough),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(words: &str) -> Result<Permissions, PermissionsError> {
        Permissions::parse(words.split(' '))
    }

    #[test]
    fn permissions_apply_to_the_named_tables() {
        let some = rights("read write:orders manage:logs-*").unwrap();
        assert!(some.allow(Permission::Read, "orders") && some.allow(Permission::Read, "any"));
        assert!(some.allow(Permission::Write, "orders") && !some.allow(Permission::Write, "orders2"));
        assert!(some.allow(Permission::Manage, "logs-1") && !some.allow(Permission::Manage, "logs"));
        assert!(some.allow_everywhere(Permission::Read) && !some.allow_everywhere(Permission::Write));
        let one = rights("manage:logs-*").unwrap();
        assert!(
            one.allow_any("logs-") && !one.allow_any("orders") && !one.allow_everywhere(Permission::Manage)
        );
        let all = rights("all").unwrap();
        let nothing = rights("nothing").unwrap();
        for right in Permission::ALL {
            assert!(all.allow(right, "orders") && all.allow_everywhere(right));
            assert!(!nothing.allow(right, "orders") && !nothing.allow_any("orders"));
        }
    }

    #[test]
    fn permissions_round_trip_through_text() {
        for words in ["all", "nothing", "read", "read:a.b_c-D9 write:logs-* manage"] {
            assert_eq!(rights(words).unwrap().words().join(" "), words);
        }
        assert_eq!(rights("read:* read").unwrap().words(), ["read"], "both say the same");
    }

    #[test]
    fn errors_name_the_invalid_permission() {
        let cases = [
            ("reed", "\"reed\" is not a permission"),
            ("", "\"\" is not a permission"),
            ("Read", "\"Read\" is not a permission"),
            ("read:", "\"\" has no valid table name"),
            ("read:ab", "\"ab\" has no valid table name"),
            ("read:a*b*", "\"a*b*\" has no valid table name"),
            ("read:or ders", "\"or\" has no valid table name"),
            ("all read", "all cannot be combined"),
            ("read nothing", "nothing cannot be combined"),
        ];
        for (words, expected) in cases {
            let error = rights(words).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{words}: {error}");
        }
        assert_eq!(rights(&["read"; 101].join(" ")), Err(PermissionsError::TooMany(101)));
    }

    #[test]
    fn a_bucket_permission_covers_only_prefixes_inside_it() {
        let some = rights("import:files/team import:logs-* import:s3://whole/* export:out/day-*").unwrap();
        assert_eq!(some.words(), ["import:files/team/", "import:logs-*", "import:whole", "export:out/day-*"]);
        assert_eq!(rights(&some.words().join(" ")).unwrap(), some);
        let imports = |path: &str| {
            let (bucket, prefix) = path.split_once('/').unwrap();
            some.allow_bucket(Transfer::Import, bucket, prefix)
        };
        for inside in ["files/team/", "files/team/a", "logs-1/", "whole/", "whole/a/b"] {
            assert!(imports(inside), "{inside}");
        }
        for outside in ["files/", "files/team", "files/team2/", "files/team/../a", "whole2/", "out/day-1"] {
            assert!(!imports(outside), "{outside}");
        }
        assert!(some.allow_bucket(Transfer::Export, "out", "day-1/") && !some.allow_any("logs-1"));
        assert!(!rights("read write manage").unwrap().names_buckets());
        for invalid in ["import", "export:", "import:/a", "import:a/../b", "import:a/*/b", "import:gs://a"] {
            assert_eq!(rights(invalid), Err(PermissionsError::Unknown(invalid.to_owned())));
        }
    }
}
