//! The rules for `allOf`, `anyOf` and `oneOf`. Each branch on the side with fewer needs a compatible one of its own on the other.

use super::shape::{Branches, Shape};
use super::{Comparison, Finding, Pair, Segment};
use crate::json_schema::graph::Combinator::{All, Any, One};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, VecDeque};

/// The index of the writer's branch that each of the reader's branches has as its partner.
type Partners = BTreeMap<usize, usize>;

impl Comparison<'_> {
    /// Examines a pair of which a side combines subschemas. Returns false if that leaves it to the other rules.
    pub(super) fn combinations(&mut self, (writer, reader): Pair) -> bool {
        match (self.branches(writer), self.branches(reader)) {
            (Some(old), Some(new)) => {
                self.both(&old, &new);
                true
            }
            (None, Some(new)) if new.is_single || new.combinator != All => {
                self.any_fits(new.distinct.iter().map(|(branch, _)| (writer, *branch)))
            }
            (Some(old), None) if old.is_single || old.combinator == All => {
                self.any_fits(old.distinct.iter().map(|(branch, _)| (*branch, reader)))
            }
            _ => false,
        }
    }

    /// Asks about all pairs at once, so the examination is not repeated for each.
    fn any_fits(&mut self, pairs: impl Iterator<Item = Pair>) -> bool {
        pairs.filter(|pair| self.fits(*pair)).count() > 0
    }

    fn both(&mut self, old: &Branches, new: &Branches) {
        let is_wider = new.combinator == Any
            || (old.is_single && (new.is_single || new.combinator == One))
            || (new.is_single && old.combinator == All);
        if old.combinator != new.combinator && !is_wider {
            let description = "the reader combines its subschemas in another way than the writer";
            return self.change(Segment::default(), "COMBINED_TYPE_CHANGED", description);
        }
        let (olds, news) = (old.distinct.len(), new.distinct.len());
        if olds < news && new.combinator == All {
            self.change(Segment::default(), "PRODUCT_TYPE_EXTENDED", "the reader has more conditions than the writer");
        } else if olds > news && old.combinator != All {
            self.change(Segment::default(), "SUM_TYPE_NARROWED", "the reader has fewer alternatives than the writer");
        }
        let (partners, single) = self.matching(old, new);
        if partners.len() < olds.min(news) && !self.is_exhausted() {
            let free = new.distinct.iter().enumerate().filter(|(index, _)| !partners.contains_key(index));
            let is_alike = |one, other| self.resolve(one).part == self.resolve(other).part;
            let cause = single.and_then(|single| {
                let closest = free.map(|(_, (branch, _))| *branch).min_by_key(|branch| !is_alike(single, *branch));
                Some((single, closest?))
            });
            let description = "a subschema of the writer has no compatible one in the reader";
            self.findings
                .push((Segment::default(), Finding::Change("COMBINED_TYPE_SUBSCHEMAS_CHANGED", description, cause)));
        }
    }

    /// Pairs as many branches as possible. Also returns the first of the writer's that has no partner.
    fn matching(&mut self, old: &Branches, new: &Branches) -> (Partners, Option<Shape>) {
        let by_key = new.distinct.iter().enumerate().map(|(index, (it, key))| (key, (index, *it))).into_map();
        let (mut partners, mut changed, mut single) = (Partners::new(), Vec::new(), None);
        for (index, (branch, key)) in old.distinct.iter().enumerate() {
            match by_key.get(key) {
                Some((partner, other)) if self.fits((*branch, *other)) => _ = partners.insert(*partner, index),
                _ => changed.push((index, *branch)),
            }
        }
        // Most changed branches stay in their place.
        changed.retain(|(index, branch)| {
            let other = new.distinct.get(*index).filter(|_| !partners.contains_key(index));
            let is_paired = other.is_some_and(|(other, _)| self.fits((*branch, *other)));
            partners.extend(is_paired.then_some((*index, *index)));
            !is_paired
        });
        for (index, branch) in changed {
            if self.is_exhausted() {
                break;
            }
            if partners.len() < new.distinct.len() && !self.augment(index, old, new, &mut partners) {
                single = single.or(Some(branch));
            }
        }
        (partners, single)
    }

    /// Finds a partner for a branch of the writer, if need be by giving others new ones. This is a search in breadth for an augmenting path.
    fn augment(&mut self, start: usize, old: &Branches, new: &Branches, partners: &mut Partners) -> bool {
        // For each reached branch of the reader: the writer's branch that wants it, and the partner which that one would give up.
        let mut wanted = BTreeMap::<usize, (usize, Option<usize>)>::new();
        let mut open = VecDeque::from([(start, None)]);
        while let Some((index, given_up)) = open.pop_front() {
            let Some((branch, _)) = old.distinct.get(index) else { continue };
            // Free branches come first, and among those the one in the same place.
            let mut candidates = Vec::from_iter(new.distinct.iter().enumerate());
            candidates.sort_by_cached_key(|(at, _)| (partners.contains_key(at), at.abs_diff(index)));
            self.steps += candidates.len();
            for (at, (candidate, _)) in candidates {
                if wanted.contains_key(&at) || !self.fits((*branch, *candidate)) {
                    continue;
                }
                wanted.insert(at, (index, given_up));
                if let Some(holder) = partners.get(&at) {
                    open.push_back((*holder, Some(at)));
                    continue;
                }
                let path = std::iter::successors(Some(at), |at| wanted.get(at)?.1);
                partners.extend(path.filter_map(|at| Some((at, wanted.get(&at)?.0))));
                return true;
            }
        }
        false
    }
}
