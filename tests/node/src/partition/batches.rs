//! Several items in one entry of the log.

use crate::harness::SECOND;
use crate::partition::world::{TestPartition, World, item, seeds, text};
use evenkeel_host::Runtime;
use evenkeel_partition::WriteError;
use std::cell::Cell;
use std::rc::Rc;

type Changes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Both keys get the same item, or none.
fn both(value: Option<&str>) -> Changes {
    [11, 12].map(|key| (vec![key], value.map(item))).to_vec()
}

fn write_in(world: &mut World, core: usize, changes: Changes, tenure: u64) -> Result<(), WriteError> {
    let partition = world.partition(core);
    world.run(5 * SECOND, async move { partition.write_pipelined(&changes, tenure, || ()).await }).unwrap()
}

/// Writes both keys again and again, and deletes them now and then.
async fn keep_writing(partition: Rc<TestPartition>) {
    let tenure = partition.tenure().unwrap();
    for round in 0..30 {
        let value = (round % 5 > 0).then(|| round.to_string());
        partition.write_pipelined(&both(value.as_deref()), tenure, || ()).await.unwrap();
    }
}

#[test]
fn readers_see_an_entry_atomically() {
    for seed in seeds(6) {
        let (mut world, leader) = World::with_leader(seed);
        let (partition, is_over) = (world.partition(leader), Rc::new(Cell::new(false)));
        let over = is_over.clone();
        world.runtime.spawn(async move {
            keep_writing(partition).await;
            over.set(true);
        });
        let mut core = 0;
        while !is_over.get() {
            core = (core + 1) % 3;
            world.turn();
            let (_, items) = world.content(core);
            let texts: Vec<String> = items.iter().map(|(_, item)| text(item)).collect();
            assert!(texts.is_empty() || texts.len() == 2 && texts[0] == texts[1], "{texts:?}");
        }
        world.settle(&[0, 1, 2]);
    }
}

#[test]
fn changes_of_another_tenure_or_with_a_foreign_key_are_not_made() {
    let (mut world, leader) = World::with_leader(3);
    let (partition, tenure) = (world.partition(leader), world.partition(leader).tenure().unwrap());
    let end = partition.report().end;
    let refused = write_in(&mut world, leader, both(Some("a")), tenure + 1);
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
    let foreign = [both(Some("a")), vec![(vec![25], None)]].concat();
    let refused = write_in(&mut world, leader, foreign, tenure);
    assert!(matches!(refused, Err(WriteError::NotOwned(_))), "{refused:?}");
    write_in(&mut world, leader, Vec::new(), tenure).unwrap();
    assert_eq!(partition.report().end, end);
    write_in(&mut world, leader, both(Some("a")), tenure).unwrap();
    assert_eq!(partition.report().end, end.next(), "one entry holds them all");
}
