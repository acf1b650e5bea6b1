//! Copies the policies of a lost cluster into a new one. Existing policies stay, so an interrupted run can be repeated.

use crate::archive::Catalogue;
use evenkeel_client::{Client, Error};
use evenkeel_model::catalogue::{TableRow, UserRow, table_security_name, user_security_name};
use evenkeel_policy::{Holder, StoredPolicy, stream_label};

/// The expected revision of a row that does not exist.
const ABSENT: Option<u64> = Some(0);

/// Restores revocations, and the policies of all restored users, which differ from others of the same name by their
/// access keys.
pub async fn restore_user_policies(client: &Client, lost: &Catalogue) -> Result<(), Error> {
    // The new cluster may have the same CA.
    for row in lost.security.iter().filter(|row| row.name.starts_with(evenkeel_trust::REVOKED_PREFIX)) {
        client.change_security(&row.name, Some(row.value.clone()), ABSENT).await?;
    }
    for user in client.users().await? {
        let shares_key =
            |old: &UserRow| old.keys.iter().any(|old| user.keys.iter().any(|key| key.id == old.id));
        if !lost.users.iter().any(|old| old.name == user.name && shares_key(old)) {
            continue;
        }
        let prefix = user_security_name(&user.name, "");
        for row in lost.security.iter().filter(|row| row.name.starts_with(&prefix)) {
            client.change_security(&row.name, Some(row.value.clone()), ABSENT).await?;
        }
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
        let new = client.describe_table(&table.name).await?;
        let name = table_security_name(new.id, &row.name[prefix.len()..]);
        let Some(mut stored) = StoredPolicy::from_row(row) else {
            client.change_security(&name, Some(row.value.clone()), ABSENT).await?;
            continue;
        };
        if let Holder::Stream(_, made_ms) = &mut stored.holder {
            let was_current = table.duties.stream.is_some_and(|stream| stream.made_ms == *made_ms);
            let Some(stream) = new.duties.stream.filter(|_| was_current) else { continue };
            stored.document = stored.document.replace(&stream_label(*made_ms), &stream_label(stream.made_ms));
            *made_ms = stream.made_ms;
        }
        client.change_security(&name, Some(stored.encode()), ABSENT).await?;
    }
    Ok(())
}
