//! A persistent sorted map: clones share all chunks that have not changed.
//!
//! The map stores its values in chunks of at most 2 × [`CHUNK`]. To clone it copies one pointer. A change
//! copies one chunk and the list of chunks: with 10,000 values about 300 pointers,
//! where a `BTreeMap` would copy 10,000. No chunk is empty.

use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

const CHUNK: usize = 32;

/// The order of the values. Each value contains its key.
pub trait Order<V> {
    /// The type of the keys.
    type Key: Ord + ?Sized;

    /// Compares the key of `value` with `key`.
    fn compare(value: &V, key: &Self::Key) -> Ordering {
        Self::key(value).cmp(key)
    }

    /// Returns the key of `value`.
    fn key(value: &V) -> &Self::Key;
}

/// Sorts pairs by their first part.
#[derive(Debug)]
pub(crate) struct ByKey;

impl<K: Ord, V> Order<(K, V)> for ByKey {
    type Key = K;

    fn key((key, _): &(K, V)) -> &K {
        key
    }
}

/// A persistent sorted map: clones share all parts that have not changed.
pub struct Sorted<V, O> {
    chunks: Arc<Vec<Arc<Vec<V>>>>,
    len: usize,
    order: PhantomData<fn() -> O>,
}

impl<V, O> Clone for Sorted<V, O> {
    fn clone(&self) -> Self {
        Self { chunks: Arc::clone(&self.chunks), len: self.len, order: PhantomData }
    }
}

impl<V, O> Default for Sorted<V, O> {
    fn default() -> Self {
        Self { chunks: Arc::default(), len: 0, order: PhantomData }
    }
}

impl<V: fmt::Debug, O> fmt::Debug for Sorted<V, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.chunks.iter().flat_map(|chunk| chunk.iter())).finish()
    }
}

impl<V: PartialEq, O> PartialEq for Sorted<V, O> {
    fn eq(&self, other: &Self) -> bool {
        // Equal maps can have different chunks, depending on the order of insertions.
        Arc::ptr_eq(&self.chunks, &other.chunks) || (self.len == other.len && self.iter().eq(other.iter()))
    }
}

impl<V, O> Sorted<V, O> {
    /// Returns the number of values.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns true if the map has no values.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns all values in order.
    pub fn iter(&self) -> impl Iterator<Item = &V> + Clone {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// Returns the consecutive values for which `place` is `Equal`. It must be `Less` for all before them, and `Greater` for all after them.
    pub(crate) fn run(&self, place: impl Fn(&V) -> Ordering) -> impl Iterator<Item = &V> {
        let is_before = |value: &V| place(value).is_lt();
        let first = self.chunks.partition_point(|chunk| chunk.last().is_some_and(is_before));
        let chunks = self.chunks.get(first..).unwrap_or_default();
        let skipped = chunks.first().map_or(0, |chunk| chunk.partition_point(is_before));
        chunks.iter().flat_map(|chunk| chunk.iter()).skip(skipped).take_while(move |value| place(value).is_eq())
    }
}

impl<V: Clone, O: Order<V>> Sorted<V, O> {
    /// Returns the value with this key.
    pub fn get(&self, key: &O::Key) -> Option<&V> {
        let chunk = self.chunks.get(self.chunk_of(key))?;
        let at = chunk.binary_search_by(|value| O::compare(value, key)).ok()?;
        chunk.get(at)
    }

    /// Inserts a value. Returns the value that it replaced, if there was one.
    pub fn insert(&mut self, value: V) -> Option<V> {
        let index = self.chunk_of(O::key(&value));
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(index).map(Arc::make_mut) else {
            chunks.push(Arc::new(vec![value]));
            self.len += 1;
            return None;
        };
        match chunk.binary_search_by(|other| O::compare(other, O::key(&value))) {
            Ok(at) => chunk.get_mut(at).map(|slot| std::mem::replace(slot, value)),
            Err(at) => {
                chunk.insert(at, value);
                if chunk.len() > 2 * CHUNK {
                    let upper = chunk.split_off(CHUNK);
                    chunks.insert(index + 1, Arc::new(upper));
                }
                self.len += 1;
                None
            }
        }
    }

    /// Removes and returns the value with this key.
    pub fn remove(&mut self, key: &O::Key) -> Option<V> {
        let index = self.chunk_of(key);
        let at = self.chunks.get(index)?.binary_search_by(|value| O::compare(value, key)).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(chunks.get_mut(index)?);
        let value = chunk.remove(at);
        if chunk.is_empty() {
            chunks.remove(index);
        }
        self.len -= 1;
        Some(value)
    }

    /// Returns the index of the chunk that contains the key or would contain it.
    fn chunk_of(&self, key: &O::Key) -> usize {
        let after = self
            .chunks
            .partition_point(|chunk| chunk.first().is_some_and(|value| O::compare(value, key) != Ordering::Greater));
        after.saturating_sub(1)
    }

    /// Iterates over two maps in parallel and calls `found` with the old and the new value of each key. Skips
    /// chunks that both maps share.
    pub(crate) fn differences<'a>(&'a self, newer: &'a Self, mut found: impl FnMut(Option<&'a V>, Option<&'a V>)) {
        let (mut old, mut new) = (Cursor::at(&self.chunks), Cursor::at(&newer.chunks));
        loop {
            while old.skip_shared(&mut new) {}
            let order = match (old.value(), new.value()) {
                (None, None) => return,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(before), Some(after)) => O::compare(before, O::key(after)),
            };
            // The map with the smaller key advances, or both if the keys are equal.
            found(order.is_le().then(|| old.take()).flatten(), order.is_ge().then(|| new.take()).flatten());
        }
    }
}

struct Cursor<'a, V> {
    chunks: &'a [Arc<Vec<V>>],
    at: usize,
}

impl<'a, V> Cursor<'a, V> {
    const fn at(chunks: &'a [Arc<Vec<V>>]) -> Self {
        Self { chunks, at: 0 }
    }

    fn value(&self) -> Option<&'a V> {
        self.chunks.first().and_then(|chunk| chunk.get(self.at))
    }

    /// Returns the current value and advances to the next one.
    fn take(&mut self) -> Option<&'a V> {
        let value = self.value();
        self.at += 1;
        if let [chunk, rest @ ..] = self.chunks
            && self.at >= chunk.len()
        {
            *self = Self::at(rest);
        }
        value
    }

    fn skip_shared(&mut self, other: &mut Self) -> bool {
        match (self.chunks, other.chunks) {
            ([mine, my_rest @ ..], [theirs, their_rest @ ..])
                if self.at == 0 && other.at == 0 && Arc::ptr_eq(mine, theirs) =>
            {
                *self = Self::at(my_rest);
                *other = Self::at(their_rest);
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[derive(Debug)]
    struct ByFirst;
    impl Order<(u16, u8)> for ByFirst {
        type Key = u16;
        fn compare(value: &(u16, u8), key: &u16) -> Ordering {
            value.0.cmp(key)
        }
        fn key(value: &(u16, u8)) -> &u16 {
            &value.0
        }
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_btree_map_and_finds_the_differences_of_two_copies(
            steps in prop::collection::vec((0_u16..600, any::<u8>(), 0_u8..3), 0..1500),
            cut in 0_usize..1500,
        ) {
            let (mut map, mut model) = (Sorted::<_, ByFirst>::default(), BTreeMap::new());
            let mut old = (map.clone(), model.clone());
            for (at, (key, value, kind)) in steps.into_iter().enumerate() {
                if at == cut {
                    old = (map.clone(), model.clone());
                }
                if kind == 0 {
                    prop_assert_eq!(map.remove(&key).map(|pair| pair.1), model.remove(&key));
                } else {
                    prop_assert_eq!(map.insert((key, value)).map(|pair| pair.1), model.insert(key, value));
                }
                prop_assert_eq!(map.get(&key).map(|pair| pair.1), model.get(&key).copied());
                prop_assert_eq!(map.len(), model.len());
            }
            prop_assert!(map.iter().copied().eq(model.clone()));
            for hundred in 0..7 {
                let expected = model.range(hundred * 100..(hundred + 1) * 100).map(|(key, value)| (*key, *value));
                prop_assert!(map.run(|pair| (pair.0 / 100).cmp(&hundred)).copied().eq(expected));
            }
            prop_assert!(old.0.iter().copied().eq(old.1.clone()));
            let mut patched = old.1.clone();
            old.0.differences(&map, |before, after| match (before, after) {
                (_, Some((key, value))) => { patched.insert(*key, *value); }
                (Some((key, _)), None) => { patched.remove(key); }
                (None, None) => {}
            });
            prop_assert_eq!(patched, model);
        }
    }

    #[test]
    fn differences_of_maps_that_differ_in_one_value_visit_one_chunk() {
        let mut map = Sorted::<_, ByFirst>::default();
        for key in 0..10_000 {
            map.insert((key, 0));
        }
        let old = map.clone();
        map.insert((5_000, 1));
        let mut visited = 0;
        old.differences(&map, |_, _| visited += 1);
        assert!(visited <= 2 * CHUNK, "{visited} values were compared");
    }
}
