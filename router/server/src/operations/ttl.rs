//! The UpdateTimeToLive handler.

use super::tables::{change_error, named_row};
use super::{Call, control_retries, replicas, respond};
use crate::response::ApiResponse;
use evenkeel_client_core::{ExpiryChange, FeaturesChange, TableChange};
use evenkeel_dynamodb::request::UpdateTimeToLive;
use evenkeel_dynamodb::{ApiError, reply};
use evenkeel_model::catalogue::SettingsChange;

pub async fn update(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(UpdateTimeToLive::parse).await?;
    if !control_retries::is_resumed(call) {
        change(call, &request).await?;
    }
    Ok(respond(|out| reply::write_expiry(out, &request.attribute, request.is_on)))
}

async fn change(call: &Call<'_>, request: &UpdateTimeToLive) -> Result<(), ApiError> {
    let name = &request.table;
    request.check(&named_row(call.client, name).await?)?;
    let expiry = if request.is_on { ExpiryChange::On(request.attribute.clone()) } else { ExpiryChange::Off };
    let features = FeaturesChange { expiry: Some(expiry), ..FeaturesChange::default() };
    let change = TableChange::default();
    let settings = SettingsChange::default();
    let changed = call.client.update_full_table(name, change, settings, features).await;
    replicas::explain_busy(call, name, &changed).await?;
    changed.map(drop).map_err(|error| change_error(name, error))
}
