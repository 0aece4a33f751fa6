//! PostgreSQL's regular expressions, without backreferences and lookaround.
//!
//! Of the matches that begin first, PostgreSQL takes the longest, or the shortest if the first quantifier is lazy. The
//! `regex` crates take the first alternative that matches instead, which is why they are not used here. With the flag
//! `j`, a pattern has its meaning in Java, which also takes the first alternative.
//!
//! A pattern is compiled to instructions ([`compile`]). A search backtracks, but takes each fork at most once at each
//! position, so its time is linear in the length of the text.

mod class;
mod compile;
mod groups;

use crate::{Error, bytes};
use class::{Class, is_word};
use groups::Division;
use std::ops::Range;

/// The maximum of the forks of a pattern times the bytes of a text. Each takes one bit.
const MAX_STATES: Limit = Limit { base: 1 << 26, per_byte: 256 };
/// The maximum number of entries in the stack of a search. A repeated group leaves three for each character.
const MAX_STACK: Limit = Limit { base: 1 << 20, per_byte: 4 };
/// The maximum number of instructions for all matches in one text.
const MAX_STEPS: Limit = Limit { base: 50_000_000, per_byte: 200 };
/// The bound of a group that has not matched.
const UNSET: usize = usize::MAX;
/// The characters that end a line in Java.
const JAVA_LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// A limit of a search, which grows with its text.
struct Limit {
    base: usize,
    per_byte: usize,
}

impl Limit {
    /// The result is low enough that a counter which passes it does not overflow.
    fn of(&self, text: &str) -> usize {
        self.per_byte.saturating_mul(text.len()).saturating_add(self.base).min(usize::MAX / 2)
    }
}

/// Distances are relative to the instruction, so the compiler can move and repeat code.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Instruction {
    Byte(u8),
    /// Consumes a character of the class with this index.
    Class(usize),
    Assert(Anchor),
    /// Tries `first`, and later `second`. Forks are numbered from 0.
    Fork {
        first: isize,
        second: isize,
        number: usize,
    },
    Jump(isize),
    /// Sets a bound to the position. Group n has the bounds 2n and 2n + 1.
    Save(usize),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Anchor {
    Start,
    End,
    /// The end of the text, or the line break that ends it. This is Java's `$`.
    LastLineEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    WordEdge,
    NoWordEdge,
}

impl Anchor {
    fn holds(self, (before, after): (&str, &str)) -> bool {
        let words = || (before.ends_with(is_word), after.starts_with(is_word));
        match self {
            Self::Start => before.is_empty(),
            Self::End => after.is_empty(),
            Self::LastLineEnd if after == "\n" => !before.ends_with('\r'),
            Self::LastLineEnd => after == "\r\n" || after.strip_prefix(JAVA_LINE_BREAKS).unwrap_or(after).is_empty(),
            Self::LineStart => before.is_empty() || before.ends_with('\n'),
            Self::LineEnd => after.is_empty() || after.starts_with('\n'),
            Self::WordStart => words() == (false, true),
            Self::WordEnd => words() == (true, false),
            Self::WordEdge => matches!(words(), (false, true) | (true, false)),
            Self::NoWordEdge => matches!(words(), (false, false) | (true, true)),
        }
    }
}

/// Which of the matches with the same start a search returns.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Preference {
    Longest,
    Shortest,
    /// The one that the forks prefer.
    First,
    Any,
}

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct Regex {
    /// A path that passes the last instruction is a match.
    code: Vec<Instruction>,
    classes: Vec<Class>,
    forks: usize,
    preference: Preference,
    /// For each byte, whether a match can begin with it elsewhere than at the start of the text.
    first_bytes: Box<[bool; 256]>,
    /// The byte of `first_bytes`, if there is exactly one.
    only_first_byte: Option<u8>,
    /// How its groups divide a match, unless the first path that a search finds has the same bounds.
    division: Option<Division>,
    /// The number of capturing groups.
    pub groups: usize,
}

impl Regex {
    pub fn matches(&self, text: &str) -> Result<bool, Error> {
        Ok(Search { preference: Preference::Any, ..self.search(text, 0)? }.next_match()?.is_some())
    }

    /// Returns the first position from `at` on at which a match can begin.
    fn next_start(&self, text: &[u8], at: usize) -> Option<usize> {
        let rest = text.get(at..)?;
        Some(match self.only_first_byte {
            _ if at == 0 => 0,
            Some(byte) => bytes::find(text, at, |block| block.equal(byte)),
            None => at + rest.iter().take_while(|byte| !self.first_bytes[usize::from(**byte)]).count(),
        })
    }

    /// Begins a search at a byte of the text. It finds nothing if that is past the end.
    pub fn search<'a>(&'a self, text: &'a str, start: usize) -> Result<Search<'a>, Error> {
        let states = self.forks.checked_mul(text.len() + 1);
        let states = states.filter(|states| *states <= MAX_STATES.of(text)).ok_or_else(too_costly)?;
        Ok(Search {
            regex: self,
            text,
            start,
            preference: self.preference,
            taken: vec![0; states.div_ceil(32)],
            furthest: 0,
            stack: Vec::with_capacity(32),
            bounds: vec![UNSET; 2 * self.groups + 2],
            best: Vec::with_capacity(2 * self.groups + 2),
            steps: 0,
            max_steps: MAX_STEPS.of(text),
            max_stack: MAX_STACK.of(text),
        })
    }
}

fn too_costly() -> Error {
    Error::new("the text is too long for this pattern; simplify the pattern, or match a part of the text")
}

enum Backtrack {
    Resume { instruction: u16, position: usize },
    Restore { bound: u16, position: usize },
}

/// The matches in one text, which do not overlap.
pub(super) struct Search<'a> {
    regex: &'a Regex,
    text: &'a str,
    start: usize,
    preference: Preference,
    /// A bit for each position and fork.
    taken: Vec<u32>,
    /// The highest position of a fork that was taken since the last match.
    furthest: usize,
    stack: Vec<Backtrack>,
    /// The bounds of the groups on the current path.
    bounds: Vec<usize>,
    /// The bounds of the best match, or empty.
    best: Vec<usize>,
    steps: usize,
    max_steps: usize,
    max_stack: usize,
}

impl Search<'_> {
    /// Returns the bytes of the next match.
    pub fn next_match(&mut self) -> Result<Option<Range<usize>>, Error> {
        self.forget_match();
        while let Some(start) = self.regex.next_start(self.text.as_bytes(), self.start) {
            self.start = start + 1;
            self.bounds[0] = start;
            self.stack.push(Backtrack::Resume { instruction: 0, position: start });
            while let Some(entry) = self.stack.pop() {
                match entry {
                    Backtrack::Resume { instruction, position } => self.follow(instruction.into(), position)?,
                    Backtrack::Restore { bound, position } => self.bounds[usize::from(bound)] = position,
                }
            }
            if let Some(found) = self.group(0) {
                self.start = found.end + usize::from(found.is_empty());
                if let Some(division) = self.regex.division.as_ref().filter(|_| self.preference != Preference::Any) {
                    self.best[2..].fill(UNSET);
                    self.divide(division, found.clone())?;
                }
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the bytes of a group of the last match. The group 0 is the whole match.
    pub fn group(&self, number: usize) -> Option<Range<usize>> {
        let [start, end] = *self.best.as_chunks().0.get(number)?;
        (end != UNSET).then_some(start..end)
    }

    /// Opens the forks again that can lead to another match. Those after the end of a longest match cannot.
    fn forget_match(&mut self) {
        let Some(found) = self.group(0) else { return };
        let last = if self.preference == Preference::Longest { found.end } else { self.furthest.max(found.end) };
        self.taken[found.end * self.regex.forks / 32..((last + 1) * self.regex.forks).div_ceil(32)].fill(0);
        self.furthest = 0;
        self.best.clear();
    }

    /// Follows one path until it fails or matches, and leaves the other ways of its forks on the stack.
    fn follow(&mut self, mut next: usize, mut position: usize) -> Result<(), Error> {
        let (regex, text) = (self.regex, self.text);
        let limit = match (self.preference, self.best.get(1)) {
            (Preference::First | Preference::Any, Some(_)) => return Ok(()),
            (Preference::Longest, Some(end)) if *end == text.len() => return Ok(()),
            (Preference::Shortest, Some(end)) => *end,
            _ => usize::MAX,
        };
        while let Some(instruction) = regex.code.get(next) {
            self.steps += 1;
            if self.steps > self.max_steps || self.stack.len() >= self.max_stack {
                return Err(too_costly());
            }
            let mut distance = 1;
            match *instruction {
                Instruction::Byte(byte) if text.as_bytes().get(position) == Some(&byte) => {
                    let pairs = regex.code[next..].iter().zip(&text.as_bytes()[position..]);
                    let run = pairs.take_while(|pair| matches!(pair, (Instruction::Byte(a), b) if a == *b)).count();
                    (position, distance, self.steps) = (position + run, run as isize, self.steps + run - 1);
                }
                Instruction::Class(index) => match regex.classes[index].length_at(text, position) {
                    Some(length) => position += length,
                    None => return Ok(()),
                },
                Instruction::Assert(anchor) if anchor.holds(text.split_at(position)) => {}
                Instruction::Fork { first, second, number } if position < limit && self.take(number, position) => {
                    self.stack
                        .push(Backtrack::Resume { instruction: next.wrapping_add_signed(second) as u16, position });
                    distance = first;
                }
                Instruction::Jump(to) => distance = to,
                Instruction::Save(bound) => self.set(bound, position),
                _ => return Ok(()),
            }
            next = next.wrapping_add_signed(distance);
        }
        if self.best.get(1).is_none_or(|end| if limit == usize::MAX { position > *end } else { position < *end }) {
            self.bounds[1] = position;
            self.best.clone_from(&self.bounds);
        }
        Ok(())
    }

    /// Returns false if the fork was taken at this position before.
    fn take(&mut self, fork: usize, position: usize) -> bool {
        let state = position * self.regex.forks + fork;
        let (word, bit) = (&mut self.taken[state / 32], 1 << (state % 32));
        self.furthest = self.furthest.max(position);
        std::mem::replace(word, *word | bit) & bit == 0
    }

    #[inline]
    fn set(&mut self, bound: usize, position: usize) {
        if self.preference != Preference::Any {
            let position = std::mem::replace(&mut self.bounds[bound], position);
            self.stack.push(Backtrack::Restore { bound: bound as u16, position });
        }
    }
}
