//! The checks of the fuzz target `items`, on random mutations.

#[path = "../../fuzz/targets/item_checks.rs"]
mod item_checks;
#[path = "../../fuzz/targets/mutation.rs"]
mod mutation;

use evenkeel_host::memory::{Random, seeds};

#[test]
fn mutated_items_are_rejected_or_convert_exactly() {
    for seed in seeds(4) {
        println!("seed={seed}");
        let (mut random, mut accepted) = (Random(seed), 0);
        for _ in 0..1000 {
            // Few samples are large enough for offset tables, because most of their bytes are alike.
            let count = if random.once_in(8) { 255 } else { random.below(4) };
            let mut input = vec![2 + random.below(2) as u8, count as u8];
            for _ in 0..=random.below(2) {
                let flip = if random.once_in(2) { 1 << random.below(8) } else { random.bits() };
                input.extend([random.bits(), random.bits(), flip].map(|bits| bits as u8));
            }
            accepted += usize::from(item_checks::check(&input));
        }
        assert!((20..900).contains(&accepted), "{accepted} were accepted");
    }
}
