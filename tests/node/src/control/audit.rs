//! The audit trails in the catalogue.

use crate::control::features::table_command;
use crate::control::world::{TIMEOUT, World};
use crate::harness::{on_demand_table, received};
use evenkeel_audit::{Category, Event, Trail, Verifier};
use evenkeel_control::TRAIL_BYTES_MAX;
use evenkeel_host::Runtime;
use std::future::poll_fn;
use std::task::Poll;

fn named(name: &str) -> Event {
    Event { event_name: name.to_owned(), ..Event::default() }
}

impl World {
    fn begin_audited_creation(&self, table: &'static str) {
        let (control, request) = (self.control.clone(), received(&on_demand_table(table)));
        self.process.spawn(async move {
            let request = &table_command(&request);
            let creation = control.run_table_command(request, TIMEOUT);
            let (result, event) = control.audited(named(table), creation).await;
            assert_eq!(result.is_err(), event.is_some());
        });
    }

    /// The verified events of the management trail.
    fn audit_events(&self) -> Vec<Event> {
        let (page, mut verifier) =
            (self.run(self.control.audit_events(Trail::Management, 0)).unwrap(), Verifier::default());
        verifier.check("the catalogue", 1, page.last, &page.text);
        assert_eq!(verifier.problems, [""; 0]);
        page.text.lines().map(|line| Event::decode(line).unwrap()).collect()
    }
}

#[test]
fn a_change_and_its_event_survive_a_crash_together_or_not_at_all() {
    let survives = |entries| {
        let mut world = World::new();
        world.begin_audited_creation("orders");
        world.apply(entries);
        world.lose_control();
        let exists = world.table("orders").is_some();
        assert_eq!(world.audit_events().len(), usize::from(exists), "after {entries} entries");
        exists
    };
    let outcomes = [0, 1, 2, 3, 4, 5].map(survives);
    assert!(outcomes.contains(&false) && outcomes.contains(&true));
}

#[test]
fn concurrent_changes_get_their_own_events_and_failed_ones_none() {
    let world = World::new();
    ["ships", "ports", "ships", "crews"].into_iter().for_each(|table| world.begin_audited_creation(table));
    world.settle();
    let events = world.audit_events();
    assert_eq!(events.len(), 3);
    assert!(events.iter().all(|event| event.resources[0].name == event.event_name), "{events:?}");
}

#[test]
fn a_cancelled_append_does_not_fork_the_chain() {
    let world = World::new();
    let mut cancelled = world.control.append_audit(vec![named("a"), named("b")]);
    let end = world.catalogue.report().end;
    world.run(poll_fn(|context| {
        assert!(cancelled.as_mut().poll(context).is_pending());
        if world.catalogue.report().end > end { Poll::Ready(()) } else { Poll::Pending }
    }));
    drop(cancelled);
    world.run(world.control.append_audit(vec![named("c")])).unwrap();
    assert_eq!(world.audit_events(), ["a", "b", "c"].map(named));
}

#[test]
fn an_append_does_not_wait_for_the_commit_of_the_one_before() {
    let world = World::new();
    let mut first = world.control.append_audit(vec![named("a")]);
    let end = world.catalogue.report().end;
    world.run(poll_fn(|context| {
        assert!(first.as_mut().poll(context).is_pending());
        if world.catalogue.report().end > end { Poll::Ready(()) } else { Poll::Pending }
    }));
    world.run(world.control.append_audit(vec![named("b")])).unwrap();
    world.run(first).unwrap();
    assert_eq!(world.audit_events(), ["a", "b"].map(named));
}

#[test]
fn a_flooded_trail_stays_bounded_and_displaces_no_other() {
    let (world, mut large) = (World::new(), Event { event_category: Category::Data, ..Event::default() });
    world.run(world.control.append_audit(vec![named("first")])).unwrap();
    large.add_parameter("padding", "x".repeat(60_000));
    for _ in 0..TRAIL_BYTES_MAX / 60_000 + 5 {
        world.run(world.control.append_audit(vec![large.clone()])).unwrap();
        world.pass(TIMEOUT / 10);
    }
    let head = world.run(world.control.audit_head(Trail::Data)).unwrap();
    assert!(
        head.trimmed >= 5 && (TRAIL_BYTES_MAX - 200_000..=TRAIL_BYTES_MAX).contains(&head.bytes),
        "{head:?}"
    );
    assert_eq!(world.run(world.control.audit_events(Trail::Data, 0)).unwrap().first, head.trimmed + 1);
    assert_eq!(world.audit_events(), [named("first")]);
}
