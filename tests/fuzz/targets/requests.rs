//! Request bodies are rejected, or parse into values that can be stored and returned.

#![no_main]

use evenkeel_dynamodb::request::{
    BatchGetItem, BatchWriteItem, CreateTable, DeleteItem, GetItem, PutItem, Query, Scan, SimpleParser,
    UpdateItem, UpdateTable,
};
use evenkeel_model::Attributes;
use evenkeel_model::compact::{self, Item};
use libfuzzer_sys::fuzz_target;

fn stored_and_read_again(item: &Attributes) {
    let stored = compact::encode(item);
    let view = Item::check(&stored).expect("what was accepted can be stored");
    assert_eq!(&view.to_attributes(), item);
}

fn fast_path_agrees(body: &[u8]) {
    let mut parser = SimpleParser::default();
    if let Some(simple) = parser.get_item(body) {
        let GetItem { table, key, consistent, capacity, .. } = GetItem::parse(body).expect("a valid request");
        assert_eq!((simple.table, simple.consistent, simple.capacity), (&*table, consistent, capacity));
        assert_eq!(simple.item, compact::encode(&key));
    }
    if let Some(simple) = parser.put_item(body) {
        let PutItem { write, item } = PutItem::parse(body).expect("a valid request");
        assert_eq!((simple.table, simple.capacity), (&*write.table, write.capacity));
        assert!(simple.write.is_none_or(|found| found == write));
        assert_eq!(simple.item, compact::encode(&item));
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((which, body)) = data.split_first() else { return };
    fast_path_agrees(body);
    match which % 10 {
        0 => drop(GetItem::parse(body)),
        1 => {
            if let Ok(request) = PutItem::parse(body) {
                stored_and_read_again(&request.item);
            }
        }
        2 => {
            if let Ok(request) = UpdateItem::parse(body) {
                stored_and_read_again(&request.key);
                evenkeel_expression::UpdateView::check(&request.update.encode())
                    .expect("a program that runs");
            }
        }
        3 => drop(DeleteItem::parse(body)),
        4 => drop(Query::parse(body)),
        5 => drop(Scan::parse(body)),
        6 => drop(BatchGetItem::parse(body)),
        7 => drop(BatchWriteItem::parse(body)),
        8 => drop(CreateTable::parse(body)),
        _ => drop(UpdateTable::parse(body)),
    }
});
