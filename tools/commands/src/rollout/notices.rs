//! What the operator should know before a rollout restarts anything. None of it keeps a server from starting.

use crate::output::eprint;
use crate::policy::arns;
use evenkeel_client_core::{Client, Error};
use evenkeel_console::encryption::EncryptionReport;
use evenkeel_storage::LOG_VERSION;

/// Nodes of release 0.5.0 cannot say where their key file is.
const KEY_FILE_NOTICE: &str = "the root key is in a file. A node that has it on a data disk keeps starting, but a new or \
    emptied one then needs node.allow_key_on_data_disk; `evenkeel status` names such nodes once they are upgraded";

pub async fn print(client: &Client) -> Result<(), Error> {
    let mut notices = arns::warnings(client, &client.security_rows().await?).await;
    let versions = client.admin().node_versions().await?;
    let is_upgrade = versions.iter().flat_map(|node| &node.versions).any(|own| own.log < LOG_VERSION);
    if is_upgrade
        && EncryptionReport::read(client).await?.root_keys().iter().any(|key| key.starts_with("file:"))
    {
        notices.push(KEY_FILE_NOTICE.to_owned());
    }
    for notice in notices {
        eprint(format_args!("warning: {notice}"));
    }
    Ok(())
}
