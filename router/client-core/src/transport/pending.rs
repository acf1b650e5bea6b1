//! The in-flight requests of one connection.
//!
//! A slab behind a lock that is held for nanoseconds. A request ID combines the slot index and the slot's generation,
//! so a late response to an abandoned request does not match and is dropped.

use bytes::BytesMut;
use evenkeel_caller::lock;
use evenkeel_wire::Frame;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Why a connection is gone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ConnectionLost(pub(crate) Arc<str>);

/// An inline request, without its own task. The endpoint task encodes it just before sending, and delivers the response
/// by callback.
pub(crate) trait InlineRequest: Send + Sync {
    /// Appends the frame for immediate sending.
    fn encode(&self, buffer: &mut BytesMut, id: u64, now: Instant);
    /// When the request times out.
    fn deadline(&self) -> Instant;
    /// Receives the outcome. Called once, with no lock held.
    fn settle(&self, outcome: Result<Frame, NoResponse>);
}

/// Why an inline request got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoResponse {
    Lost(ConnectionLost),
    Late,
}

/// Scratch space for the requests to notify after unlocking.
#[derive(Default)]
pub(crate) struct WakeList {
    wakers: Vec<Waker>,
    inline_requests: Vec<(Arc<dyn InlineRequest>, Result<Frame, NoResponse>)>,
}

impl WakeList {
    fn notify(&mut self) {
        for waker in self.wakers.drain(..) {
            waker.wake();
        }
        for (inline_request, outcome) in self.inline_requests.drain(..) {
            inline_request.settle(outcome);
        }
    }
}

/// All waiting requests of a connection.
#[derive(Default)]
pub(crate) struct Pending {
    table: Mutex<Table>,
    /// Follows `Table::lost`, and can be read without the lock.
    is_lost: AtomicBool,
    /// Notified on a new request, if `Table::is_awaited`.
    begun: Notify,
}

#[derive(Default)]
struct Table {
    slots: Vec<Slot>,
    free: Vec<u32>,
    lost: Option<ConnectionLost>,
    /// Whether a task is waiting for the next request.
    is_awaited: bool,
}

struct Slot {
    turn: u32,
    /// Whether its request was pending at a [`Pending::tick`].
    has_ticked: bool,
    state: State,
}

enum State {
    Free,
    Waiting(Option<Waker>),
    Answered(Frame),
    Inline(Arc<dyn InlineRequest>),
}

/// A pending request; dropping it discards the response.
pub(crate) struct Waiter<'a> {
    pending: &'a Pending,
    id: u64,
    /// Whether it has taken its response and freed its slot.
    is_done: bool,
}

impl Pending {
    /// Takes a slot for a request.
    pub(crate) fn wait(&self) -> Result<Waiter<'_>, ConnectionLost> {
        Ok(Waiter { pending: self, id: self.take_slot(State::Waiting(None))?, is_done: false })
    }

    /// Registers an inline request and returns its ID, or fails it if the connection is lost.
    pub(crate) fn run(&self, inline_request: &Arc<dyn InlineRequest>) -> Option<u64> {
        let id = self.take_slot(State::Inline(inline_request.clone()));
        id.map_err(|lost| inline_request.settle(Err(NoResponse::Lost(lost)))).ok()
    }

    fn take_slot(&self, state: State) -> Result<u64, ConnectionLost> {
        let mut table = lock(&self.table);
        if let Some(lost) = &table.lost {
            return Err(lost.clone());
        }
        if mem::take(&mut table.is_awaited) {
            self.begun.notify_one();
        }
        let index = match table.free.pop() {
            Some(index) => index,
            None => {
                let index = u32::try_from(table.slots.len()).expect("requests in flight are bounded");
                table.slots.push(Slot { turn: 0, has_ticked: false, state: State::Free });
                index
            }
        };
        let slot = &mut table.slots[index as usize];
        (slot.state, slot.has_ticked) = (state, false);
        Ok(u64::from(slot.turn) << 32 | u64::from(index))
    }

    /// Whether any request is pending.
    pub(crate) fn is_waiting(&self) -> bool {
        lock(&self.table).is_waiting()
    }

    /// Resolves once a request is pending. Only one task may wait at a time.
    pub(crate) async fn until_waiting(&self) {
        while !self.is_pending_or_arm() {
            self.begun.notified().await;
        }
    }

    /// Whether any request is pending. If not, arms `begun`.
    fn is_pending_or_arm(&self) -> bool {
        let mut table = lock(&self.table);
        table.is_awaited = !table.is_waiting();
        !table.is_awaited
    }

    /// Delivers responses. Returns how many had no waiter.
    pub(crate) fn answer(&self, frames: impl Iterator<Item = Frame>, wakes: &mut WakeList) -> u64 {
        let mut late = 0;
        let mut table = lock(&self.table);
        for frame in frames {
            let id = frame.header.request_id;
            match table.slot(id).map(|slot| &mut slot.state) {
                Some(state @ State::Waiting(_)) => {
                    if let State::Waiting(waker) = mem::replace(state, State::Answered(frame)) {
                        wakes.wakers.extend(waker);
                    }
                }
                Some(State::Inline(_)) => table.end_inline_request(id as u32, Ok(frame), wakes),
                Some(State::Free | State::Answered(_)) | None => late += 1,
            }
        }
        drop(table);
        wakes.notify();
        late
    }

    /// Times out overdue inline requests. Wakes each other request once, so that it sets its own timer.
    pub(crate) fn tick(&self, now: Instant) {
        let mut table = lock(&self.table);
        let mut wakes = WakeList::default();
        for index in 0..table.slots.len() {
            let slot = &mut table.slots[index];
            let is_first = !mem::replace(&mut slot.has_ticked, true);
            match &mut slot.state {
                State::Waiting(waker) if is_first => wakes.wakers.extend(waker.take()),
                State::Inline(request) if request.deadline() <= now => {
                    table.end_inline_request(index as u32, Err(NoResponse::Late), &mut wakes);
                }
                _ => {}
            }
        }
        drop(table);
        wakes.notify();
    }

    /// Fails all pending and future requests. Returns whether this was the first call.
    pub(crate) fn fail(&self, reason: &str) -> bool {
        let mut table = lock(&self.table);
        let mut wakes = WakeList::default();
        if table.lost.is_some() {
            return false;
        }
        let lost = ConnectionLost(reason.into());
        table.lost = Some(lost.clone());
        self.is_lost.store(true, Ordering::Release);
        for index in 0..table.slots.len() {
            match &mut table.slots[index].state {
                State::Waiting(waker) => wakes.wakers.extend(waker.take()),
                State::Inline(_) => {
                    table.end_inline_request(index as u32, Err(NoResponse::Lost(lost.clone())), &mut wakes)
                }
                State::Free | State::Answered(_) => {}
            }
        }
        drop(table);
        wakes.notify();
        true
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }
}

impl Table {
    fn is_waiting(&self) -> bool {
        self.free.len() < self.slots.len()
    }

    /// The slot of a request, if it is still waiting.
    fn slot(&mut self, id: u64) -> Option<&mut Slot> {
        let turn = (id >> 32) as u32;
        let index = id as u32;
        self.slots.get_mut(index as usize).filter(|slot| slot.turn == turn)
    }

    /// Frees a slot for reuse and returns its state.
    fn release(&mut self, index: u32) -> State {
        self.free.push(index);
        let slot = &mut self.slots[index as usize];
        slot.turn = slot.turn.wrapping_add(1);
        mem::replace(&mut slot.state, State::Free)
    }

    fn end_inline_request(&mut self, index: u32, outcome: Result<Frame, NoResponse>, wakes: &mut WakeList) {
        let State::Inline(inline_request) = self.release(index) else {
            unreachable!("checked under the lock")
        };
        wakes.inline_requests.push((inline_request, outcome));
    }
}

impl Waiter<'_> {
    /// The id that the request must carry.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The response, or `None` if a [`Pending::tick`] comes first.
    pub(crate) fn before_tick(&mut self) -> impl Future<Output = Option<Result<Frame, ConnectionLost>>> {
        poll_fn(move |context| match self.poll_slot(context) {
            (Poll::Pending, true) => Poll::Ready(None),
            (polled, _) => polled.map(Some),
        })
    }

    /// Polls for the response. Also returns whether a tick has passed.
    fn poll_slot(&mut self, context: &Context<'_>) -> (Poll<Result<Frame, ConnectionLost>>, bool) {
        let mut table = lock(&self.pending.table);
        let lost = table.lost.clone();
        let slot = table.slot(self.id).expect("a waiter is not polled after its response");
        let has_ticked = slot.has_ticked;
        let polled = match (&mut slot.state, lost) {
            (State::Waiting(_), Some(lost)) => Poll::Ready(Err(lost)),
            (State::Waiting(waker), None) => {
                waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
                Poll::Pending
            }
            _ => {
                self.is_done = true;
                let State::Answered(frame) = table.release(self.id as u32) else {
                    unreachable!("a waiter's slot is waiting or answered")
                };
                Poll::Ready(Ok(frame))
            }
        };
        (polled, has_ticked)
    }
}

impl Future for Waiter<'_> {
    type Output = Result<Frame, ConnectionLost>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_slot(context).0
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let abandoned = lock(&self.pending.table).release(self.id as u32);
        // Free an unread response outside the lock.
        drop(abandoned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_wire::message::Done;
    use evenkeel_wire::{encode, frame};
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;
    use std::task::Wake;
    use std::time::Duration;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn answer_to(id: u64) -> Frame {
        frame::open(encode(&Done {}, id, 0)).unwrap()
    }

    fn poll(waiter: &mut Waiter<'_>, woken: &Arc<Woken>) -> Poll<Result<u64, ConnectionLost>> {
        let waker = Waker::from(woken.clone());
        let polled = Pin::new(waiter).poll(&mut Context::from_waker(&waker));
        polled.map(|result| result.map(|frame| frame.header.request_id))
    }

    #[test]
    fn out_of_order_responses_reach_their_callers() {
        let pending = Pending::default();
        let woken = Arc::new(Woken::default());
        let mut waiters: Vec<_> = (0..10).map(|_| pending.wait().unwrap()).collect();
        assert!(waiters.iter_mut().all(|waiter| poll(waiter, &woken).is_pending()));
        let ids: Vec<u64> = waiters.iter().map(Waiter::id).collect();
        let late = pending.answer(ids.iter().rev().map(|id| answer_to(*id)), &mut WakeList::default());
        assert_eq!((late, woken.0.load(Ordering::SeqCst)), (0, 10));
        for (waiter, id) in waiters.iter_mut().zip(ids) {
            assert_eq!(poll(waiter, &woken), Poll::Ready(Ok(id)));
        }
    }

    #[test]
    fn a_late_answer_does_not_reach_the_next_request_in_its_slot() {
        let pending = Pending::default();
        let woken = Arc::new(Woken::default());
        let abandoned = pending.wait().unwrap().id();
        let mut next = pending.wait().unwrap();
        assert_eq!(next.id() as u32, abandoned as u32);
        assert_eq!(
            pending.answer([answer_to(abandoned), answer_to(7 << 32)].into_iter(), &mut WakeList::default()),
            2
        );
        assert!(poll(&mut next, &woken).is_pending());
        let twice = [answer_to(next.id()), answer_to(next.id())];
        assert_eq!(pending.answer(twice.into_iter(), &mut WakeList::default()), 1);
        assert_eq!(poll(&mut next, &woken), Poll::Ready(Ok(next.id())));
    }

    #[test]
    fn the_first_tick_wakes_a_request_which_still_gets_its_response() {
        let pending = Pending::default();
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        let context = &mut Context::from_waker(&waker);
        // The second request reuses the slot.
        for _ in 0..2 {
            let mut waiter = pending.wait().unwrap();
            assert!(pin!(waiter.before_tick()).poll(context).is_pending());
            for wakes in [1, 0] {
                woken.0.store(0, Ordering::SeqCst);
                pending.tick(Instant::now());
                assert_eq!(woken.0.load(Ordering::SeqCst), wakes);
                assert!(matches!(pin!(waiter.before_tick()).poll(context), Poll::Ready(None)));
            }
            pending.answer([answer_to(waiter.id())].into_iter(), &mut WakeList::default());
            assert_eq!(poll(&mut waiter, &woken), Poll::Ready(Ok(waiter.id())));
        }
    }

    /// An inline request that records its outcome.
    struct RecordingRequest {
        deadline: Instant,
        outcomes: Mutex<Vec<Result<u64, NoResponse>>>,
    }

    impl InlineRequest for RecordingRequest {
        fn encode(&self, _: &mut BytesMut, _: u64, _: Instant) {}

        fn deadline(&self) -> Instant {
            self.deadline
        }

        fn settle(&self, outcome: Result<Frame, NoResponse>) {
            lock(&self.outcomes).push(outcome.map(|frame| frame.header.request_id));
        }
    }

    #[test]
    fn an_inline_request_is_settled_once_by_its_answer_its_deadline_or_the_loss_of_the_connection() {
        let pending = Pending::default();
        let now = Instant::now();
        let run = |seconds| {
            let deadline = now + Duration::from_secs(seconds);
            let inline_request = Arc::new(RecordingRequest { deadline, outcomes: Mutex::default() });
            (pending.run(&(inline_request.clone() as Arc<dyn InlineRequest>)), inline_request)
        };
        let [(answered, first), (late, second), (_, third)] = [1, 1, 2].map(run);
        let answer =
            |id: Option<u64>| pending.answer(id.map(answer_to).into_iter(), &mut WakeList::default());
        assert_eq!([answered, answered].map(answer), [0, 1]);
        pending.tick(now + Duration::from_secs(1));
        assert_eq!(answer(late), 1);
        pending.fail("gone");
        let (refused, fourth) = run(3);
        assert!(refused.is_none() && !pending.is_waiting());
        let lost = Err(NoResponse::Lost(ConnectionLost("gone".into())));
        let outcomes =
            [first, second, third, fourth].map(|inline_request| lock(&inline_request.outcomes).clone());
        assert_eq!(outcomes, [[Ok(answered.unwrap())], [Err(NoResponse::Late)], [lost.clone()], [lost]]);
    }

    #[test]
    fn a_request_wakes_the_idle_watchdog() {
        let pending = Pending::default();
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        let mut context = Context::from_waker(&waker);
        let mut until_waiting = pin!(pending.until_waiting());
        assert!(until_waiting.as_mut().poll(&mut context).is_pending());
        drop(pending.wait().unwrap());
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        assert!(until_waiting.as_mut().poll(&mut context).is_pending(), "that one has its answer");
        let _waits = pending.wait().unwrap();
        assert!(until_waiting.as_mut().poll(&mut context).is_ready());
    }

    #[test]
    fn a_lost_connection_fails_only_pending_and_future_requests() {
        let pending = Pending::default();
        let woken = Arc::new(Woken::default());
        let mut answered = pending.wait().unwrap();
        let mut waiting = pending.wait().unwrap();
        assert!(poll(&mut waiting, &woken).is_pending());
        pending.answer([answer_to(answered.id())].into_iter(), &mut WakeList::default());
        assert!(pending.fail("gone") && !pending.fail("again"));
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
        let lost = ConnectionLost("gone".into());
        assert!(matches!(poll(&mut answered, &woken), Poll::Ready(Ok(_))));
        assert_eq!(poll(&mut waiting, &woken), Poll::Ready(Err(lost.clone())));
        assert_eq!(pending.wait().err(), Some(lost));
        assert!(pending.is_lost());
    }
}
