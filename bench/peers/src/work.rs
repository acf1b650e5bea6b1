//! Benchmark steps for blocking engines, with one thread per writer and reader.

use crate::steps::{self, Data, Io, Outcome, Pick, Picker, Request, Span, Step, Tally};
use crate::{Fault, Peer, steady};
use std::thread;
use std::time::{Duration, Instant};

/// Items that are loaded in one batch.
const BATCH_BYTES: usize = 4 << 20;
/// Writers and readers during compaction; the same as for our engine.
const MERGE_WRITERS: u64 = 2;
const MERGE_READERS: u64 = 2;

/// Runs a step and records its outcome.
pub fn perform(peer: &dyn Peer, request: &Request, outcome: &mut Outcome) -> Result<(), Fault> {
    if let Step::Get { warm, .. } = request.step {
        for number in 0..warm {
            peer.get(&steps::key(number), &mut |_| ())?;
        }
    }
    if let Step::Put { .. } | Step::Overwrite { .. } | Step::Batches { .. } = request.step {
        // Do not charge this step for compaction left by an earlier one.
        peer.settle()?;
    }
    let (before, background) = (Io::now(), peer.background());
    let device = evenkeel_load::device::DeviceIo::of(&request.directory);
    let mut excluded_us = cpu_us(libc::CLOCK_PROCESS_CPUTIME_ID);
    match &request.step {
        Step::Load => load(peer, request.data, outcome)?,
        Step::Put { writers, seconds } => {
            let span = Span::of(*seconds);
            let (tallies, took) =
                together((0..*writers).map(|at| writer(peer, request, at, *writers, &span)));
            outcome.take(tallies, took);
        }
        Step::Get { readers, seconds, gets_max, among, .. } => {
            let (span, each) = (Span::of(*seconds), gets_max / readers);
            let (tallies, took) =
                together((0..*readers).map(|at| reader(peer, request, at, *among, each, &span)));
            outcome.take(tallies, took);
        }
        Step::Overwrite { writers, seconds, .. } => {
            let span = Span::of(*seconds);
            let (tallies, _) = together((0..*writers).map(|at| writer(peer, request, at, *writers, &span)));
            peer.finish_compactions()?;
            outcome.take(tallies, span.start.elapsed());
        }
        Step::Batches { batches, items } => {
            excluded_us += put_batches(peer, request, *batches, *items, outcome)?
        }
        Step::Query { .. } => {}
        Step::Scan => {
            let began = Instant::now();
            peer.scan(&mut |key, value| outcome.scanned(key, value))?;
            outcome.seconds = began.elapsed().as_secs_f64();
        }
        Step::Merge { seconds } => merge(peer, request, *seconds, outcome)?,
        Step::Restart { expected } => {
            for &(number, version) in expected {
                let found = &mut |value: Option<&[u8]>| {
                    outcome.found(number, version, value, request.data);
                };
                peer.get(&steps::key(number), found)?;
            }
        }
    }
    outcome.cpu_us = Some(cpu_us(libc::CLOCK_PROCESS_CPUTIME_ID) - excluded_us);
    outcome.io = before.since();
    outcome.device_operations = device.and_then(|before| Some(before.since(&request.directory)?.operations));
    outcome.background = steady::increase(&background, peer.background());
    Ok(())
}

/// Returns the CPU time spent on generating the values, which for a server is its client's.
fn put_batches(
    peer: &dyn Peer,
    request: &Request,
    batches: u64,
    items: u64,
    outcome: &mut Outcome,
) -> Result<f64, Fault> {
    let (start, mut picker, mut tally) = (Instant::now(), Picker::new(request, 0, 1), Tally::default());
    let mut generating_us = 0.0;
    for _ in 0..batches {
        let before_us = cpu_us(libc::CLOCK_THREAD_CPUTIME_ID);
        let picks = Vec::from_iter((0..items).map(|_| picker.pick()));
        let item = |pick: &Pick| (steps::key(pick.number), request.data.value(pick.number, pick.version));
        let batch = Vec::from_iter(picks.iter().map(item));
        generating_us += cpu_us(libc::CLOCK_THREAD_CPUTIME_ID) - before_us;
        let began = Instant::now();
        peer.put_batch(&batch)?;
        picks.into_iter().for_each(|pick| tally.put(start, began, pick));
    }
    // The next step would otherwise flush the last memtable while it opens the engine, unmeasured.
    peer.settle()?;
    outcome.take(vec![tally], start.elapsed());
    Ok(generating_us)
}

fn cpu_us(clock: libc::clockid_t) -> f64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live value of the right type.
    assert_eq!(unsafe { libc::clock_gettime(clock, &raw mut time) }, 0, "Linux has both CPU clocks");
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

fn load(peer: &dyn Peer, data: Data, outcome: &mut Outcome) -> Result<(), Fault> {
    let Data { items, value_bytes, .. } = data;
    let began = Instant::now();
    let batch_items = (BATCH_BYTES / value_bytes).max(1);
    let mut batch = Vec::with_capacity(batch_items);
    for (count, number) in (1..).zip(data.in_key_order(0..=u8::MAX)) {
        batch.push((steps::key(number), data.value(number, 0)));
        if batch.len() == batch_items || count == items {
            peer.load(&batch)?;
            batch.clear();
        }
    }
    peer.settle()?;
    outcome.seconds = began.elapsed().as_secs_f64();
    Ok(())
}

/// Measures puts and gets without compaction, then during it if the engine compacts.
fn merge(peer: &dyn Peer, request: &Request, seconds: f64, outcome: &mut Outcome) -> Result<(), Fault> {
    let (idle, took) = mixed(peer, request, &Span::of(seconds));
    let (puts, gets) = Tally::summaries(idle, took)?;
    (outcome.puts, outcome.gets) = (Some(puts), Some(gets));
    let span = Span::endless();
    let (merged, (tallies, took)) = thread::scope(|scope| {
        let merging = scope.spawn(|| {
            let least = Span::of(seconds);
            let mut merged = peer.merge();
            while matches!(merged, Ok(true)) && !least.is_over() {
                merged = peer.merge();
            }
            span.stop();
            merged
        });
        let mixed = mixed(peer, request, &span);
        (merging.join().unwrap_or_else(|_| Err("background work panicked".into())), mixed)
    });
    if merged? {
        outcome.merging = Some(Tally::summaries(tallies, took)?);
    }
    Ok(())
}

fn mixed(peer: &dyn Peer, request: &Request, span: &Span) -> (Vec<Tally>, Duration) {
    type Work<'a> = Box<dyn FnOnce() -> Tally + Send + 'a>;
    let writers =
        (0..MERGE_WRITERS).map(|at| Box::new(writer(peer, request, at, MERGE_WRITERS, span)) as Work<'_>);
    let among = request.data.items;
    let readers =
        (0..MERGE_READERS).map(|at| Box::new(reader(peer, request, at, among, u64::MAX, span)) as Work<'_>);
    together(writers.chain(readers))
}

fn writer<'a>(
    peer: &'a dyn Peer,
    request: &'a Request,
    at: u64,
    of: u64,
    span: &'a Span,
) -> impl FnOnce() -> Tally + Send + 'a {
    move || {
        let mut tally = Tally::default();
        let mut picker = Picker::new(request, at, of);
        let result = request.writer_span(span, of).repeat_blocking(|| {
            let pick = picker.pick();
            let value = request.data.value(pick.number, pick.version);
            let began = Instant::now();
            peer.put(&steps::key(pick.number), &value).map(|()| tally.put(span.start, began, pick))
        });
        tally.ended(result)
    }
}

fn reader<'a>(
    peer: &'a dyn Peer,
    request: &'a Request,
    at: u64,
    among: u64,
    gets_max: u64,
    span: &'a Span,
) -> impl FnOnce() -> Tally + Send + 'a {
    move || {
        let mut tally = Tally::default();
        let mut random = request.random(at);
        let result = request.reader_span(span, gets_max).repeat_blocking(|| {
            let (number, began) = (random.uniform(among), Instant::now());
            peer.get(&steps::key(number), &mut |value| tally.get(began, number, value))
        });
        tally.ended(result)
    }
}

/// Runs the workers concurrently. Returns their statistics and the elapsed time.
fn together<W: FnOnce() -> Tally + Send>(work: impl Iterator<Item = W>) -> (Vec<Tally>, Duration) {
    let start = Instant::now();
    let tallies = thread::scope(|scope| {
        let threads: Vec<_> = work.map(|work| scope.spawn(work)).collect();
        let ended = threads.into_iter().map(|thread| {
            thread.join().unwrap_or_else(|_| {
                let mut tally = Tally::default();
                tally.fault("a thread panicked".to_owned());
                tally
            })
        });
        ended.collect()
    });
    (tallies, start.elapsed())
}
