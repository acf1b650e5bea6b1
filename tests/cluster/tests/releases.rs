//! A node serves what release 0.5.0 sends, and rejects earlier releases in the handshake.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::access::{ONE_SHARD, client_file};
use evenkeel_client_core::{KeyValue, encode_key};
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::{Dev, until};
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_model::{AttributeValue, Attributes, compact, encode_item};
use evenkeel_wire::message::{AskVersions, Detoured, Get, GetResponse, Put, Welcome, WriteOptions};
use evenkeel_wire::{Cause, Kind, Refusal, decode};

#[tokio::test]
async fn release_0_5_0_is_served_even_on_a_detour_and_earlier_ones_are_rejected() {
    let dev = Dev::temporary(&ONE_SHARD);
    let mut http = dev.http().await;
    http.call("CreateTable", create_table("orders", &[("pk", "S")])).await;
    http.wait_until_active("orders").await;

    let (old, response) = Peer::greet(&dev.client_file(), 1, 9).await.unwrap();
    let refusal = Refusal::read(&response).unwrap();
    assert_eq!(refusal.cause(), Some(Cause::VersionMismatch));
    assert!(refusal.message.contains("runs release 0.4.0"), "{}", refusal.message);
    assert_eq!(old.call(&request(&AskVersions {})).await.header.kind, Kind::Refusal as u16);

    let (previous, response) = Peer::greet(&dev.client_file(), 1, 10).await.unwrap();
    assert_eq!(decode::<Welcome>(&response).unwrap().version, 10);
    let key = &encode_key(&KeyValue::S("a".to_owned()), None);
    let (partition, generation) = previous.route("orders", key).await;
    let attributes = Attributes::from_iter([("pk", AttributeValue::S("a".to_owned()))]);
    let node = Peer::connect(&client_file(&dev, "node-1")).await;
    let detour = async |frame: &[u8]| {
        let (user, fingerprint, address) = Default::default();
        let detoured = Detoured {
            is_router: true,
            is_admin: false,
            is_client: false,
            user,
            fingerprint,
            address,
            frame,
        };
        node.call(&request(&detoured)).await
    };
    // That release passes on the version 1 items of the clients that it still admits.
    let put =
        Put { partition, generation, options: WriteOptions::default(), key, item: &encode_item(&attributes) };
    until!(detour(&request(&put)).await.header.kind == Kind::Written as u16);
    let read = detour(&request(&Get { partition, generation, consistent: true, key })).await;
    let stored = decode::<GetResponse>(&read).unwrap().item.as_deref().unwrap();
    // Only the header's timestamp and slot differ.
    let expected = compact::encode(&attributes);
    assert_eq!((stored[0], &stored[HEADER_BYTES..]), (expected[0], &expected[HEADER_BYTES..]));
    assert!(dev.stop().status.success());
}
