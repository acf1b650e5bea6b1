//! Tests of `replicas::transport`.

use evenkeel_control::CallError;
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use evenkeel_node_service::transport::{encoder, hello};
use evenkeel_sim::Outbox;
use evenkeel_sim::archives::CLUSTER;
use evenkeel_sim::cluster::Outgoing;
use evenkeel_sim::replicas::message_tap::Payload;
use evenkeel_sim::replicas::transport::Calls;
use std::rc::Rc;

#[test]
fn a_lost_request_times_out_and_a_duplicate_is_delivered_once() {
    let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
    let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
    let outbox = Outbox::new(Default::default(), Default::default());
    let calls = Rc::new(Calls::new(place(1), runtime.clone(), outbox.clone()));
    let call =
        || runtime.block_on(&disk, calls.exchange(place(2), calls.encode(&encoder(&hello(CLUSTER, 1)))));
    assert!(matches!(call(), Err(CallError::Unreachable { .. })));

    let echo = Rc::clone(&calls);
    runtime.spawn(async move {
        for sent in outbox.take() {
            let Outgoing::Message { message, .. } = sent else { panic!("there is no client") };
            let Payload::Request(request) = message.payload else { panic!("{message} is no request") };
            assert!(echo.is_new(&request) && !echo.is_new(&request));
            echo.complete(request);
        }
    });
    assert!(call().is_ok());
}
