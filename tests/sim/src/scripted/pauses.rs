//! A leader that is replaced during a pause which none of its clocks has counted.

use super::{ScriptedCluster, shape};
use crate::client::image;
use crate::cluster::{REPLICAS, Shape};
use crate::network::End;
use evenkeel_history::{Consistency, Image, Request};
use evenkeel_host::Mutant;
use evenkeel_wire::message::GetResponse;
use evenkeel_wire::{Kind, decode};
use std::time::Duration;

const KEY: usize = 0;
const OLD: i64 = 1;
const NEW: i64 = 2;
/// Longer than a failover and a write.
const PAUSE: Duration = Duration::from_secs(4);

/// Whether the resumed leader answers a consistent read with a value that its successor has overwritten.
pub fn serves_a_stale_read(mutants: &'static [Mutant]) -> bool {
    let mut scene =
        ScriptedCluster::with_shape(Shape { hides_pauses: true, ..shape(REPLICAS) }, 1, false, mutants);
    scene.write(KEY, OLD);
    assert_eq!(scene.read(KEY), OLD);
    let paused = scene.leader(KEY).expect("it has just answered");
    let resumes_ns = scene.world.now_ns() + PAUSE.as_nanos() as u64;
    scene.world.pause(paused.node, PAUSE.as_nanos() as u64);
    // A paused machine drops packets, so it does not learn of its successor.
    (0..REPLICAS).for_each(|other| scene.world.network.cut(End::Node(other), End::Node(paused.node)));
    scene.write(KEY, NEW);
    let left_ns =
        resumes_ns.checked_sub(scene.world.now_ns()).expect("the write is acknowledged in the pause");

    scene.submit(paused, KEY, Request::Get { consistency: Consistency::Strong });
    scene.pass(Duration::from_nanos(left_ns));
    // From now on its peers answer, but they have promised a higher ballot.
    scene.world.network.heal();
    scene.pass(Duration::from_secs(2));
    let reply = scene.answer.take().filter(|reply| reply.header.kind == Kind::GetResponse as u16);
    let is_stale = reply.is_some_and(|reply| {
        image(decode::<GetResponse>(&reply).expect("replies are valid").item.as_deref()) == Image::Value(OLD)
    });
    assert_eq!(scene.read(KEY), NEW);
    is_stale
}
