//! The WAL writer task: group commit without a timer.
//!
//! An append wakes the task, which runs after the other ready tasks, so all records from one event loop turn share a
//! frame. While the maximum number of frames is in flight, records accumulate in the next, so device latency sets the
//! batch size. The only timer is for the empty frame that covers an idle WAL's last frame.

use super::fill::{self, SegmentFill};
use super::log::{Log, Write};
use crate::{background::BackgroundQueue, error::WalFailed, mutants, waiters::Waiters};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Runtime};
use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Pause before another attempt to create a segment file.
const PREPARE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Writes `log` until it is closed or fails.
pub(crate) async fn run<D: Disk, R: Runtime>(
    disk: D,
    runtime: R,
    queue: Rc<BackgroundQueue<R>>,
    log: Rc<RefCell<Log<D>>>,
    waiters: Rc<Waiters<R>>,
) {
    let even = pin!(None);
    let odd = pin!(None);
    let mut lanes = [even, odd];
    let mut timer = pin!(None);
    let mut timer_at_ns = 0;
    let mut woken: Vec<Waker> = Vec::new();
    let submit = |write: Write<D::Buffer>| {
        disk.append(write.location.file, write.location.offset, write.buffer, write.bytes)
    };
    let ignores_errors = runtime.mutant_enabled(mutants::FAILED_APPEND_IGNORED);
    let ignore_error = || ignores_errors.then(|| disk.buffer(BLOCK_BYTES));
    let sleep = |pause| runtime.sleep(pause);
    poll_fn(|context| {
        log.borrow_mut().set_writer(context.waker());
        loop {
            drive(&mut lanes, &log, &mut woken, || runtime.now_ns(), submit, ignore_error, context);
            prepare_segment(&disk, &runtime, &queue, &log);
            // The queue may be shorter, or a segment ready.
            waiters.wake();
            if log.borrow().ended() {
                return Poll::Ready(());
            }
            let now_ns = runtime.now_ns();
            let wanted_ns = log.borrow().idle_at_ns();
            if wanted_ns <= now_ns {
                // The timer fired, but other work is in flight, so the WAL is not idle.
                log.borrow_mut().postpone_idle(now_ns);
            } else if poll_timer(&mut timer, &mut timer_at_ns, wanted_ns, now_ns, sleep, context).is_pending()
            {
                return Poll::Pending;
            }
        }
    })
    .await;
    log.borrow_mut().finish(&mut woken);
    for waker in woken.drain(..) {
        waker.wake();
    }
}

/// Takes completions and submits the writes that are allowed, until there is nothing more to do.
fn drive<D: Disk, F: Future<Output = Result<D::Buffer, DiskError>>>(
    lanes: &mut [Pin<&mut Option<F>>; 2],
    log: &RefCell<Log<D>>,
    woken: &mut Vec<Waker>,
    now_ns: impl Fn() -> u64,
    submit: impl Fn(Write<D::Buffer>) -> F,
    ignore_error: impl Fn() -> Option<D::Buffer>,
    context: &mut Context<'_>,
) {
    loop {
        let mut progress = false;
        let now_ns = now_ns();
        for (lane, slot) in lanes.iter_mut().enumerate() {
            let Some(write) = slot.as_mut().as_pin_mut() else { continue };
            let Poll::Ready(result) = write.poll(context) else { continue };
            slot.set(None);
            progress = true;
            log.borrow_mut().record_sync(lane, now_ns);
            match result.or_else(|error| ignore_error().ok_or(error)) {
                Ok(buffer) => log.borrow_mut().written(lane, buffer, woken),
                Err(error) => log.borrow_mut().fail(WalFailed::Disk(error), woken),
            }
        }
        loop {
            let Some(write) = log.borrow_mut().next_write(now_ns) else { break };
            let lane = write.lane;
            assert!(lanes[lane].is_none(), "a lane carries one write at a time");
            lanes[lane].set(Some(submit(write)));
            progress = true;
        }
        // Wakes the tasks after releasing the log, because a task that ends may drop handles of the engine.
        for waker in woken.drain(..) {
            waker.wake();
        }
        if !progress {
            return;
        }
    }
}

/// Ready once `wanted_ns` may have come. A timer set for an earlier time is kept: a busy log does not set a
/// timer for each frame, but checks again when the old one fires.
fn poll_timer<F: Future<Output = ()>>(
    timer: &mut Pin<&mut Option<F>>,
    timer_at_ns: &mut u64,
    wanted_ns: u64,
    now_ns: u64,
    sleep: impl Fn(Duration) -> F,
    context: &mut Context<'_>,
) -> Poll<()> {
    if timer.is_none() || wanted_ns < *timer_at_ns {
        *timer_at_ns = wanted_ns;
        timer.set(Some(sleep(Duration::from_nanos(wanted_ns - now_ns))));
    }
    if let Some(sleeping) = timer.as_mut().as_pin_mut() {
        std::task::ready!(sleeping.poll(context));
    }
    timer.set(None);
    Poll::Ready(())
}

/// Preallocates the next segment file in the background.
fn prepare_segment<D: Disk, R: Runtime>(
    disk: &D,
    runtime: &R,
    queue: &Rc<BackgroundQueue<R>>,
    log: &Rc<RefCell<Log<D>>>,
) {
    let wanted = log.borrow_mut().wanted_file();
    if let Some(file) = wanted {
        runtime.spawn(create_segment(disk.clone(), runtime.clone(), Rc::clone(queue), Rc::clone(log), file));
    }
    fill::wake_if_due(log);
}

async fn create_segment<D: Disk, R: Runtime>(
    disk: D,
    runtime: R,
    queue: Rc<BackgroundQueue<R>>,
    log: Rc<RefCell<Log<D>>>,
    file: FileId,
) {
    let bytes = log.borrow().config().segment_bytes;
    while let Err(error) = disk.create(file, bytes, &SegmentFill::new(&log, &queue, &runtime)).await {
        let mut woken = Vec::new();
        {
            let mut log = log.borrow_mut();
            log.lacks_file(&error);
            if log.closing() {
                // Records that wait to be written would wait for ever; a last frame that only needs
                // covering stays uncovered.
                if log.queued_frames() > 0 {
                    log.fail(WalFailed::Disk(error), &mut woken);
                }
                log.wake_writer();
            }
        }
        for waker in woken.drain(..) {
            waker.wake();
        }
        if log.borrow().ended() {
            return;
        }
        runtime.sleep(PREPARE_RETRY_DELAY).await;
    }
    let mut log = log.borrow_mut();
    log.ring.prepared(file);
    log.wake_writer();
}
