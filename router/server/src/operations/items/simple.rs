//! GetItem and PutItem for a [`SimpleRequest`], using only the connection's buffers.

use super::{encode_condition, read, respond_get, write};
use crate::operations::Call;
use crate::response::{ApiResponse, malformed};
use crate::scratch::SendBuffer;
use evenkeel_client_core::{Change, KeyHint};
use evenkeel_dynamodb::reply::{CapacityParts, write_simple};
use evenkeel_dynamodb::request::{GetItem, ReturnValues, SimpleRequest, WriteRequest};
use evenkeel_dynamodb::{ApiError, TableName};
use evenkeel_model::Attributes;
use evenkeel_model::compact::structure_bytes;

/// The JSON of a larger item may need the thread pool, or the memory budget of large responses.
const BUFFERED_ITEM_BYTES_MAX: usize = 10 * 1024;
/// The same for an item with more values. One byte can become `{"NULL":true},`.
const BUFFERED_VALUES_MAX: usize = 4 * 1024;

pub async fn get(
    call: &Call<'_>,
    request: &SimpleRequest<'_>,
    key: &mut Vec<u8>,
    send: &mut SendBuffer,
) -> Result<ApiResponse, ApiError> {
    call.caller.check(call.operation, call.region, request)?;
    let opened = call.open(request.table, || KeyHint::among(&request.to_attributes())).await?;
    request.encode_key(&opened.table.schema, key)?;
    let found = read(call, &opened, key, request.consistent, &[]).await?;
    let is_large =
        |item: &[u8]| item.len() > BUFFERED_ITEM_BYTES_MAX || structure_bytes(item) > BUFFERED_VALUES_MAX;
    if found.item.as_deref().is_some_and(is_large) {
        return respond_get(GetItem::parse(call.body)?, found).await;
    }
    answer(request, found.item.as_deref(), &found.used, send)
}

pub async fn put(
    call: &Call<'_>,
    request: &SimpleRequest<'_>,
    key: &mut Vec<u8>,
    send: &mut SendBuffer,
) -> Result<ApiResponse, ApiError> {
    call.caller.check(call.operation, call.region, request)?;
    let opened = call.open(request.table, || KeyHint::among(&request.to_attributes())).await?;
    request.encode_key(&opened.table.schema, key)?;
    call.index_checks().item(&opened.table, request.item)?;
    let defaults = WriteRequest {
        // Unused, since the table is open.
        table: TableName::default(),
        condition: None,
        return_values: ReturnValues::None,
        return_old_on_failure: false,
        capacity: request.capacity,
        metrics: false,
    };
    let options = request.write.as_ref().unwrap_or(&defaults);
    let condition = encode_condition(options);
    let written =
        write(call, &opened, options, (key, Change::Put(request.item)), condition.as_deref()).await?;
    if options.return_values == ReturnValues::None {
        return answer(request, None, &written.used, send);
    }
    super::answer(call, options, &Attributes::default(), written, None).await
}

fn answer(
    request: &SimpleRequest<'_>,
    item: Option<&[u8]>,
    used: &CapacityParts,
    send: &mut SendBuffer,
) -> Result<ApiResponse, ApiError> {
    let expected_bytes = 2 * item.map_or(0, <[u8]>::len) + 64;
    send.write_body(expected_bytes, |out| write_simple(out, request, item, used)).map_err(malformed)?;
    Ok(ApiResponse::buffered())
}
