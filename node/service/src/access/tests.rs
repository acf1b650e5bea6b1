//! The cost of authorization. The rules themselves are tested against a real cluster.

use super::directory::{Directory, DirectoryCache, Snapshot};
use super::users::User;
use crate::testing::{GENERATION, TABLE, WHOLE};
use evenkeel_host::memory::{CountingAllocator, MemoryDisk, TestRuntime, allocations};
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{Permissions, TableRow, UserRow, schema, table_key, user_key};
use evenkeel_model::encode_item;
use evenkeel_wire::message::{Get, Put, WriteOptions};
use evenkeel_wire::{Kind, encode, frame};
use std::sync::Arc;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[test]
fn allowing_an_item_request_allocates_nothing() {
    let runtime = TestRuntime::new(1);
    let mut map = Map::new();
    let directory = Directory::default();
    let cache = DirectoryCache::new(&directory);
    assert!(cache.get().is_none());
    let rights = Permissions::parse(["read:ord*", "write:orders"]).unwrap();
    let user = UserRow { name: "ann".to_owned(), keys: Vec::new(), rights, pass: None };
    map.put(&user_key("ann"), &encode_item(&user.to_attributes())).unwrap();
    map.put(&table_key("orders"), &encode_item(&TableRow::new(TABLE, "orders", schema()).to_attributes()))
        .unwrap();
    let snapshot = runtime.block_on(&MemoryDisk::automatic(), Snapshot::default().updated(&map, &runtime));
    directory.latest.send_replace(Some(Arc::new(snapshot)));
    let partition = WHOLE;
    let generation = GENERATION;
    let key = b"key";
    let get = encode(&Get { partition, generation, consistent: true, key }, 0, 0);
    let put =
        encode(&Put { partition, generation, options: WriteOptions::default(), key, item: b"item" }, 0, 0);
    for (kind, request) in [(Kind::Get, get), (Kind::Put, put)] {
        let request = frame::open(request).unwrap();
        let before = allocations();
        User::find(&cache.get().unwrap(), "ann").unwrap().check(kind, &request, &|_, _| Some(TABLE)).unwrap();
        assert_eq!(allocations(), before, "{kind:?}");
    }
}
