//! Sorts and collects without a copy of the sort algorithm for each caller.
//!
//! The standard library's sorts are compiled again for each type of element and each closure, and so is the sort inside
//! every `collect()` into a `BTreeMap` or a `BTreeSet`. The methods here give the same results with little code. They are
//! slower, so the path of a record keeps those of the standard library.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Stable sorts that share one compiled algorithm.
pub trait SharedSort<T> {
    /// Sorts like [`slice::sort_by`].
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts like [`slice::sort_by_key`].
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Sorts like [`slice::sort`].
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    #[expect(clippy::indexing_slicing, reason = "the indexes are below the length")]
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = sorted_indexes(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        rearrange(order, &mut |one, other| self.swap(one, other));
    }
}

/// Returns the indexes below `len` in the order of their elements.
fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Moves the element at `order[i]` to `i`, for each `i`.
#[expect(clippy::indexing_slicing, reason = "the order is a permutation of its own indexes")]
fn rearrange(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        // The element from `start` travels along its cycle. A place that has its element points to itself.
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut order[place], place);
            if source == start {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

/// Collects into the ordered collections by inserting one item after the other.
pub trait IntoOrdered: IntoIterator + Sized {
    /// Returns a map of the pairs. If a key occurs several times, it gets the last value.
    fn into_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: IntoIterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }

    /// Returns a set of the items.
    fn into_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }
}

impl<I: IntoIterator> IntoOrdered for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_shared_sort_is_the_stable_sort_of_the_standard_library(mut pairs: Vec<(u8, u8)>) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|(key, _)| key % 8);
            pairs.shared_sort_by_key(|(key, _)| key % 8);
            prop_assert_eq!(pairs, expected);
        }

        #[test]
        fn maps_and_sets_equal_those_that_collect_returns(pairs: Vec<(u8, u8)>) {
            prop_assert_eq!(pairs.clone().into_map(), pairs.iter().copied().collect::<BTreeMap<_, _>>());
            prop_assert_eq!(pairs.iter().into_set(), pairs.iter().collect::<BTreeSet<_>>());
        }
    }
}
