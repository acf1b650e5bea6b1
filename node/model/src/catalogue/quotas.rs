//! Storage quotas. They are security settings, so that a table's owner cannot lift them, and they go by the table's
//! name, so that deleting it does not lift them either.

use super::SecurityRows;

/// The rest of a setting's name is the table's, and its value is a number of bytes in decimal digits.
pub const QUOTA_PREFIX: &str = "quota/";

/// Each table name with a quota, and that quota in bytes.
pub fn quotas(rows: &SecurityRows) -> impl Iterator<Item = (&str, u64)> {
    rows.with_prefix(QUOTA_PREFIX).filter_map(|row| {
        Some((row.name.strip_prefix(QUOTA_PREFIX)?, str::from_utf8(&row.value).ok()?.parse().ok()?))
    })
}
