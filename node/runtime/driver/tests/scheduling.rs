//! Background work yields to requests without starving, and stalls are attributed. A starved task would hang these tests.

use crate::{directory, on_a_core};
use evenkeel_driver::{Core, DiskConfig, IoBackend, Readiness, ReceiveBatch, SyncStrategy};
use evenkeel_host::{Disk, FileId, Runtime, Unpaced, Urgency};
use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    net::UdpSocket,
    rc::Rc,
    time::{Duration, Instant},
};

const MILLISECOND: Duration = Duration::from_millis(1);

/// Keeps the core from ever being idle, as full load does.
fn saturate(core: &Core) {
    let own = core.clone();
    core.spawn(async move {
        loop {
            own.yield_now().await;
        }
    });
}

fn a_datagram_that_has_arrived_is_received_before_a_yield_returns(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let socket = core.bind_udp("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        let received = Rc::new(Cell::new(0));
        let count = Rc::clone(&received);
        core.spawn(async move {
            let mut readiness = Readiness::default();
            let mut batch = ReceiveBatch::default();
            loop {
                poll_fn(|context| readiness.poll_ready(&socket, context)).await;
                socket.try_receive(&mut batch).unwrap();
                count.update(|count| count + std::iter::from_fn(|| batch.pop()).count());
            }
        });
        core.yield_now().await;
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        for sent in 1..=20 {
            sender.send_to(b"request", address).unwrap();
            // Loopback delivers in order, so the request has arrived once this has.
            sender.send_to(b"", sender.local_addr().unwrap()).unwrap();
            sender.recv(&mut []).unwrap();
            while !core.runtime().is_slice_over() {}
            core.runtime().yield_if_due().await;
            assert_eq!(received.get(), sent);
        }
    });
}

fn urgent_work_gets_every_other_slice_of_a_saturated_core(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        saturate(&core);
        let runtime = core.runtime();
        let slices = Rc::new(Cell::new(0));
        for slices in vec![Rc::clone(&slices); 1000] {
            core.spawn(async move {
                loop {
                    runtime.yield_to_requests(Urgency::Low).await;
                    slices.update(|slices| slices + 1);
                }
            });
        }
        for _ in 0..20 {
            runtime.yield_to_requests(Urgency::High).await;
        }
        // After a long pass up to eight tasks are resumed together.
        assert!((18..=160).contains(&slices.get()), "{slices:?}");
    });
}

fn a_core_that_never_sleeps_polls_sockets_disks_mailboxes_and_timers(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        saturate(&core);
        core.sleep(MILLISECOND).await;
        core.alarm().unwrap().ring().await.unwrap();
        // Files are opened on another thread, which answers through the mailbox.
        let directory = directory();
        let config = DiskConfig { strategy: Some(SyncStrategy::Linked) };
        let disk = core.open_disk(directory.path(), config).await.unwrap();
        disk.create(FileId::Pages, 4096, &Unpaced).await.unwrap();
    });
}

fn a_stall_is_blamed_on_a_task_only_if_it_used_the_cpu(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let stalls = Rc::new(RefCell::new(Vec::new()));
        let observed = Rc::clone(&stalls);
        core.observe_stalls(20 * MILLISECOND, move |stall| observed.borrow_mut().push(stall));
        let is_reported = |task: &str, is_on_cpu| {
            stalls.borrow().iter().any(|stall| stall.task == task && stall.is_on_cpu == is_on_cpu)
        };
        core.spawn(async { std::thread::sleep(40 * MILLISECOND) });
        core.yield_now().await;
        assert!(is_reported(file!(), false), "{stalls:?}");
        core.runtime().set_task_name("hog");
        // A busy machine grants only a part of this time.
        let mut duration = 40 * MILLISECOND;
        while !is_reported("hog", true) {
            assert!(duration < Duration::from_secs(20), "{stalls:?}");
            let start = Instant::now();
            while start.elapsed() < duration {}
            core.yield_now().await;
            duration *= 2;
        }
    });
}

fn a_busy_polling_core_waits_for_timers_without_sleeping(backend: IoBackend) {
    async fn sleeps_in_100_waits(core: &Core) -> u64 {
        let switches = || {
            let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
            let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            count.unwrap().trim().parse::<u64>().unwrap()
        };
        let before = switches();
        for _ in 0..100 {
            core.sleep(2 * MILLISECOND).await;
        }
        switches() - before
    }
    on_a_core(backend, |core| async move {
        core.busy_poll(Duration::from_secs(3600));
        let polling = sleeps_in_100_waits(&core).await;
        core.busy_poll(MILLISECOND);
        let expired = sleeps_in_100_waits(&core).await;
        // Page faults can sleep too.
        assert!(polling < 25 && expired > 25, "{polling} sleeps while polling, {expired} afterwards");
    });
}

tests![
    a_busy_polling_core_waits_for_timers_without_sleeping,
    a_datagram_that_has_arrived_is_received_before_a_yield_returns,
    urgent_work_gets_every_other_slice_of_a_saturated_core,
    a_core_that_never_sleeps_polls_sockets_disks_mailboxes_and_timers,
    a_stall_is_blamed_on_a_task_only_if_it_used_the_cpu
];
