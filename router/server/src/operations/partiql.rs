//! PartiQL operations. A statement is authorized, its table is opened, and it is then planned into ordinary requests.

use super::batch::all;
use super::items::{self, GetResult, PageResult, Written};
use super::transactions::{self, TransactResult};
use super::{Call, OpenTable, RESPONSE_BYTES, is_schema_error, may_be_stale, respond};
use crate::offload::{parsed, sized};
use crate::response::{ApiResponse, malformed};
use bytes::Bytes;
use evenkeel_client::{Client, KeyHint, StoredItem};
use evenkeel_dynamodb::partiql::{
    BatchExecuteStatement, ExecuteStatement, ExecuteTransaction, Position, Read, RequestedStatement,
    Selection, in_transaction,
};
use evenkeel_dynamodb::reply::{self, Cancellation, CapacityParts, StatementCapacity, StatementResult};
use evenkeel_dynamodb::request::{
    GetItem, ReturnValues, TransactGetItems, TransactWrite, TransactWriteItems,
};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::key::encode_item_key;
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{Attributes, encode_item};
use std::collections::HashSet;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// ExecuteStatement.
pub async fn execute(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = parsed(call.body, ExecuteStatement::parse).await?;
    let OpenTable { client, table } = open(call, &request.subject).await?;
    let call = &with_client(call, &client);
    if request.subject.statement.is_select() {
        return select(call, &table, request).await;
    }
    let RequestedStatement { statement, terms } = &request.subject;
    let (item, used) = write(call, statement.write(&table, *terms)?).await?;
    let used = StatementCapacity { capacity: terms.capacity, tables: &[(statement.table.to_string(), used)] };
    let items: Vec<StoredItem> = item.into_iter().collect();
    let mut out = Vec::with_capacity(RESPONSE_BYTES);
    reply::write_statement(&mut out, &items, &statement.shown(), None, &used).map_err(malformed)?;
    Ok(ApiResponse::done(out))
}

/// Checks permissions and opens a statement's table.
async fn open(call: &Call<'_>, subject: &RequestedStatement) -> Result<OpenTable, ApiError> {
    let statement = &subject.statement;
    call.authorize(statement.operation(), subject).await?;
    if !statement.is_select() {
        call.subject.writes.set(true);
    }
    call.open(&statement.table, || KeyHint::among(&statement.known_key())).await
}

/// The same call through the client that has looked up the table, and maybe the partition, too.
fn with_client<'a>(call: &Call<'a>, client: &'a Client) -> Call<'a> {
    Call { client, ..*call }
}

async fn select(
    call: &Call<'_>,
    table: &TableRow,
    request: ExecuteStatement,
) -> Result<ApiResponse, ApiError> {
    let RequestedStatement { statement, terms } = &request.subject;
    let selection = statement.selection_from(table, *terms, &request.from)?;
    let Selected { items, next, used, bytes } = read(call, &selection, &request).await?;
    let next = next.map(|position| (request.next_token(&position), position));
    let (shown, capacity) = (statement.shown(), terms.capacity);
    let tables = [(statement.table.to_string(), used)];
    let answer = move || {
        let items = selection.keep(items).map_err(malformed)?;
        let next = next.as_ref().map(|(token, position)| (token.as_str(), selection.last_key(position)));
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        let used = StatementCapacity { capacity, tables: &tables };
        reply::write_statement(&mut out, &items, &shown, next, &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(bytes, answer).await
}

/// A page of what a SELECT reads.
#[derive(Default)]
struct Selected {
    /// The items that were found; the condition may not hold for all of them.
    items: Vec<StoredItem>,
    /// Where the next page begins, if there may be one.
    next: Option<Position>,
    used: CapacityParts,
    /// The size of the items that were examined.
    bytes: usize,
}

/// Runs a SELECT's reads in order until the page is full.
async fn read(
    call: &Call<'_>,
    selection: &Selection,
    request: &ExecuteStatement,
) -> Result<Selected, ApiError> {
    let mut selected = Selected::default();
    let (mut left, mut start) = (request.limit, request.from.start.clone());
    for (number, read) in selection.reads.iter().enumerate().skip(request.from.read) {
        let (examined, next) = match read {
            Read::Get(get) => {
                let GetResult { item, used } = items::run_get(call, get).await?;
                selected.used.add(&used);
                selected.bytes += item.as_deref().map_or(0, <[u8]>::len);
                let examined = u64::from(item.is_some());
                selected.items.extend(item);
                (examined, None)
            }
            Read::Query(query) => {
                let mut query = query.clone();
                (query.page.limit, query.page.start) = (left, start.take());
                // The WHERE clause is evaluated again here, so it needs whole items.
                selected.take(items::run_query(call, &query, None).await?)
            }
            Read::Scan(scan) => {
                let mut scan = scan.clone();
                (scan.page.limit, scan.page.start) = (left, start.take());
                selected.take(items::run_scan(call, &scan).await?)
            }
        };
        let examined = u32::try_from(examined).unwrap_or(u32::MAX);
        left = left.map(|left| left.saturating_sub(examined));
        if next.is_some() {
            selected.next = Some(Position { read: number, start: next, by_range: selection.by_range });
            break;
        }
        if (left == Some(0) || selected.bytes >= PAGE_BYTES_MAX) && number + 1 < selection.reads.len() {
            selected.next = Some(Position { read: number + 1, start: None, by_range: selection.by_range });
            break;
        }
    }
    Ok(selected)
}

impl Selected {
    /// Adds a page, and returns its evaluated count and last evaluated key.
    fn take(&mut self, found: PageResult) -> (u64, Option<Attributes>) {
        let PageResult { page, next, used } = found;
        let examined = page.scanned();
        self.used.add(&used);
        self.bytes += usize::try_from(page.scanned_bytes()).unwrap_or(usize::MAX);
        self.items.extend(page.into_items());
        (examined, next)
    }
}

/// Executes a write, and returns its item and consumed capacity.
async fn write(
    call: &Call<'_>,
    request: TransactWrite,
) -> Result<(Option<StoredItem>, CapacityParts), ApiError> {
    let (returned, Written { old, new, used }) = match request {
        TransactWrite::Put(put) => {
            let bytes = put.item.size_bytes();
            let (item, put) = sized(bytes, move || (encode_item(&put.item), put)).await;
            let done = items::run_put(call, &put, &item).await.map_err(|error| match error.kind {
                ErrorKind::ConditionalCheckFailed => reply::duplicate_item(),
                _ => error,
            })?;
            (ReturnValues::None, done)
        }
        TransactWrite::Update(update) => {
            (update.write.return_values, items::run_update(call, &update).await?)
        }
        TransactWrite::Delete(delete) => {
            (delete.write.return_values, items::run_delete(call, &delete).await?)
        }
        TransactWrite::Check(_) => {
            let text = "EXISTS can only be used in ExecuteTransaction write requests.";
            return Err(ApiError::validation(text));
        }
    };
    let item = match returned {
        ReturnValues::None => None,
        ReturnValues::AllOld | ReturnValues::UpdatedOld => old,
        ReturnValues::AllNew | ReturnValues::UpdatedNew => new,
    };
    Ok((item, used))
}

/// A planned statement of a batch or transaction.
struct Planned {
    client: Client,
    table: Arc<TableRow>,
    action: Action,
}

enum Action {
    Get(GetItem),
    Write(TransactWrite),
}

impl Planned {
    /// The item that it is for.
    fn key(&self) -> Option<Vec<u8>> {
        let attributes = match &self.action {
            Action::Get(get) => &get.key,
            Action::Write(TransactWrite::Put(put)) => &put.item,
            Action::Write(TransactWrite::Update(update)) => &update.key,
            Action::Write(TransactWrite::Delete(delete)) => &delete.key,
            Action::Write(TransactWrite::Check(check)) => &check.key,
        };
        encode_item_key(&self.table.schema, attributes)
    }
}

async fn plan(call: &Call<'_>, subject: Result<&RequestedStatement, &ApiError>) -> Result<Planned, ApiError> {
    let subject = subject.map_err(ApiError::clone)?;
    let OpenTable { client, table } = open(call, subject).await?;
    let RequestedStatement { statement, terms } = subject;
    let action = match statement.is_select() {
        true => Action::Get(statement.get(&table, *terms, call.operation)?),
        false => Action::Write(statement.write(&table, *terms)?),
    };
    Ok(Planned { client, table, action })
}

/// Plans statements concurrently. On a schema mismatch, the table is looked up again.
async fn plan_all(
    call: &Call<'_>,
    statements: &[Result<&RequestedStatement, &ApiError>],
) -> Vec<Result<Planned, ApiError>> {
    let planned = all(statements.iter().map(|subject| plan(call, *subject))).await;
    let is_unsuited = planned.iter().any(|planned| planned.as_ref().is_err_and(may_be_stale));
    if !is_unsuited || !call.is_outdated().await {
        return planned;
    }
    let client = call.client.surely();
    let call = &with_client(call, &client);
    all(statements.iter().map(|subject| plan(call, *subject))).await
}

/// BatchExecuteStatement.
pub async fn execute_batch(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = parsed(call.body, BatchExecuteStatement::parse).await?;
    let statements: Vec<_> = request.statements.iter().map(Result::as_ref).collect();
    let planned = plan_all(call, &statements).await;
    let errors = planned.iter().filter_map(|planned| planned.as_ref().err());
    call.subject
        .denials
        .replace(errors.filter(|error| error.kind == ErrorKind::AccessDenied).cloned().collect());
    check_batch(planned.iter().flatten())?;
    let name = xxh3_128(call.body);
    let each = planned.into_iter().zip(&statements).enumerate();
    let each = each.map(|(number, (planned, subject))| run_one(call, planned, *subject, (name, number)));
    let (mut done, mut used) = (Vec::with_capacity(statements.len()), Vec::new());
    for (one, parts) in all(each).await {
        if let (Some(table), Some(parts)) = (&one.table, parts) {
            add(&mut used, table, parts);
        }
        done.push(one);
    }
    let items = done.iter().filter_map(|one| one.outcome.as_ref().ok()?.as_deref());
    let bytes: usize = items.map(<[u8]>::len).sum();
    let capacity = request.capacity;
    let answer = move || {
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        let used = StatementCapacity { capacity, tables: &used };
        reply::write_statements(&mut out, &done, &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(bytes, answer).await
}

/// Checks that the statements all read or all write, on distinct items.
fn check_batch<'a>(planned: impl Iterator<Item = &'a Planned>) -> Result<(), ApiError> {
    let (mut items, mut reads, mut writes) = (HashSet::new(), false, false);
    let mut is_twice = false;
    for one in planned {
        match one.action {
            Action::Get(_) => reads = true,
            Action::Write(_) => writes = true,
        }
        is_twice |= one.key().is_some_and(|key| !items.insert((one.table.id, key)));
    }
    match (reads && writes, is_twice) {
        (true, _) => {
            let text = "Read and write requests together in the same batch is not supported.";
            Err(ApiError::validation(text))
        }
        (_, true) => Err(ApiError::validation("Provided list of item keys contains duplicates")),
        _ => Ok(()),
    }
}

/// Executes one batch statement, and returns its consumed capacity on success. A write's token derives from the request
/// hash and the statement's index.
async fn run_one(
    call: &Call<'_>,
    planned: Result<Planned, ApiError>,
    subject: Result<&RequestedStatement, &ApiError>,
    (request, number): (u128, usize),
) -> (StatementResult<StoredItem>, Option<CapacityParts>) {
    let shown = subject.map_or(reply::ItemFormat::Whole, |subject| subject.statement.shown());
    let Planned { client, table, action } = match planned {
        Ok(planned) => planned,
        Err(error) => return (StatementResult { table: None, outcome: Err(error), shown }, None),
    };
    let body = Bytes::from([&request.to_le_bytes()[..], &number.to_le_bytes()[..]].concat());
    let call = &Call { body: &body, ..with_client(call, &client) };
    let outcome = match action {
        Action::Get(get) => items::run_get(call, &get).await.map(|GetResult { item, used }| (item, used)),
        Action::Write(request) => write(call, request).await,
    };
    let (outcome, used) = match outcome {
        Ok((item, used)) => (Ok(item), Some(used)),
        Err(error) => (Err(error), None),
    };
    (StatementResult { table: Some(table.name.clone()), outcome, shown }, used)
}

fn add(used: &mut Vec<(String, CapacityParts)>, table: &str, parts: CapacityParts) {
    match used.iter_mut().find(|(name, _)| name == table) {
        Some((_, sum)) => sum.add(&parts),
        None => used.push((table.to_owned(), parts)),
    }
}

/// ExecuteTransaction.
pub async fn execute_transaction(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = parsed(call.body, ExecuteTransaction::parse).await?;
    let statements: Vec<_> = request.statements.iter().map(Ok).collect();
    let planned = plan_all(call, &statements).await;
    let (mut gets, mut actions, mut reasons) = (Vec::new(), Vec::new(), Vec::new());
    for (number, (planned, subject)) in planned.into_iter().zip(&request.statements).enumerate() {
        let reason = match planned.map(|planned| planned.action) {
            Ok(Action::Get(get)) => {
                gets.push(get);
                Cancellation::None
            }
            Ok(Action::Write(action)) => {
                actions.push(action);
                Cancellation::None
            }
            Err(error) if error.kind == ErrorKind::Validation && !subject.statement.is_write() => {
                return Err(in_transaction(number, error));
            }
            Err(error) if is_schema_error(&error) => Cancellation::Refused(error),
            Err(error) => return Err(error),
        };
        reasons.push(reason);
    }
    if reasons.iter().any(|reason| *reason != Cancellation::None) {
        return Err(transactions::cancelled(reasons));
    }
    let capacity = request.capacity;
    if request.is_read() {
        let shown = request.statements.iter().map(|subject| subject.statement.shown()).collect();
        return transactions::run_reads(call, TransactGetItems { gets, capacity }, shown).await;
    }
    let writes = TransactWriteItems { actions, token: request.token, capacity, metrics: false };
    let TransactResult { is_replay, used } = transactions::run_writes(call, writes).await?;
    Ok(respond(|out| reply::write_transacted_statements(out, capacity, is_replay, &used)))
}

#[cfg(test)]
mod tests {
    use crate::operations::tests::answer;
    use evenkeel_client::testing::Cluster;
    use evenkeel_client::{Client, CreateTable, KeyType};
    use evenkeel_dynamodb::Operation;

    async fn execute(client: &Client, members: &str) -> String {
        let (status, answer) =
            answer(client, Operation::ExecuteStatement, &format!("{{\"Statement\":{members}}}")).await;
        assert_eq!(status, 200, "{members}: {answer}");
        answer
    }

    /// The berths that a SELECT finds, page by page.
    async fn berths(client: &Client, rest: &str) -> Vec<u32> {
        let (mut found, mut token) = (Vec::new(), String::new());
        for _ in 0..20 {
            let page =
                execute(client, &format!("\"SELECT berth FROM ports{rest}\",\"Limit\":2{token}")).await;
            let items = page.split("\"LastEvaluatedKey\":").next().unwrap();
            let berths = items.split("\"N\":\"").skip(1);
            let before = found.len();
            found.extend(berths.map(|berth| berth.split('"').next().unwrap().parse::<u32>().unwrap()));
            assert!(found.len() <= before + 2, "{rest}: {page}");
            let Some((_, next)) = page.split_once("\"NextToken\":") else { return found };
            token = format!(",\"NextToken\":{}", next.trim_end_matches('}'));
        }
        panic!("{rest}: the pages do not end");
    }

    #[tokio::test]
    async fn pages_of_a_select_show_each_item_once() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let table = CreateTable::with_keys("ports", ("port", KeyType::S), Some(("berth", KeyType::N)));
        client.create_table_if_missing(table).await.unwrap();
        for berth in 1..=6 {
            let port = if berth < 4 { "Hull" } else { "York" };
            let insert = format!("\"INSERT INTO ports VALUE {{'port': '{port}', 'berth': {berth}}}\"");
            assert_eq!(execute(&client, &insert).await, r#"{"Items":[]}"#);
        }
        let cases: [(&str, &[u32]); 9] = [
            (" WHERE port = 'Hull'", &[1, 2, 3]),
            (" WHERE port = 'Hull' ORDER BY berth DESC", &[3, 2, 1]),
            (" WHERE port IN ['York', 'Rye', 'Hull']", &[1, 2, 3, 4, 5, 6]),
            (" WHERE port IN ['Hull', 'York'] AND berth IN [1, 3, 5, 9]", &[1, 3, 5]),
            (" WHERE port = 'Hull' AND (berth < 2 OR berth > 2)", &[1, 3]),
            (" WHERE port IN ['Hull', 'York'] AND (berth >= 6 OR berth < 3 OR berth = 4)", &[1, 2, 4, 6]),
            (" WHERE port = 'Hull' AND (berth < 2 OR berth > 2) ORDER BY berth DESC", &[3, 1]),
            (" WHERE port = 'Hull' AND (berth = 1 OR berth > 1 OR berth BETWEEN 2 AND 3)", &[1, 2, 3]),
            (" WHERE berth > 2 AND berth <> 5", &[3, 4, 6]),
        ];
        for (rest, expected) in cases {
            let mut found = berths(&client, rest).await;
            if !rest.contains("port") {
                // A scan has an order of its own.
                found.sort_unstable();
            }
            assert_eq!(found, expected, "{rest}");
        }
    }
}
