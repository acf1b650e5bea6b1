//! Every request for items, in its costliest shape and from many clients.

mod world;

use crate::Principal;
use crate::limits::RequestMemory;
use crate::testing::GENERATION;
use bytes::Bytes;
use evenkeel_expression::{Action, Condition, Path};
use evenkeel_host::Runtime;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{AttributeValue, NodeId};
use evenkeel_wire::kinds::{AuxiliaryKind, Class, ItemKind, StreamKind};
use evenkeel_wire::message::{self as wire, ActionKind, RequestName, TransactAction, WriteOptions};
use evenkeel_wire::{Cause, Frame, Kind, Message, Refusal, Rule, decode, encode};
use std::rc::Rc;
use world::{Client, DIMENSIONS, ITEMS, LOCAL_INDEX, LOUD, QUIET, STREAM, VECTORS, World};
use world::{item_of, key, large_item, number};

/// Less than any node has, so that a few clients exceed it.
const MEMORY: RequestMemory = RequestMemory(6 << 20);
const CLIENTS: usize = 12;
const TIMEOUT_US: u64 = 6_000_000;

/// A request, and the kind and least size of its response.
struct Row {
    request: Bytes,
    response: Kind,
    response_bytes_min: usize,
}

fn row(request: &impl Message, response: Kind, items: u64) -> Row {
    Row { request: encode(request, 1, TIMEOUT_US), response, response_bytes_min: items as usize * 400_000 }
}

fn scan() -> wire::Range<'static> {
    wire::Range { partition: LOUD, items_max: u32::MAX, bytes_max: u32::MAX, ..wire::Range::CATALOGUE }
}

fn increment() -> Vec<u8> {
    let add = Action::Add(Path::attribute("count"), number(1));
    evenkeel_expression::Update { operands: Vec::new(), actions: vec![add] }.encode()
}

fn item_row(kind: ItemKind, now_ns: u64) -> Row {
    let partition = LOUD;
    let generation = GENERATION;
    let keys: Vec<Vec<u8>> = (0..ITEMS).map(key).collect();
    let key = &keys[0][..];
    let unmet = Condition::absent("text").encode();
    let options = WriteOptions { return_old: ReturnContent::Item, ..WriteOptions::default() };
    match kind {
        ItemKind::Get => {
            row(&wire::Get { partition, generation, consistent: true, key }, Kind::GetResponse, 1)
        }
        ItemKind::Put => {
            row(&wire::Put { partition, generation, options, key, item: &large_item() }, Kind::Written, 1)
        }
        ItemKind::Delete => {
            let options = WriteOptions { condition: Some(&unmet), return_old_on_failure: true, ..options };
            row(&wire::Delete { partition, generation, options, key }, Kind::ConditionFailed, 1)
        }
        ItemKind::Update => {
            let options = WriteOptions { return_new: ReturnContent::Item, ..options };
            let key_item = &item_of(Vec::new());
            row(
                &wire::Update { partition, generation, options, key, key_item, program: &increment() },
                Kind::Written,
                2,
            )
        }
        ItemKind::Range => row(&scan(), Kind::Page, 3),
        ItemKind::RangeOfIndex => {
            row(&wire::RangeOfIndex { range: scan(), index: LOCAL_INDEX, whole: true }, Kind::Page, 3)
        }
        ItemKind::SearchVectors => {
            let search = wire::SearchVectors {
                partition: VECTORS,
                generation,
                consistent: false,
                top_k: 100,
                with_vector: true,
                lower: key,
                upper: None,
                vector: &[0; 4 * DIMENSIONS],
                filter: None,
                selection: &[],
            };
            row(&search, Kind::Neighbours, ITEMS)
        }
        ItemKind::Prepare => {
            let actions = keys.iter().map(|key| TransactAction {
                kind: ActionKind::Check,
                return_old_on_failure: true,
                key,
                item: None,
                program: None,
                condition: Some(&unmet),
            });
            let prepare = wire::Prepare {
                partition,
                generation,
                transaction: 1,
                time: now_ns,
                is_alone: false,
                request: RequestName { token: 1, hash: 1 },
                has_first: true,
                actions: actions.collect(),
            };
            row(&prepare, Kind::Prepared, ITEMS)
        }
        ItemKind::Finish => {
            let finish =
                wire::Finish { partition, generation, transaction: 2, commits: false, decided: now_ns, key };
            row(&finish, Kind::Done, 0)
        }
        ItemKind::GetTogether => row(
            &wire::GetTogether { partition, generation, keys: keys.clone() },
            Kind::TransactGetResponse,
            ITEMS,
        ),
    }
}

/// `None` for requests that are for no table's items, or whose responses have a small fixed size.
fn costliest(kind: Kind, now_ns: u64) -> Option<Row> {
    let partition = LOUD;
    let generation = GENERATION;
    match kind.class()? {
        Class::Item(kind) => Some(item_row(kind, now_ns)),
        Class::Auxiliary(AuxiliaryKind::Traced) => {
            let frame = &encode(&scan(), 1, TIMEOUT_US);
            Some(row(&wire::Traced { id: "trace", frame }, Kind::Page, 3))
        }
        Class::Auxiliary(AuxiliaryKind::WeighCollection) => Some(row(
            &wire::WeighCollection { partition, generation, key: &key(0) },
            Kind::CollectionWeight,
            0,
        )),
        Class::Stream(StreamKind::ReadChanges) => {
            let read = wire::ReadChanges {
                partition,
                generation,
                stream: STREAM,
                from: FeedPosition::default(),
                before: None,
                records_max: u32::MAX,
                bytes_max: u32::MAX,
            };
            Some(row(&read, Kind::Changes, 2))
        }
        Class::Stream(StreamKind::SeekStream) => {
            Some(row(&wire::SeekStream { partition, generation, stream: STREAM, at_ms: 0 }, Kind::Changes, 0))
        }
        Class::Auxiliary(
            AuxiliaryKind::PartitionStatistics
            | AuxiliaryKind::KeepTrace
            | AuxiliaryKind::CancelWrite
            | AuxiliaryKind::FindWrite
            | AuxiliaryKind::FindTransaction,
        )
        | Class::Stream(StreamKind::AskFeed | StreamKind::ListStreamShards) => None,
        _ => {
            assert_ne!(kind.rule(), Rule::Items, "{kind:?} needs a row");
            None
        }
    }
}

fn cause(response: &Frame) -> Option<Cause> {
    Refusal::read(response).ok()?.cause()
}

/// Sends a row's request from all clients, which read their responses only every 50 ms.
fn flood(world: &World, name: Kind, row: &Row) {
    let clients = [(); CLIENTS].map(|()| Client::router());
    let quiet = Client::router();
    let quiet_get = wire::Get { partition: QUIET, generation: GENERATION, consistent: true, key: &key(0) };
    let quiet_get = encode(&quiet_get, 1, TIMEOUT_US);
    for client in &clients {
        world.send(client, &row.request);
    }
    let mut responses = 0;
    let mut successes = 0;
    for _ in 0..CLIENTS {
        world.pass_ms(49);
        world.send(&quiet, &quiet_get);
        world.pass_ms(1);
        let served: Vec<u16> = quiet.read().iter().map(|response| response.header.kind).collect();
        assert_eq!(served, [Kind::GetResponse as u16], "{name:?}: the quiet table is served");

        let unread: Vec<Frame> = clients.iter().flat_map(|client| client.read()).collect();
        let sizes = || unread.iter().map(|response| response.body.len());
        let held = sizes().sum::<usize>() - sizes().max().unwrap_or(0);
        assert!(held <= MEMORY.running_bytes(), "{name:?}: {held} bytes of responses besides the largest");
        for response in &unread {
            responses += 1;
            // Only large requests can fill the queue.
            if row.request.len() > 100_000 && cause(response) == Some(Cause::TooManyRequests) {
                continue;
            }
            assert_eq!(
                Kind::from_number(response.header.kind),
                Some(row.response),
                "{name:?}: {:?}",
                cause(response)
            );
            assert!(response.body.len() >= row.response_bytes_min, "{name:?}: {}", response.body.len());
            successes += 1;
        }
    }
    assert_eq!(responses, CLIENTS, "{name:?}");
    assert!(successes >= 3, "{name:?}: {successes}");
    let bodies = (successes - 1) * row.request.len();
    assert!(bodies <= MEMORY.0, "{name:?}: {bodies} bytes of requests were held");
    assert_eq!(world.service.admission.budget.reserved_bytes(), 0, "{name:?}");
}

#[test]
fn every_request_stays_within_the_budget_finishes_and_leaves_memory_for_a_quiet_table() {
    let world = World::with_large_items(MEMORY);
    for &kind in Kind::ALL {
        if let Some(row) = costliest(kind, world.runtime.wall_ns()) {
            flood(&world, kind, &row);
        }
    }
}

#[test]
fn full_pages_after_empty_ones_stay_within_the_budget_and_are_not_cut_short() {
    let world = World::with_large_items(MEMORY);
    let beyond = key(ITEMS);
    let end = key(ITEMS + 1);
    flood(
        &world,
        Kind::Range,
        &row(&wire::Range { lower: &beyond, upper: Some(&end), ..scan() }, Kind::Page, 0),
    );
    flood(&world, Kind::Range, &row(&scan(), Kind::Page, 3));
}

/// Sends 12 increments of a costly item, of which only a few fit into their timeout. Returns how many are acknowledged,
/// after checking that exactly those were applied.
fn acknowledged_increments(client: &Rc<Client>) -> usize {
    let world = World::new(RequestMemory::MAX);
    let partition = world.partition(QUIET);
    let key = &key(0);
    let item = item_of(vec![("count", number(0)), ("list", AttributeValue::L(vec![number(1); 40_000]))]);
    world.runtime.block_on(&world.disk, partition.put(key, &item)).unwrap();
    world.pass_ms(10);

    let update = wire::Update {
        partition: QUIET,
        generation: GENERATION,
        options: WriteOptions { return_new: ReturnContent::Item, ..WriteOptions::default() },
        key,
        key_item: &item_of(Vec::new()),
        program: &increment(),
    };
    for _ in 0..CLIENTS {
        world.send(client, &encode(&update, 1, 1_000));
    }
    world.pass_ms(100);
    let responses = client.read();
    let written = responses.iter().filter(|response| decode::<wire::Written>(response).is_ok()).count();
    let dropped = responses.iter().filter(|response| cause(response) == Some(Cause::Overloaded)).count();
    assert_eq!(written + dropped, CLIENTS);
    assert_eq!(world.service.context.counts.expired.get(), dropped as u64);
    let stored = world.runtime.block_on(&world.disk, partition.get(key)).unwrap().unwrap();
    assert_eq!(Item::check(&stored).unwrap().to_attributes().get("count"), Some(&number(written as u64)));
    written
}

#[test]
fn an_expired_request_is_dropped_only_if_it_is_a_clients_and_has_had_no_effect() {
    assert!((1..CLIENTS).contains(&acknowledged_increments(&Client::router())));
    assert_eq!(acknowledged_increments(&Client::new(Principal::node(NodeId(2)))), CLIENTS);
}
