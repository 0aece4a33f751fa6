//! Texts that match a regular expression.

use fastrand::Rng;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};
use std::ops::Range;

/// The length at which no part of a pattern repeats any more.
pub const MOST_LENGTH: usize = 100_000;
/// How often a pattern is tried for a text of the right length.
const TRIES: usize = 1000;
/// How often `*` and `+` repeat at most, unless a length is given.
const REPETITIONS: usize = 8;

pub struct Pattern {
    tree: Hir,
    /// The numbers of characters that a text may have.
    length: Option<Range<usize>>,
}

impl Pattern {
    pub fn new(regex: &str, length: Option<Range<usize>>) -> Result<Self, String> {
        let tree = regex_syntax::parse(regex).map_err(|error| format!("regex: {error:.300}"))?;
        if tree.properties().minimum_len().is_none_or(|bytes| bytes > MOST_LENGTH) {
            return Err(format!("regex: it matches no text of up to {MOST_LENGTH} bytes"));
        }
        let pattern = Self { tree, length };
        pattern.sample(&mut Rng::with_seed(0))?;
        Ok(pattern)
    }

    pub fn sample(&self, random: &mut Rng) -> Result<String, String> {
        for _ in 0..TRIES {
            let mut text = String::new();
            self.append(&self.tree, random, &mut text);
            if self.length.as_ref().is_none_or(|length| length.contains(&text.chars().count())) {
                return Ok(text);
            }
        }
        Err("the texts of the regex seldom or never have this length; state the length in the regex alone".to_owned())
    }

    fn append(&self, part: &Hir, random: &mut Rng, text: &mut String) {
        match part.kind() {
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => text.push_str(&String::from_utf8_lossy(&literal.0)),
            HirKind::Class(Class::Unicode(class)) => text.extend(character(class, random)),
            HirKind::Class(Class::Bytes(class)) => {
                text.extend(class.to_unicode_class().and_then(|it| character(&it, random)))
            }
            HirKind::Capture(capture) => self.append(&capture.sub, random, text),
            HirKind::Concat(parts) => parts.iter().for_each(|part| self.append(part, random, text)),
            HirKind::Alternation(parts) => self.append(&parts[random.usize(..parts.len())], random, text),
            HirKind::Repetition(repetition) => {
                let least = repetition.min as usize;
                let further = self.length.as_ref().map_or(REPETITIONS, |length| length.end);
                let most = repetition.max.map_or(least + further, |most| most as usize);
                for count in 0..random.usize(least..=most).min(MOST_LENGTH) {
                    if count >= least && text.len() >= MOST_LENGTH {
                        break;
                    }
                    self.append(&repetition.sub, random, text);
                }
            }
        }
    }
}

/// Chooses a character of a class. Those of `.`, `\w` or `[^a]` are printable ASCII, as their authors expect.
fn character(class: &ClassUnicode, random: &mut Rng) -> Option<char> {
    /// A class with more characters is not one that somebody has listed.
    const LISTED: usize = 500;
    let size = |class: &ClassUnicode| class.iter().map(ClassUnicodeRange::len).sum::<usize>();
    let mut printable = ClassUnicode::new([ClassUnicodeRange::new(' ', '~')]);
    printable.intersect(class);
    let class = if size(class) > LISTED && size(&printable) > 0 { &printable } else { class };

    let mut position = random.choice(0..size(class))?;
    for range in class.iter() {
        if position < range.len() {
            // A range can span the surrogates, which are no characters.
            return (range.start()..=range.end()).nth(position).or(Some(range.end()));
        }
        position -= range.len();
    }
    None
}
