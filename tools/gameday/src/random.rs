//! Seeded random numbers.

/// The load generator's sequence, reduced by remainder, which the faults of recorded seeds depend on.
#[derive(Clone, Debug)]
pub struct Random(evenkeel_load::random::Random);

impl Random {
    /// From a known seed.
    pub fn from_seed(seed: u64) -> Random {
        Random(evenkeel_load::random::Random(seed))
    }

    /// The next 64 bits.
    pub fn draw(&mut self) -> u64 {
        self.0.draw()
    }

    /// A number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.draw() % end
    }
}
