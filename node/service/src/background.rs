//! What a core does again and again beside its work: it looks at its meters, and says that it has no time to spare, what
//! its native clients use, which of its partitions should be split, and which it leads. It also sees to those of them that
//! have indexes, items that expire, or transactions left, and beside the leader of the catalogue it tidies the archive.

use crate::archiving::maintain;
use crate::service::Service;
use crate::way::CoreWay;
use crate::wishes::{look_at_sizes, tell_wishes};
use evenkeel_admission::Room;
use evenkeel_changes::Pace;
use evenkeel_host::Runtime;
use evenkeel_wire::message::Shares;
use evenkeel_wire::{Kind, decode};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How often others hear of its time, and of what was used.
const SAID_EVERY: Duration = Duration::from_millis(500);

/// How often meters are looked at.
const METERS_EVERY: Duration = Duration::from_secs(1);

/// Does all of this for as long as it is polled.
pub async fn tend(service: &Rc<Service>) {
    let mut all: [Pin<Box<dyn Future<Output = ()> + '_>>; 8] = [
        Box::pin(look_at_meters(service)),
        Box::pin(tell_of_room(service)),
        Box::pin(tell_of_led(service)),
        Box::pin(follow_shares(service)),
        Box::pin(look_at_sizes(service)),
        Box::pin(tell_wishes(service)),
        Box::pin(see_to_changes(service)),
        Box::pin(maintain(service)),
    ];
    poll_fn(|context| {
        for each in &mut all {
            // It never ends.
            let _ = each.as_mut().poll(context);
        }
        Poll::Pending
    })
    .await
}

/// Has what follows partitions go on, at the pace that the configuration allows.
async fn see_to_changes(service: &Rc<Service>) {
    let [fill, deletes, delay] = [(); 3].map(|()| Arc::clone(&service.identity.live));
    let pace = Pace {
        refill_bytes_per_second: Box::new(move || fill.index_fill_bytes_per_second()),
        expired_per_second: Box::new(move || deletes.ttl_deletes_per_second()),
        expiry_delay: Box::new(move || delay.ttl_delay()),
    };
    let (way, counts) = (Rc::new(CoreWay::new(service)), Rc::clone(&service.changes));
    evenkeel_changes::tend(Rc::clone(&service.shard), way, service.runtime, Rc::new(pace), counts).await;
}

async fn look_at_meters(service: &Service) {
    loop {
        service.meters.tick(&service.shard, service.links.busy()).await;
        service.runtime.until_round(METERS_EVERY).await;
    }
}

async fn tell_of_room(service: &Service) {
    loop {
        service.runtime.until_round(SAID_EVERY).await;
        if service.meters.watch.room() == Room::None {
            service.links.say_no_room();
        }
    }
}

/// Has the node know which groups this core leads. Metadata servers ask for them.
async fn tell_of_led(service: &Service) {
    let news = service.shard.led_news();
    loop {
        service.led.note(&service.shard, &news, service.identity.place.shard);
        service.runtime.until_round(SAID_EVERY).await;
    }
}

/// Asks for shares of the tables that native clients use, like a router. Without an answer the last ones go on.
async fn follow_shares(service: &Rc<Service>) {
    let (natives, mut leader) = (&service.meters.natives, None);
    loop {
        service.runtime.until_round(SAID_EVERY).await;
        let used = natives.ask(service.runtime.now_ns() / 1000);
        if used.tables.is_empty() {
            continue;
        }
        let answer = service.ask_leader(&mut leader, &used, Kind::Shares).await;
        if let Some(shares) = answer.as_ref().and_then(|answer| decode::<Shares>(answer).ok()) {
            natives.receive(&shares.into(), service.runtime.now_ns() / 1000);
        }
    }
}
