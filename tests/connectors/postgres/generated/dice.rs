//! The random choices of one seed.

use millrace_tests::seed::Seed;

pub struct Dice(Seed);

impl Dice {
    pub const fn new(seed: u64) -> Self {
        Self(Seed::new(seed))
    }

    /// Returns a number from 0 up to, but not including, `limit`.
    pub fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.0.between(0, limit as u64)).unwrap()
    }

    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Returns the index of an item that meets a condition, if there is one.
    pub fn find<T>(&mut self, items: &[T], condition: impl Fn(&T) -> bool) -> Option<usize> {
        let indexes: Vec<_> = (0..items.len()).filter(|index| condition(&items[*index])).collect();
        (!indexes.is_empty()).then(|| self.pick(&indexes))
    }
}
