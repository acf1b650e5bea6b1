//! Copies the policies of a lost cluster into a new one. Existing policies stay, so an interrupted run can be repeated.

use crate::archive::Catalogue;
use evenkeel_audit::SELECTION_PREFIX;
use evenkeel_client_core::encryption::{self, ALIAS_PREFIX};
use evenkeel_client_core::sessions::{self, DELETED_USER_PREFIX};
use evenkeel_client_core::{Client, Error};
use evenkeel_model::catalogue::quotas::QUOTA_PREFIX;
use evenkeel_model::catalogue::streams::{split_stream_security_name, stream_security_name};
use evenkeel_model::catalogue::{SecurityRow, TableRow, table_security_name, user_security_name};
use evenkeel_policy::{
    DELETED_ROLE_PREFIX, Deletion, HOME_SETTING, Holder, ROLE_PREFIX, StoredPolicy, generation_setting,
    stream_label,
};

/// The expected revision of a row that does not exist.
const ABSENT: Option<u64> = Some(0);

/// Restores revocations, since the new cluster may have the same CA, and the other settings of the whole cluster.
pub async fn restore_cluster_settings(client: &Client, lost: &Catalogue) -> Result<(), Error> {
    for prefix in [
        evenkeel_trust::REVOKED_PREFIX,
        DELETED_USER_PREFIX,
        HOME_SETTING,
        ALIAS_PREFIX,
        QUOTA_PREFIX,
        ROLE_PREFIX,
        SELECTION_PREFIX,
    ] {
        copy(client, lost, |name| name.starts_with(prefix)).await?;
    }
    Ok(())
}

/// Restores the policies and the generation of a user that is about to be created.
pub async fn restore_user_policies(client: &Client, lost: &Catalogue, user: &str) -> Result<(), Error> {
    let prefix = user_security_name(user, "");
    copy(client, lost, |name| name.starts_with(&prefix)).await?;
    if row(lost, &sessions::setting(user)).is_some() {
        // Otherwise a user without a generation would get one, which its certificates lack.
        client.change_security(&generation_setting(user), Some(Vec::new()), ABSENT).await?;
    }
    Ok(())
}

fn row<'a>(lost: &'a Catalogue, name: &str) -> Option<&'a SecurityRow> {
    lost.security.iter().find(|row| row.name == name)
}

/// A table's setting without the grants to principals that were deleted since: it may be from an earlier catalogue.
fn without_ended_grants(lost: &Catalogue, setting: &SecurityRow) -> SecurityRow {
    // Release 0.4.0 gave a user its predecessor's grants, and it keeps them.
    let has_inherited = |name: &str| {
        lost.users.iter().any(|user| user.name == name)
            && row(lost, &generation_setting(name)).is_none_or(|generation| generation.value.is_empty())
    };
    let mut setting = setting.clone();
    for marker in &lost.security {
        let user = marker.name.strip_prefix(DELETED_USER_PREFIX).filter(|name| !has_inherited(name));
        let role = marker.name.strip_prefix(DELETED_ROLE_PREFIX).map(|name| format!("{ROLE_PREFIX}{name}"));
        let Some(principal) = user.or(role.as_deref()) else { continue };
        let deletion = Deletion { principal, at_ms: sessions::generation(marker) };
        if setting.revision < deletion.at_ms
            && let Some(policy) = deletion.rewrite(&setting)
        {
            setting.value = policy.encode();
        }
    }
    setting
}

async fn copy(client: &Client, lost: &Catalogue, is_wanted: impl Fn(&str) -> bool) -> Result<(), Error> {
    for row in lost.security.iter().filter(|row| is_wanted(&row.name)) {
        client.change_security(&row.name, Some(row.value.clone()), ABSENT).await?;
    }
    Ok(())
}

/// Restores a table's policy and other security settings, and its stream's policy if the new table has a stream already.
pub async fn restore_table_policies(
    client: &Client,
    lost: &Catalogue,
    table: &TableRow,
) -> Result<(), Error> {
    let prefix = table_security_name(table.id, "");
    let rows = lost.security.iter().filter(|row| row.name.starts_with(&prefix));
    for row in rows {
        let row = &without_ended_grants(lost, row);
        // SSEDescription must not claim encryption that the new cluster lacks.
        if row.name.ends_with("/sse") && encryption::describe(client).await?.nodes(true).is_empty() {
            continue;
        }
        let new = client.describe_table(&table.name).await?;
        let name =
            match (split_stream_security_name(&row.name), table.features.stream.zip(new.features.stream)) {
                (None, _) => table_security_name(new.id, &row.name[prefix.len()..]),
                (Some((made_ms, part)), Some((old, stream))) if old.made_ms == made_ms => {
                    stream_security_name(new.id, stream.made_ms, part)
                }
                // Retired streams are not restored.
                (Some(_), _) => continue,
            };
        let Some(mut stored) = StoredPolicy::from_row(row) else {
            client.change_security(&name, Some(row.value.clone()), ABSENT).await?;
            continue;
        };
        if let Holder::Stream(_, made_ms) = &mut stored.holder {
            let was_current = table.features.stream.is_some_and(|stream| stream.made_ms == *made_ms);
            let Some(stream) = new.features.stream.filter(|_| was_current) else { continue };
            stored.document = stored.document.replace(&stream_label(*made_ms), &stream_label(stream.made_ms));
            *made_ms = stream.made_ms;
        }
        client.change_security(&name, Some(stored.encode()), ABSENT).await?;
    }
    copy(client, lost, |name| name.strip_prefix(SELECTION_PREFIX) == Some(table.name.as_str())).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::{AccessKeyRow, UserRow};

    #[test]
    fn a_table_that_comes_back_grants_nothing_to_principals_deleted_since() {
        let paths = ["user/again", "user/gone", "role/shop", "user/heir", "user/later"];
        let arns = paths.map(|path| format!("arn:aws:iam::000000000000:{path}"));
        let statement = serde_json::json!({ "Effect": "Allow", "Principal": { "AWS": arns }, "Action": "*", "Resource": "*" });
        let document = serde_json::json!({ "Statement": statement }).to_string();
        let value =
            StoredPolicy { holder: Holder::Table("t".to_owned()), is_enforced: true, document }.encode();
        let setting = |(name, revision): (&str, u64)| SecurityRow {
            name: name.to_owned(),
            revision,
            value: revision.to_string().into(),
        };
        let key = AccessKeyRow { id: "a".to_owned(), sealed_secret: Vec::new(), created_ms: 0 };
        let security = [
            ("deleted-user/again", 9),
            ("user/again/generation", 9),
            ("deleted-user/gone", 9),
            ("deleted-role/shop", 9),
            ("deleted-user/heir", 9),
            ("deleted-user/later", 1),
            ("user/later/generation", 1),
        ];
        let users = ["again", "heir", "later"].map(|name| UserRow::new(name, key.clone())).to_vec();
        let lost = Catalogue { users, security: security.map(setting).to_vec(), ..Catalogue::default() };
        let restored = without_ended_grants(&lost, &SecurityRow { value, ..setting(("table/7/policy", 5)) });
        let document = StoredPolicy::from_row(&restored).unwrap().document;
        assert_eq!(
            paths.map(|path| document.contains(path)),
            [false, false, false, true, true],
            "{document}"
        );
    }
}
