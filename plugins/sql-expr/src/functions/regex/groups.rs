//! Divides a match among the groups of its pattern, as PostgreSQL does.
//!
//! From left to right, each part takes the longest text that leaves a match for the rest, or the shortest if it is lazy. A
//! repeated group has the text of its last repetition.

use super::{Instruction, Preference, Search, too_costly};
use crate::Error;
use std::collections::BTreeSet;
use std::ops::Range;

/// How a part of a pattern with groups divides its text.
#[derive(Debug)]
pub(super) enum Division {
    /// The group with this number gets all of it.
    Group(usize, Option<Box<Self>>),
    /// The parts follow each other in this code.
    Sequence(Vec<Instruction>, Vec<Part>),
    /// The first alternative that matches gets all of it.
    Choice(Vec<(Vec<Instruction>, Option<Self>)>),
    /// The code matches any number of times, up to `most`. `preference` is that of one repetition.
    Repetition { code: Vec<Instruction>, most: Option<usize>, preference: Option<Preference>, last: Box<Self> },
}

/// A part of a sequence.
#[derive(Debug)]
pub(super) struct Part {
    /// The end of its code.
    pub end: usize,
    pub preference: Option<Preference>,
    pub division: Option<Division>,
}

impl Search<'_> {
    /// Sets the bounds of the groups in a part that matches this text.
    pub(super) fn divide(&mut self, division: &Division, text: Range<usize>) -> Result<(), Error> {
        match division {
            Division::Group(number, inner) => {
                (self.best[2 * number], self.best[2 * number + 1]) = (text.start, text.end);
                inner.as_ref().map_or(Ok(()), |inner| self.divide(inner, text))
            }
            Division::Sequence(code, parts) => self.divide_sequence(code, parts, text),
            Division::Choice(alternatives) => {
                for (code, inner) in alternatives {
                    if self.ends(code, text.clone())?.contains(&text.end) {
                        return inner.as_ref().map_or(Ok(()), |inner| self.divide(inner, text));
                    }
                }
                Ok(())
            }
            Division::Repetition { code, most, preference, last } => {
                let start = self.last_repetition(code, (*most, *preference), text.clone())?;
                start.map_or(Ok(()), |start| self.divide(last, start..text.end))
            }
        }
    }

    fn divide_sequence(&mut self, code: &[Instruction], parts: &[Part], mut text: Range<usize>) -> Result<(), Error> {
        let mut first = 0;
        for Part { end, preference, division } in parts {
            let mut candidates = match *end == code.len() {
                true => vec![text.end],
                false => self.candidates(&code[first..*end], *preference, text.clone())?,
            };
            let mut middle = candidates.pop().ok_or_else(Error::mismatch)?;
            // The last candidate needs no test, because the whole sequence matches.
            while !candidates.is_empty() && !self.ends(&code[*end..], middle..text.end)?.contains(&text.end) {
                middle = candidates.pop().unwrap_or(middle);
            }
            if let Some(division) = division {
                self.divide(division, text.start..middle)?;
            }
            (first, text.start) = (*end, middle);
        }
        Ok(())
    }

    /// Returns the start of the last repetition, unless there is none. Only an empty text has an empty one.
    fn last_repetition(
        &mut self,
        code: &[Instruction],
        (most, preference): (Option<usize>, Option<Preference>),
        text: Range<usize>,
    ) -> Result<Option<usize>, Error> {
        if text.is_empty() {
            let is_repeated = preference != Some(Preference::Shortest) && !self.ends(code, text.clone())?.is_empty();
            return Ok(is_repeated.then_some(text.start));
        }
        let mut path = vec![(text.start, self.candidates(code, preference, text.clone())?)];
        let mut tried = BTreeSet::new();
        while let Some((start, candidates)) = path.last_mut() {
            let (start, next, count) = (*start, candidates.pop(), path.len());
            match next {
                None => drop(path.pop()),
                Some(end) if end == text.end => return Ok(Some(start)),
                Some(end) if end == start || most == Some(count) || !tried.insert((end, most.map(|_| count))) => {}
                Some(end) => path.push((end, self.candidates(code, preference, end..text.end)?)),
            }
        }
        Ok(None)
    }

    /// Returns [`Self::ends`], with the preferred one last.
    fn candidates(
        &mut self,
        code: &[Instruction],
        preference: Option<Preference>,
        text: Range<usize>,
    ) -> Result<Vec<usize>, Error> {
        let ends = self.ends(code, text)?.into_iter();
        Ok(if preference == Some(Preference::Shortest) { ends.rev().collect() } else { ends.collect() })
    }

    /// Returns the positions within a text at which some code can end, if it begins at the start of that.
    fn ends(&mut self, code: &[Instruction], text: Range<usize>) -> Result<BTreeSet<usize>, Error> {
        /// A step costs about so many of a search, because of the sets.
        const COST: usize = 8;
        let (mut ends, mut taken, mut open) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::from([(text.start, 0_usize)]));
        let mut current = text.start;
        // The paths advance together, so only the forks of one position must be remembered.
        while let Some((position, next)) = open.pop_first().filter(|(position, _)| *position <= text.end) {
            self.steps += COST;
            if self.steps > self.max_steps {
                return Err(too_costly());
            } else if std::mem::replace(&mut current, position) != position {
                taken.clear();
            }
            match code.get(next).copied() {
                None => drop(ends.insert(position)),
                Some(Instruction::Byte(byte)) => {
                    open.extend(
                        (self.text.as_bytes().get(position) == Some(&byte)).then_some((position + 1, next + 1)),
                    );
                }
                Some(Instruction::Class(index)) => {
                    let length = self.regex.classes[index].length_at(self.text, position);
                    open.extend(length.map(|length| (position + length, next + 1)));
                }
                Some(Instruction::Assert(anchor)) if !anchor.holds(self.text.split_at(position)) => {}
                Some(Instruction::Fork { first, second, .. }) => {
                    let ways = taken.insert(next).then_some([first, second]).into_iter().flatten();
                    open.extend(ways.map(|to| (position, next.wrapping_add_signed(to))));
                }
                Some(Instruction::Jump(to)) => drop(open.insert((position, next.wrapping_add_signed(to)))),
                Some(_) => drop(open.insert((position, next + 1))),
            }
        }
        Ok(ends)
    }
}
