//! Decides which element of the original each element of a changed array continues. In doubt it is none, because unknown fields must not move to
//! another element.

use super::decode;
use super::fields::{Budget, Item};
use crate::ValueError;
use crate::protobuf::plan::{Message, Plan};
use std::collections::BTreeMap;

/// The JSON of the messages in an array.
#[derive(Default)]
pub struct Elements {
    json: Vec<u8>,
    lengths: Vec<usize>,
}

impl Elements {
    pub fn push(&mut self, plan: &Plan, message: &Message, bytes: &[u8], budget: Budget) -> Result<(), ValueError> {
        let from = self.json.len();
        decode::append(plan, message, &[Item::whole(bytes)], budget, &mut self.json)?;
        self.lengths.push(self.json.len() - from);
        decode::check_size(self.json.len())
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.json.as_slice();
        self.lengths.iter().map(move |length| rest.split_off(..*length).unwrap_or_default())
    }
}

/// Returns for each new element the position of its old one.
pub fn partners(old: &Elements, new: &Elements) -> Vec<Option<usize>> {
    // The old and the new positions of each JSON.
    let mut groups = BTreeMap::<&[u8], (Vec<usize>, Vec<usize>)>::new();
    old.iter().enumerate().for_each(|(at, json)| groups.entry(json).or_default().0.push(at));
    new.iter().enumerate().for_each(|(at, json)| groups.entry(json).or_default().1.push(at));
    let is_reordered = groups.values().all(|(old, new)| old.len() == new.len());
    let mut partners = BTreeMap::new();
    if is_reordered || old.lengths.len() != new.lengths.len() {
        // If some of several equal elements were removed, nothing says which.
        for (old, new) in groups.values().filter(|(old, new)| old.len() <= new.len()) {
            partners.extend(new.iter().copied().zip(old.iter().copied()));
        }
    } else {
        partners.extend((0..new.lengths.len()).zip(0..));
        // JSON that has left one position and appears at another may have moved, or may be the result of a change.
        let only_in = |one: &[usize], other: &[usize]| -> Vec<usize> {
            one.iter().copied().filter(|at| other.binary_search(at).is_err()).collect()
        };
        for (left, arrived) in groups.values().map(|(old, new)| (only_in(old, new), only_in(new, old))) {
            if !left.is_empty() && !arrived.is_empty() {
                left.iter().chain(&arrived).for_each(|at| _ = partners.remove(at));
            }
        }
    }
    (0..new.lengths.len()).map(|at| partners.get(&at).copied()).collect()
}
