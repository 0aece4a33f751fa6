//! Collects into a `BTreeMap` or a `BTreeSet` without a sort.
//!
//! `collect()` sorts the items first, and that sort is compiled again for each caller. The methods here give the same
//! results with little code. They are slower for many items, so the path of a record keeps `collect()`.

use std::collections::{BTreeMap, BTreeSet};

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
        fn maps_and_sets_equal_those_that_collect_returns(pairs: Vec<(u8, u8)>) {
            prop_assert_eq!(pairs.clone().into_map(), pairs.iter().copied().collect::<BTreeMap<_, _>>());
            prop_assert_eq!(pairs.iter().into_set(), pairs.iter().collect::<BTreeSet<_>>());
        }
    }
}
