//! Answers from a map of all partitions: where requests have to go, and what the map of another core lacks. Cores of nodes
//! give them, and metadata servers of their own.

use crate::limits::{
    LOOK_UPS_MAX, SURE_PATIENCE_MAX, UNAWAITED_HELD, UNAWAITED_HELD_MAX, WATCH_PATIENCE_MAX,
};
use crate::service::{Unanswered, malformed, reply};
use bytes::Bytes;
use evenkeel_control::metadata::Keeper;
use evenkeel_driver::GlommioRuntime;
use evenkeel_host::Runtime;
use evenkeel_quic::Lane;
use evenkeel_wire::frame::FrameHeader;
use evenkeel_wire::message::{CompareMaps, LOOK_UPS_UNAWAITED_US, LookUps, MetadataState};
use evenkeel_wire::{Frame, Kind, RefusalCode, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// What keeps the map of a core.
pub type CoreKeeper = Keeper<GlommioRuntime>;

/// Sends answers. One to look-ups that nobody waits for leaves with the next answer on its lane, or after a moment. So a client
/// is not woken for it while its write is under way, and once for many of them if its requests go elsewhere.
#[derive(Default)]
pub struct Answers {
    /// The lane of each answer that was kept back lately.
    unawaited: RefCell<Vec<Lane>>,
}

impl Answers {
    /// Sends the answer to a request with this header. If the client is gone, it needs none.
    pub fn send(self: &Rc<Self>, runtime: GlommioRuntime, asked: &FrameHeader, lane: &Lane, answer: Bytes) {
        if asked.kind != Kind::LookUps as u16 || asked.timeout_us != LOOK_UPS_UNAWAITED_US {
            let _ = lane.send(answer);
            return;
        }
        let _ = lane.send_with_next(answer);
        let count = {
            let mut unawaited = self.unawaited.borrow_mut();
            unawaited.push(lane.clone());
            unawaited.len()
        };
        if count == 1 {
            let own = self.clone();
            runtime.spawn(async move {
                runtime.sleep(UNAWAITED_HELD).await;
                own.send_unawaited();
            });
        } else if count >= UNAWAITED_HELD_MAX {
            self.send_unawaited();
        }
    }

    fn send_unawaited(&self) {
        self.unawaited.borrow_mut().drain(..).for_each(|lane| lane.flush());
    }
}

/// Says where the tables and partitions of some requests are; adds the number of questions to `answered`. It waits only if
/// the sender wants to be sure.
///
/// # Errors
/// What the sender is told instead.
pub async fn look_up(
    runtime: GlommioRuntime,
    keeper: &CoreKeeper,
    frame: &Frame,
    answered: &Cell<u64>,
) -> Result<Bytes, Unanswered> {
    let questions = decode::<LookUps>(frame).map_err(malformed)?;
    let count = questions.asked.len();
    if count > LOOK_UPS_MAX {
        let message = format!("{count} lookups in one message exceed the limit of {LOOK_UPS_MAX}");
        return Err(Unanswered::new(RefusalCode::Invalid, message));
    }
    check_whole(keeper)?;
    if questions.is_sure {
        // In memory of its own, because few look-ups need it.
        let sure = Box::pin(runtime.within(SURE_PATIENCE_MAX, keeper.until_sure())).await;
        let fault = match sure {
            Some(sure) => sure.err().map(|error| error.to_string()),
            None => Some(format!("this server is {SURE_PATIENCE_MAX:?} behind the catalogue")),
        };
        if let Some(fault) = fault {
            let message = format!("cannot confirm the current table list: {fault}; retry shortly");
            return Err(Unanswered::new(RefusalCode::Overloaded, message));
        }
    }
    answered.set(answered.get() + count as u64);
    Ok(keeper.read(|map| reply(&frame.header, &map.look_up(questions))))
}

/// Says what the map of another core lacks.
///
/// # Errors
/// What the sender is told instead.
pub async fn compare(keeper: &CoreKeeper, frame: &Frame) -> Result<Bytes, Unanswered> {
    let question = CompareMaps::from(decode::<CompareMaps>(frame).map_err(malformed)?);
    check_whole(keeper)?;
    let given = Duration::from_micros(frame.header.timeout_us);
    Ok(reply(&frame.header, &keeper.compare(&question, given.min(WATCH_PATIENCE_MAX)).await))
}

fn check_whole(keeper: &CoreKeeper) -> Result<(), Unanswered> {
    let message = "this metadata server has not loaded all tables yet";
    if keeper.is_whole() { Ok(()) } else { Err(Unanswered::new(RefusalCode::Overloaded, message)) }
}

/// How a map is.
pub fn describe(keeper: &CoreKeeper) -> MetadataState {
    let (is_whole, slot) = (keeper.is_whole(), keeper.slot());
    keeper.read(|map| MetadataState {
        is_whole,
        slot,
        tables: map.table_count() as u64,
        partitions: map.partition_count() as u64,
        partition_bytes: map.partition_bytes() as u64,
        ..MetadataState::default()
    })
}
