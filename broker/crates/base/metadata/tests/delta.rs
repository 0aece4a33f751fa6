//! The check that a delta is complete.

use millrace_metadata::{Change, Delta, Image};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Asserts that the delta between two images turns the topics and connectors of `old` into those of `new`.
pub fn assert_complete(old: &Image, new: &Image) {
    let delta = Delta::between(old, new);
    assert_replays(old.topics(), &delta.topics, new.topics(), |topic| topic.name.clone());
    assert_replays(old.connectors(), &delta.connectors, new.connectors(), |connector| connector.name.clone());
}

fn assert_replays<'a, T: PartialEq + Debug + 'a>(
    old: impl Iterator<Item = &'a T>,
    changes: &'a [Change<T>],
    new: impl Iterator<Item = &'a T>,
    name: fn(&T) -> String,
) {
    let mut replayed: BTreeMap<_, _> = old.map(|value| (name(value), value)).collect();
    for change in changes {
        if let Some(before) = change.before() {
            assert_eq!(replayed.remove(&name(before)), Some(before));
        }
        if let Some(after) = change.after() {
            assert_eq!(replayed.insert(name(after), after), None);
        }
    }
    assert_eq!(replayed, new.map(|value| (name(value), value)).collect::<BTreeMap<_, _>>());
}
