//! PartiQL operations. A statement is authorized, its table is opened, and it is then planned into ordinary requests.

use super::batch::{TableKeys, all, is_omitted, read_all};
use super::items::{self, GetResult, PageResult, Written};
use super::transactions::{self, TransactResult};
use super::{Call, OpenTable, RESPONSE_BYTES, batch_retry, is_schema_error, may_be_stale, respond};
use crate::effect::is_outcome_unknown;
use crate::offload::{INLINE_BYTES_MAX, Shared, json_bytes, parsed, sized};
use crate::response::{ApiResponse, malformed};
use bytes::Bytes;
use evenkeel_client_core::{Client, Error, KeyHint, StoredItem};
use evenkeel_dynamodb::key::exact_key;
use evenkeel_dynamodb::partiql::{
    BatchExecuteStatement, ExecuteStatement, ExecuteTransaction, Position, Read, RequestedStatement,
    Selection, in_transaction,
};
use evenkeel_dynamodb::reply::{self, Cancellation, CapacityParts, StatementCapacity, StatementResult};
use evenkeel_dynamodb::request::{
    GetItem, ReturnValues, TransactGetItems, TransactWrite, TransactWriteItems,
};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::Attributes;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::key::encode_item_key;
use evenkeel_model::limits::{ITEM_BYTES_MAX, PAGE_BYTES_MAX};
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// Planning a SELECT copies its keys and columns for each of up to 100 key ranges. Copying is faster than parsing.
const PLAN_BYTES_PER_BODY_BYTE: usize = 32;

pub async fn execute(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.share(parsed(call.body, ExecuteStatement::parse).await?);
    let OpenTable { client, table } = open(call, &request.subject).await?;
    let call = &with_client(call, &client);
    if request.subject.statement.is_select() {
        return select(call, table, &request).await;
    }
    let planned =
        request.with(move |request| request.subject.statement.write(&table, request.subject.options));
    let (item, used) = write(call, planned.await?, call.body.len()).await?;
    let bytes = json_bytes(&item);
    let answer = move |request: &ExecuteStatement| {
        let RequestedStatement { statement, options } = &request.subject;
        let used =
            StatementCapacity { capacity: options.capacity, tables: &[(statement.table.to_string(), used)] };
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        reply::write_statement(&mut out, item.as_slice(), &statement.shown(), None, &used)
            .map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    request.sized(bytes, answer).await
}

/// Checks permissions and opens a statement's table.
async fn open(call: &Call<'_>, subject: &RequestedStatement) -> Result<OpenTable, ApiError> {
    let statement = &subject.statement;
    call.authorize(statement.operation(), subject).await?;
    if !statement.is_select() {
        call.subject.writes.set(true);
    }
    // Finding the key copies the statement's values, and saves only one look-up.
    let is_small = call.body.len() <= INLINE_BYTES_MAX;
    let hint = || if is_small { KeyHint::among(&statement.known_key()) } else { KeyHint::Nothing };
    call.open(&statement.table, hint).await
}

/// The same call through the client that has looked up the table, and maybe the partition, too.
fn with_client<'a>(call: &Call<'a>, client: &'a Client) -> Call<'a> {
    Call { client, ..*call }
}

async fn select(
    call: &Call<'_>,
    table: Arc<TableRow>,
    request: &Shared<ExecuteStatement>,
) -> Result<ApiResponse, ApiError> {
    let RequestedStatement { statement, options } = &request.subject;
    let opened = OpenTable { client: call.client.clone(), table: table.clone() };
    let plan = move |ExecuteStatement { subject, from, .. }: &ExecuteStatement| {
        subject.statement.selection_from(&table, subject.options, from)
    };
    let selection = request.sized(PLAN_BYTES_PER_BODY_BYTE * call.body.len(), plan).await?;
    let plan_bytes = selection.reads.len() * call.body.len();
    let selection = Shared::new(selection, plan_bytes);
    let Selected { items, next, used, .. } = read(call, &opened, &selection, request).await?;
    let bytes = call.body.len() + selection.passes() * json_bytes(&items);
    let next = next.map(|position| (request.next_token(&position), position));
    let shown = statement.shown();
    let capacity = options.capacity;
    let tables = [(statement.table.to_string(), used)];
    let answer = move |selection: &Selection| {
        let items = selection.keep(items).map_err(malformed)?;
        let next = next.as_ref().map(|(token, position)| (token.as_str(), selection.last_key(position)));
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        let used = StatementCapacity { capacity, tables: &tables };
        reply::write_statement(&mut out, &items, &shown, next, &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    selection.sized(bytes, answer).await
}

#[derive(Default)]
struct Selected {
    /// The items that were found; the condition may not hold for all of them.
    items: Vec<Bytes>,
    /// Where the next page begins, if there may be one.
    next: Option<Position>,
    used: CapacityParts,
    /// The size of the items that were examined.
    bytes: usize,
}

/// Runs a SELECT's reads in order until the page is full.
async fn read(
    call: &Call<'_>,
    opened: &OpenTable,
    selection: &Shared<Selection>,
    request: &ExecuteStatement,
) -> Result<Selected, ApiError> {
    let mut selected = Selected::default();
    let mut left = request.limit;
    let mut start = request.from.start.clone();
    let mut items = VecDeque::new();
    for number in request.from.read..selection.reads.len() {
        let read = selection.sized(call.body.len(), move |selection| selection.read(number)).await;
        let (examined, next) = match read {
            Read::Get(get) => {
                if items.is_empty() {
                    items = get_together(call, opened, selection, number, (left, selected.bytes)).await?;
                }
                let item = items.pop_front().expect("this key was read");
                let item = item.map_err(|error| call.item_error(&opened.table, error))?;
                let bytes = items::item_bytes(&item);
                selected.used.add(&CapacityParts::of_table(reply::read_half_units(bytes, get.consistent)));
                selected.bytes += bytes as usize;
                let examined = u64::from(item.is_some());
                selected.items.extend(item.map(StoredItem::into_received));
                (examined, None)
            }
            Read::Query(mut query) => {
                (query.page.limit, query.page.start) = (left, start.take());
                let query = Shared::new(query, call.body.len());
                selected.take(items::run_query(call, &query, selection.needed.as_ref()).await?)
            }
            Read::Scan(mut scan) => {
                (scan.page.limit, scan.page.start) = (left, start.take());
                selected.take(items::run_scan(call, &Shared::new(scan, call.body.len())).await?)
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

/// Runs the adjacent gets from `first` on, as far as a page with `left` items to go and `used_bytes` may need them. Returns at
/// least one outcome.
async fn get_together(
    call: &Call<'_>,
    opened: &OpenTable,
    selection: &Selection,
    first: usize,
    (left, used_bytes): (Option<u32>, usize),
) -> Result<VecDeque<Result<Option<StoredItem>, Error>>, ApiError> {
    let reads = selection.reads[first..].iter().take(left.map_or(usize::MAX, |left| left as usize));
    let gets: Vec<_> =
        reads.map_while(|read| if let Read::Get(get) = read { Some(get) } else { None }).collect();
    let keys = gets.iter().map(|get| exact_key(&opened.table.schema, &get.key)).collect::<Result<_, _>>()?;
    let opened = OpenTable { client: opened.client.clone(), table: opened.table.clone() };
    let wanted =
        TableKeys { opened, keys, consistent: gets[0].consistent, needed: selection.needed.as_ref() };
    // The item that fills the page still belongs to it.
    let bytes_max = PAGE_BYTES_MAX - used_bytes + ITEM_BYTES_MAX;
    let outcomes = read_all(call, &[wanted], bytes_max as u64).await;
    Ok(outcomes.into_iter().take_while(|outcome| !outcome.as_ref().is_ok_and(is_omitted)).collect())
}

impl Selected {
    /// Adds a page, and returns its evaluated count and last evaluated key.
    fn take(&mut self, found: PageResult) -> (u64, Option<Attributes>) {
        let PageResult { page, next, used } = found;
        let examined = page.scanned();
        self.used.add(&used);
        self.bytes += usize::try_from(page.scanned_bytes()).unwrap_or(usize::MAX);
        self.items.extend(page.into_items().map(StoredItem::into_received));
        (examined, next)
    }
}

/// Executes a write from a body of `body_bytes`, and returns its item and consumed capacity.
async fn write(
    call: &Call<'_>,
    request: TransactWrite,
    body_bytes: usize,
) -> Result<(Option<Bytes>, CapacityParts), ApiError> {
    let (returned, Written { old, new, used }) = match request {
        TransactWrite::Put(put) => {
            let put = Shared::new(put, body_bytes);
            let done = items::run_put(call, &put).await.map_err(|error| match error.kind {
                ErrorKind::ConditionalCheckFailed => reply::duplicate_item(),
                _ => error,
            })?;
            (ReturnValues::None, done)
        }
        TransactWrite::Update(update) => {
            (update.write.return_values, items::run_update(call, &Shared::new(update, body_bytes)).await?)
        }
        TransactWrite::Delete(delete) => {
            (delete.write.return_values, items::run_delete(call, &Shared::new(delete, body_bytes)).await?)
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
    fn key(&self) -> Option<Vec<u8>> {
        let attributes = match &self.action {
            Action::Get(get) => &get.key,
            Action::Write(write) => write.attributes(),
        };
        encode_item_key(&self.table.schema, attributes)
    }
}

async fn plan(
    call: &Call<'_>,
    subject: Result<&Shared<RequestedStatement>, &ApiError>,
) -> Result<Planned, ApiError> {
    let subject = subject.map_err(ApiError::clone)?;
    let OpenTable { client, table } = open(call, subject).await?;
    let row = table.clone();
    let operation = call.operation;
    let action = subject.with(move |RequestedStatement { statement, options }| {
        if statement.is_select() {
            statement.get(&row, *options, operation).map(Action::Get)
        } else {
            statement.write(&row, *options).map(Action::Write)
        }
    });
    Ok(Planned { client, table, action: action.await? })
}

/// Plans statements concurrently. On a schema mismatch, the table is looked up again.
async fn plan_all(
    call: &Call<'_>,
    statements: &[Result<&Shared<RequestedStatement>, &ApiError>],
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

pub async fn execute_batch(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = parsed(call.body, BatchExecuteStatement::parse).await?;
    let share = |statement| Shared::new(statement, call.body.len());
    let shared: Vec<_> = request.statements.into_iter().map(|statement| statement.map(share)).collect();
    let statements: Vec<_> = shared.iter().map(Result::as_ref).collect();
    let planned = plan_all(call, &statements).await;
    let errors = planned.iter().filter_map(|planned| planned.as_ref().err());
    call.subject
        .denials
        .replace(errors.filter(|error| error.kind == ErrorKind::AccessDenied).cloned().collect());
    check_batch(planned.iter().flatten())?;
    let needs_finality =
        call.is_batch_retry() && statements.iter().flatten().any(|subject| subject.statement.is_write());
    // Without its table, a statement cannot look up its token.
    let mut errors = planned.iter().filter_map(|planned| planned.as_ref().err());
    if needs_finality && let Some(error) = errors.find(|error| error.status() >= 500) {
        return Err(batch_retry::unknown(error));
    }
    let name = xxh3_128(call.body);
    let each = planned.into_iter().zip(&statements).enumerate();
    let each = each.map(|(number, (planned, subject))| run_one(call, planned, *subject, (name, number)));
    let mut done = Vec::with_capacity(statements.len());
    let mut used = Vec::new();
    for (one, parts) in all(each).await {
        if let (Some(table), Some(parts)) = (&one.table, parts) {
            add(&mut used, table, parts);
        }
        done.push(one);
    }
    if let Some(error) = unsettled(call, &done, needs_finality) {
        return Err(batch_retry::unknown(error));
    }
    let items = done.iter().filter_map(|one| one.outcome.as_ref().ok()?.as_deref());
    let rejected = done.iter().filter_map(|one| one.outcome.as_ref().err()?.item.as_deref());
    let bytes = json_bytes(items) + rejected.map(str::len).sum::<usize>();
    let capacity = request.capacity;
    let answer = move || {
        let mut out = Vec::with_capacity(RESPONSE_BYTES);
        let used = StatementCapacity { capacity, tables: &used };
        reply::write_statements(&mut out, &done, &used).map_err(malformed)?;
        Ok(ApiResponse::done(out))
    };
    sized(bytes, answer).await
}

/// The error of a statement that may have been applied, if the whole call must fail because of it.
fn unsettled<'a>(
    call: &Call<'_>,
    results: &'a [StatementResult<Bytes>],
    needs_finality: bool,
) -> Option<&'a ApiError> {
    // The SDK would retry the call, and without tokens apply its successful statements again. As in DynamoDB, the others
    // report InternalServerError instead.
    if call.invocation.is_none() && results.iter().any(|result| result.outcome.is_ok()) {
        return None;
    }
    let mut errors = results.iter().filter_map(|result| result.outcome.as_ref().err());
    errors.find(|error| {
        is_outcome_unknown(error) || needs_finality && error.kind == ErrorKind::InternalServerError
    })
}

/// Checks that the statements all read or all write, on distinct items.
fn check_batch<'a>(planned: impl Iterator<Item = &'a Planned>) -> Result<(), ApiError> {
    let mut items = HashSet::new();
    let mut reads = false;
    let mut writes = false;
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
    subject: Result<&Shared<RequestedStatement>, &ApiError>,
    (request, number): (u128, usize),
) -> (StatementResult<Bytes>, Option<CapacityParts>) {
    let shown = subject.map_or(reply::ItemFormat::Whole, |subject| subject.statement.shown());
    let Planned { client, table, action } = match planned {
        Ok(planned) => planned,
        Err(error) => return (StatementResult { table: None, outcome: Err(error), shown }, None),
    };
    let body_bytes = call.body.len();
    let body = Bytes::from([&request.to_le_bytes()[..], &number.to_le_bytes()[..]].concat());
    let call = &Call { body: &body, ..with_client(call, &client) };
    let outcome = match action {
        Action::Get(get) => items::run_get(call, &get).await.map(|GetResult { item, used }| (item, used)),
        Action::Write(request) => write(call, request, body_bytes).await,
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

pub async fn execute_transaction(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = parsed(call.body, ExecuteTransaction::parse).await?;
    let is_read = request.is_read();
    let shared: Vec<_> =
        request.statements.into_iter().map(|statement| Shared::new(statement, call.body.len())).collect();
    let statements: Vec<_> = shared.iter().map(Ok).collect();
    let planned = plan_all(call, &statements).await;
    let mut gets = Vec::new();
    let mut actions = Vec::new();
    let mut reasons = Vec::new();
    for (number, (planned, subject)) in planned.into_iter().zip(&shared).enumerate() {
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
    if is_read {
        let shown = shared.iter().map(|subject| subject.statement.shown()).collect();
        return transactions::run_reads(call, TransactGetItems { gets, capacity }, shown).await;
    }
    let writes = TransactWriteItems { actions, token: request.token, capacity, metrics: false };
    let TransactResult { is_replay, used } = transactions::run_writes(call, writes).await?;
    Ok(respond(|out| reply::write_transacted_statements(out, capacity, is_replay, &used)))
}

#[cfg(test)]
mod tests {
    use crate::operations::tests::answer;
    use evenkeel_client_core::testing::Cluster;
    use evenkeel_client_core::{Client, CreateTable, KeyType};
    use evenkeel_dynamodb::Operation;

    async fn execute(client: &Client, members: &str) -> String {
        let (status, answer) =
            answer(client, Operation::ExecuteStatement, &format!("{{\"Statement\":{members}}}")).await;
        assert_eq!(status, 200, "{members}: {answer}");
        answer
    }

    /// The berths that a SELECT finds, page by page.
    async fn berths(client: &Client, rest: &str) -> Vec<u32> {
        let mut found = Vec::new();
        let mut token = String::new();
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
    async fn the_page_of_a_list_of_keys_ends_at_its_size() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        client
            .create_table_if_missing(CreateTable::with_keys("ports", ("berth", KeyType::N), None))
            .await
            .unwrap();
        for berth in 1..=25 {
            let depth = berth % 2;
            let log = "x".repeat(if berth <= 6 { 300_000 } else { 1 });
            let item =
                format!(r#"{{"berth":{{"N":"{berth}"}},"depth":{{"N":"{depth}"}},"log":{{"S":"{log}"}}}}"#);
            let put = format!(r#"{{"TableName":"ports","Item":{item}}}"#);
            assert_eq!(answer(&client, Operation::PutItem, &put).await.0, 200);
        }
        let list = format!(" WHERE berth IN {:?}", Vec::from_iter(1..=25));
        let page = execute(&client, &format!("\"SELECT * FROM ports{list}\"")).await;
        assert!(page.matches("\"log\"").count() == 4 && page.contains("NextToken"));
        assert_eq!(
            berths(&client, &format!("{list} AND depth = 1")).await,
            Vec::from_iter((1..=25).step_by(2))
        );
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
