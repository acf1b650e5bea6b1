//! Finds a stream, which is the latest one of its table or a retired one.

use super::{Call, OpenTable};
use crate::response::api_error;
use evenkeel_client_core::{Client, Error, KeyHint};
use evenkeel_dynamodb::request::{ShardIterator, StreamName};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::features::Stream;
use evenkeel_model::catalogue::streams::{RetiredStream, remnant_name, retired_prefix};
use evenkeel_model::catalogue::{SecurityRow, TableRow, TableStatus};
use evenkeel_policy::stream_time;
use evenkeel_process::system::now_ms;
use std::sync::Arc;

pub(super) struct OpenStream {
    pub client: Client,
    /// Its table, with this stream as the latest one.
    pub table: Arc<TableRow>,
    /// The same, under the name by which its partitions are found now.
    pub source: Arc<TableRow>,
    pub stream: Stream,
}

fn unexpired<'a>(rows: impl IntoIterator<Item = &'a SecurityRow>) -> impl Iterator<Item = RetiredStream> {
    rows.into_iter().filter_map(RetiredStream::from_row).filter(|retired| retired.expires_ms() > now_ms())
}

impl Call<'_> {
    pub(super) async fn open_stream(&self, name: &StreamName) -> Result<Option<OpenStream>, ApiError> {
        let made_ms = stream_time(&name.label);
        self.find_stream(&name.table, || KeyHint::Nothing, |_, stream| Some(stream.made_ms) == made_ms).await
    }

    pub(super) async fn open_iterator(
        &self,
        iterator: &ShardIterator,
    ) -> Result<Option<OpenStream>, ApiError> {
        let is_wanted =
            |table: &TableRow, stream: &Stream| (table.id, stream.since) == (iterator.id, iterator.stream);
        self.find_stream(&iterator.table, || KeyHint::at(iterator.lower.clone()), is_wanted).await
    }

    /// Reads the retired streams whose row names have this prefix from the catalogue.
    pub(super) async fn retired_streams(&self, prefix: &str) -> Result<Vec<RetiredStream>, ApiError> {
        Ok(unexpired(&self.client.security_rows_with_prefix(prefix).await.map_err(api_error)?).collect())
    }

    /// Reads the table of a stream from the catalogue, and whether the stream is retired.
    pub(super) async fn stream_owner(
        &self,
        name: &str,
        made_ms: u64,
    ) -> Result<Option<(TableRow, bool)>, ApiError> {
        let has_it = |table: &TableRow| table.features.stream.is_some_and(|stream| stream.made_ms == made_ms);
        match self.client.describe_table(name).await {
            Ok(table) if has_it(&table) && table.status != TableStatus::Deleting => {
                return Ok(Some((table, false)));
            }
            Ok(_) | Err(Error::TableNotFound { .. }) => {}
            Err(error) => return Err(api_error(error)),
        }
        let retired = self.retired_streams(&retired_prefix(name)).await?;
        Ok(retired.into_iter().map(|retired| (retired.table, true)).find(|(table, _)| has_it(table)))
    }

    async fn find_stream(
        &self,
        name: &str,
        hint: impl Fn() -> KeyHint,
        is_wanted: impl Fn(&TableRow, &Stream) -> bool,
    ) -> Result<Option<OpenStream>, ApiError> {
        let live = match self.open(name, &hint).await {
            Ok(OpenTable { client, table }) => {
                match table.features.stream.filter(|stream| is_wanted(&table, stream)) {
                    Some(stream) => {
                        return Ok(Some(OpenStream { client, source: table.clone(), table, stream }));
                    }
                    None => Some(table.id),
                }
            }
            Err(error) if error.kind == ErrorKind::ResourceNotFound => None,
            Err(error) => return Err(error),
        };
        let is_it = |retired: &RetiredStream| is_wanted(&retired.table, &retired.stream);
        let prefix = retired_prefix(name);
        let known = self.client.known_security();
        let cached = unexpired(known.with_prefix(&prefix)).find(is_it);
        let retired = match cached {
            Some(retired) => Some(retired),
            None => self.retired_streams(&prefix).await?.into_iter().find(is_it),
        };
        let Some(RetiredStream { table, stream, .. }) = retired else { return Ok(None) };
        let client = self.client.for_one_request();
        let mut source = table.clone();
        if live != Some(table.id) {
            match client.open_table(&remnant_name(&table), &hint).await {
                Ok((_, remnant)) => source.name.clone_from(&remnant.name),
                // The table is still being deleted, and has its own name.
                Err(Error::TableNotFound { .. }) => {}
                Err(error) => return Err(api_error(error)),
            }
        }
        Ok(Some(OpenStream { client, table: Arc::new(table), source: Arc::new(source), stream }))
    }
}
