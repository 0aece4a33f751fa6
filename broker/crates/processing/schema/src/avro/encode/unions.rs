//! Chooses the branch of a union.
//!
//! Mostly the kind of the JSON leaves one branch. Otherwise the branches are tried by writing them: first that of the original, then the others in
//! their order. The first one that fits exactly is taken, or else the first one that fits. The outcome of a trial within another one is kept, so
//! that nested unions are not tried again for each branch around them.

use super::Encoder;
use super::scalars::expected;
use crate::avro::binary::{Input, write_length};
use crate::avro::model::{Shape, Union};
use crate::{TypeId, ValueError, json};
use itertools::Itertools as _;
use json_scan::{Kind, Scanner};

/// The fuel for a trial besides the bytes of its JSON, and for keeping its outcome.
const TRIAL: usize = 32;
const CHOICE: usize = 256;

/// A union, the address of its JSON, and the bytes that are left of the original.
pub(super) type ChoiceKey = (TypeId, usize, Option<usize>);

/// The value of a union in the original.
#[derive(Clone, Copy)]
struct Earlier<'a> {
    position: usize,
    branch: TypeId,
    value: Input<'a>,
}

impl<'a> Encoder<'a> {
    #[inline(never)]
    pub(super) fn union(
        &mut self,
        id: TypeId,
        union: &Union,
        scanner: &mut Scanner<'_>,
        depth: usize,
    ) -> Result<(), ValueError> {
        let (kind, position) = (scanner.kind()?, self.follow(Input::length));
        let earlier = position
            .zip(self.original.take())
            .and_then(|(position, value)| Some(Earlier { position, branch: *union.branches.get(position)?, value }));
        if self.names_branches && kind != Kind::Null {
            return self.named(union, earlier, scanner, depth);
        }
        let candidates = union.candidates(kind);
        match *candidates {
            [] => Err(self.no_candidate(union, kind)),
            [only] => self.branch(only, earlier, scanner, depth),
            _ => {
                let address = scanner.text().as_ptr().addr() + scanner.offset();
                self.ambiguous((id, address, earlier.map(|it| it.value.0.len())), candidates, earlier, scanner, depth)
            }
        }
    }

    /// Writes the branch that an object with one name chooses.
    #[cold]
    fn named(
        &mut self,
        union: &Union,
        earlier: Option<Earlier<'a>>,
        scanner: &mut Scanner<'_>,
        depth: usize,
    ) -> Result<(), ValueError> {
        let model = self.model;
        let unnamed = || {
            let names = union.branches.iter().take(10).map(|id| model[*id].name()).join(", ");
            ValueError::new(format!("expected an object with the name of one branch of the union: {names:.300}"))
        };
        if scanner.kind()? != Kind::Object {
            return Err(unnamed());
        }
        scanner.enter()?;
        let name = scanner.next_field()?.ok_or_else(unnamed)?;
        let found =
            union.branches.iter().copied().enumerate().find(|(_, id)| name.plain == model[*id].name().as_bytes());
        let found = found.ok_or_else(unnamed)?;
        self.spend(found.0)?;
        self.branch(found, earlier, scanner, depth)?;
        scanner.next_field()?.map_or(Ok(()), |_| Err(unnamed()))
    }

    #[inline(always)]
    fn branch(
        &mut self,
        (position, branch): (usize, TypeId),
        earlier: Option<Earlier<'a>>,
        scanner: &mut Scanner<'_>,
        depth: usize,
    ) -> Result<(), ValueError> {
        write_length(position, self.out);
        self.original = earlier.filter(|earlier| earlier.position == position).map(|earlier| earlier.value);
        self.value(branch, scanner, depth)?;
        if let Some(earlier) = earlier.filter(|earlier| earlier.position != position) {
            self.original = Some(earlier.value);
            self.skip(earlier.branch);
        }
        Ok(())
    }

    #[inline(never)]
    fn ambiguous(
        &mut self,
        key: ChoiceKey,
        candidates: &[(usize, TypeId)],
        earlier: Option<Earlier<'a>>,
        scanner: &mut Scanner<'_>,
        depth: usize,
    ) -> Result<(), ValueError> {
        if let Some(known) = self.choices.get(&key).cloned().transpose()? {
            return self.branch(known, earlier, scanner, depth);
        }
        let text = scanner.value()?.text;
        self.trials += 1;
        let outcome = self.try_branches(candidates, earlier, text, depth);
        self.trials -= 1;
        if self.trials == 0 {
            self.choices.clear();
        } else {
            self.spend(CHOICE)?;
            self.choices.insert(key, outcome.clone());
        }
        outcome.map(drop)
    }

    /// Writes the best of the candidates, and returns it. The error is that of the original's branch, or else the one that got deepest.
    fn try_branches(
        &mut self,
        candidates: &[(usize, TypeId)],
        earlier: Option<Earlier<'a>>,
        text: &[u8],
        depth: usize,
    ) -> Result<(usize, TypeId), ValueError> {
        let (start, liberties) = (self.out.len(), self.liberties);
        // Returns whether the branch fits exactly, within the result that says whether there was enough fuel.
        let attempt = |encoder: &mut Self, candidate| {
            encoder.out.truncate(start);
            encoder.liberties = liberties;
            let outcome = encoder.branch(candidate, earlier, &mut Scanner::new(text)?, depth);
            encoder.spend(text.len() + TRIAL).map(|()| outcome.map(|()| encoder.liberties == liberties))
        };
        let first = earlier.map(|it| (it.position, it.branch)).filter(|it| candidates.binary_search(it).is_ok());
        let (mut inexact, mut errors) = (None, None::<(ValueError, bool)>);
        for candidate in first.into_iter().chain(candidates.iter().copied().filter(|it| Some(*it) != first)) {
            let is_original = Some(candidate) == first;
            match attempt(self, candidate)? {
                Ok(is_exact) if is_exact || (is_original && !self.can_alter(candidate.1)) => return Ok(candidate),
                Ok(_) => inexact = inexact.or(Some(candidate)),
                Err(error) if errors.as_ref().is_none_or(|(best, stays)| !stays && error.depth() > best.depth()) => {
                    errors = Some((error, is_original));
                }
                Err(_) => {}
            }
        }
        match inexact {
            Some(candidate) => attempt(self, candidate)?.map(|_| candidate),
            None => Err(errors.map_or_else(|| ValueError::new("no branch of the union fits"), |(error, _)| error)),
        }
    }

    /// Returns true if a value that fits a type, but not exactly, is another value afterwards: a rounded number, or a text taken for Base64.
    fn can_alter(&self, id: TypeId) -> bool {
        let node = &self.model[id];
        matches!(node.shape, Shape::Float | Shape::Double | Shape::Bytes | Shape::Fixed(_)) && !node.is_decimal()
    }

    #[cold]
    fn no_candidate(&self, union: &Union, kind: Kind) -> ValueError {
        let mut names = Vec::new();
        for name in union.branches.iter().map(|branch| expected(&self.model[*branch])) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        json::mismatch(&if names.is_empty() { "no value".to_owned() } else { names.join(" or ") }, kind)
    }
}
