//! The tags of streams, which are independent of their tables' tags. They are a JSON object in a security row.

use super::{Call, respond};
use crate::response::{ApiResponse, api_error};
use evenkeel_client_core::{Error, TableChange};
use evenkeel_dynamodb::{ApiError, reply, request, resource_not_found};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::streams::{TAGS_SETTING, stream_security_name};
use evenkeel_model::limits::TAGS_MAX;

pub(super) struct StreamTags<'a> {
    pub arn: &'a str,
    pub table: &'a str,
    pub made_ms: u64,
}

impl StreamTags<'_> {
    pub(super) async fn list(&self, call: &Call<'_>) -> Result<ApiResponse, ApiError> {
        let (tagged, _) = self.read(call).await?;
        Ok(respond(|out| reply::write_tags(out, &tagged)))
    }

    /// TagResource and UntagResource. They start over if another request has changed the tags meanwhile.
    pub(super) async fn change(
        &self,
        call: &Call<'_>,
        change: &TableChange,
    ) -> Result<ApiResponse, ApiError> {
        let client = call.client.for_one_request();
        loop {
            let (TableRow { id, mut tags, .. }, revision) = self.read(call).await?;
            tags.retain(|key, _| !change.tags_removed.contains(key));
            tags.extend(change.tags_set.iter().cloned());
            if tags.len() > TAGS_MAX {
                return Err(request::too_many_tags());
            }
            let value = (!tags.is_empty()).then(|| serde_json::json!(tags).to_string().into_bytes());
            let name = stream_security_name(id, self.made_ms, TAGS_SETTING);
            if client.change_security(&name, value, Some(revision)).await.map_err(api_error)?.is_some() {
                return Ok(ApiResponse::done(Vec::new()));
            }
        }
    }

    /// The table's row with the stream's tags instead of its own, and their revision.
    async fn read(&self, call: &Call<'_>) -> Result<(TableRow, u64), ApiError> {
        let owner = call.stream_owner(self.table, self.made_ms).await?;
        let (table, _) = owner.ok_or_else(|| resource_not_found(self.arn))?;
        let name = stream_security_name(table.id, self.made_ms, TAGS_SETTING);
        let row = call.client.security_row(&name).await.map_err(api_error)?;
        let tags = row.as_ref().map(|row| evenkeel_json::from_slice(&row.value)).transpose();
        let tags = tags.map_err(|error| api_error(Error::internal(error)))?.unwrap_or_default();
        Ok((TableRow { tags, ..table }, row.map_or(0, |row| row.revision)))
    }
}
