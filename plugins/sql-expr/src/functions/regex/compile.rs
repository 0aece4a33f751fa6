//! From the text of a regular expression to its instructions, in one pass.

use super::class::{Class, Member};
use super::groups::{Division, Part};
use super::{Anchor, Instruction, JAVA_LINE_BREAKS, Preference, Regex};
use crate::Error;
use std::collections::BTreeSet;

const MAX_PATTERN_BYTES: usize = 4096;
const MAX_INSTRUCTIONS: usize = 10_000;
const MAX_DEPTH: usize = 32;

const ANCHORS: [(&str, Anchor); 8] = [
    ("^", Anchor::LineStart),
    ("$", Anchor::LineEnd),
    (r"\A", Anchor::Start),
    (r"\Z", Anchor::End),
    (r"\m", Anchor::WordStart),
    (r"\M", Anchor::WordEnd),
    (r"\y", Anchor::WordEdge),
    (r"\Y", Anchor::NoWordEdge),
];

const JAVA_ANCHORS: [(&str, Anchor); 7] = [
    ("^", Anchor::Start),
    ("$", Anchor::LastLineEnd),
    (r"\A", Anchor::Start),
    (r"\Z", Anchor::LastLineEnd),
    (r"\z", Anchor::End),
    (r"\b", Anchor::WordEdge),
    (r"\B", Anchor::NoWordEdge),
];

impl Regex {
    /// Compiles a pattern with flags such as `i`.
    pub fn new(pattern: &str, flags: &str) -> Result<Self, Error> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(invalid(&format!("is longer than {MAX_PATTERN_BYTES} bytes")));
        }
        let is_java = flags.contains('j');
        let mut compiler = Compiler { rest: pattern, is_java, stops_at_lines: is_java, ..Compiler::default() };
        compiler.set_flags(&flags.replace('j', ""))?;
        if let Some((flags, rest)) = pattern.strip_prefix("(?").and_then(|rest| rest.split_once(')'))
            && !flags.is_empty()
            && flags.bytes().all(|flag| flag.is_ascii_alphabetic())
        {
            compiler.rest = rest;
            compiler.set_flags(flags)?;
        }
        if is_java && compiler.ignore_case && !pattern.is_ascii() {
            return Err(unsupported_in_java("the flag i and characters beyond ASCII"));
        }
        let (Leaning { preference, .. }, division) = compiler.alternatives(0)?;
        let preference = if is_java { Preference::First } else { preference.unwrap_or(Preference::Longest) };
        let division = division.filter(|_| compiler.has_choices && !is_java);
        let Compiler { rest: "", mut code, classes, groups, .. } = compiler else {
            return Err(invalid("has a `)` without a `(`"));
        };
        let mut forks = 0;
        for instruction in &mut code {
            if let Instruction::Fork { number, .. } = instruction {
                *number = forks;
                forks += 1;
            }
        }
        let first_bytes = first_bytes(&code, &classes);
        let mut possible = (0..=u8::MAX).filter(|byte| first_bytes[usize::from(*byte)]);
        let only_first_byte = possible.next().filter(|_| possible.next().is_none());
        Ok(Self { first_bytes, only_first_byte, code, classes, forks, preference, division, groups })
    }
}

fn first_bytes(code: &[Instruction], classes: &[Class]) -> Box<[bool; 256]> {
    let (mut bytes, mut seen, mut open) = (Box::new([false; 256]), vec![false; code.len() + 1], vec![0_usize]);
    while let Some(at) = open.pop() {
        if std::mem::replace(&mut seen[at], true) {
            continue;
        }
        match code.get(at).copied() {
            None => bytes.fill(true),
            Some(Instruction::Byte(byte)) => bytes[usize::from(byte)] = true,
            Some(Instruction::Class(index)) => {
                for (code, byte) in bytes.iter_mut().enumerate() {
                    *byte |= classes[index].ascii.get(code).unwrap_or(&true);
                }
            }
            Some(Instruction::Assert(Anchor::Start)) => {}
            Some(Instruction::Fork { first, second, .. }) => {
                open.extend([first, second].map(|to| at.wrapping_add_signed(to)))
            }
            Some(Instruction::Jump(to)) => open.push(at.wrapping_add_signed(to)),
            Some(_) => open.push(at + 1),
        }
    }
    // No match begins within a character.
    bytes[0x80..0xc0].fill(false);
    bytes
}

/// Returns true if a path through the code consumes no character.
fn can_be_empty(code: &[Instruction]) -> bool {
    let mut reached = BTreeSet::from([0]);
    for (at, instruction) in code.iter().enumerate() {
        let distances = match *instruction {
            _ if !reached.contains(&at) => continue,
            Instruction::Byte(_) | Instruction::Class(_) => continue,
            Instruction::Fork { first, second, .. } => [first, second],
            Instruction::Jump(to) => [to; 2],
            Instruction::Assert(_) | Instruction::Save(_) => [1; 2],
        };
        reached.extend(distances.map(|to| at.wrapping_add_signed(to)));
    }
    reached.contains(&code.len())
}

fn invalid(problem: &str) -> Error {
    Error::new(format!("the regular expression {problem}"))
}

fn unsupported(feature: &str) -> Error {
    invalid(&format!("has {feature}, which is not supported"))
}

fn unsupported_in_java(feature: &str) -> Error {
    invalid(&format!(
        "has {feature}, which is not supported in Java's syntax; use PostgreSQL's, with ~ or regexp_substr"
    ))
}

/// Returns a fork that prefers `more` unless it is lazy.
fn fork(more: isize, fewer: isize, lazy: bool) -> Instruction {
    let (first, second) = if lazy { (fewer, more) } else { (more, fewer) };
    Instruction::Fork { first, second, number: 0 }
}

struct Quantifier {
    fewest: usize,
    most: Option<usize>,
    /// `{n}` has none.
    preference: Option<Preference>,
}

/// Whether a part of a pattern takes much or little.
#[derive(Clone, Copy, Default)]
struct Leaning {
    /// That of its first quantifier, or of its alternatives.
    preference: Option<Preference>,
    /// Whether it has lazy parts and greedy ones.
    is_mixed: bool,
}

impl Leaning {
    const fn of(preference: Option<Preference>) -> Self {
        Self { preference, is_mixed: false }
    }

    fn followed_by(self, next: Self) -> Self {
        let differs = self.preference.zip(next.preference).is_some_and(|(one, other)| one != other);
        Self { preference: self.preference.or(next.preference), is_mixed: self.is_mixed || next.is_mixed || differs }
    }
}

/// What is known about a compiled part of a pattern. One without groups has no division.
type Compiled = (Leaning, Option<Division>);

/// Returns the code that repeats some other.
fn repeated(body: &[Instruction], fewest: usize, most: Option<usize>, lazy: bool) -> Vec<Instruction> {
    let (copies, mut code) = (most.unwrap_or(fewest.max(1)), Vec::new());
    for copy in 0..copies {
        if copy >= fewest {
            let to_end = (copies - copy) * (body.len() + 1) + usize::from(most.is_none());
            code.push(fork(1, to_end as isize, lazy));
        }
        code.extend_from_slice(body);
    }
    code.extend(most.is_none().then(|| fork(-(body.len() as isize), 1, lazy)));
    code
}

#[derive(Default)]
struct Compiler<'a> {
    rest: &'a str,
    code: Vec<Instruction>,
    classes: Vec<Class>,
    groups: usize,
    /// Whether it has alternatives, a lazy quantifier, or a quantifier after parentheses.
    has_choices: bool,
    ignore_case: bool,
    is_java: bool,
    /// Whether `.` excludes the line break. In PostgreSQL, `[^a]` then does too.
    stops_at_lines: bool,
    /// Whether `^` and `$` match at line breaks.
    anchors_at_lines: bool,
}

impl Compiler<'_> {
    fn set_flags(&mut self, flags: &str) -> Result<(), Error> {
        for flag in flags.chars() {
            match flag {
                _ if self.is_java && !matches!(flag, 'i' | 's') => {
                    return Err(unsupported_in_java("a flag other than i and s"));
                }
                'c' | 'i' => self.ignore_case = flag == 'i',
                'm' | 'n' | 'p' | 's' | 'w' => {
                    self.stops_at_lines = matches!(flag, 'm' | 'n' | 'p');
                    self.anchors_at_lines = matches!(flag, 'm' | 'n' | 'w');
                }
                _ => return Err(unsupported("a flag other than c, i, m, n, p, s and w")),
            }
        }
        Ok(())
    }

    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn character(&mut self) -> Result<char, Error> {
        let mut characters = self.rest.chars();
        let next = characters.next().ok_or_else(|| invalid("ends after a backslash or within brackets"))?;
        self.rest = characters.as_str();
        Ok(next)
    }

    fn number(&mut self, radix: u32, fewest: usize, most: usize) -> Option<u32> {
        let length = self.rest.chars().take(most).take_while(|it| it.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length >= fewest).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }

    fn alternatives(&mut self, depth: usize) -> Result<Compiled, Error> {
        let (mut start, mut jumps, mut all) = (self.code.len(), Vec::new(), Vec::new());
        let (mut own, mut division) = self.sequence(depth)?;
        if !self.rest.starts_with('|') {
            return Ok((own, division));
        }
        self.has_choices = true;
        let mut leaning = Leaning::of(Some(Preference::Longest));
        loop {
            leaning = leaning.followed_by(own);
            all.push((self.code[start..].to_vec(), division));
            if !self.eat("|") {
                break;
            }
            self.code.insert(start, fork(1, (self.code.len() - start + 2) as isize, false));
            jumps.push(self.code.len());
            self.code.push(Instruction::Jump(0));
            start = self.code.len();
            (own, division) = self.sequence(depth)?;
        }
        for at in jumps {
            self.code[at] = Instruction::Jump((self.code.len() - at) as isize);
        }
        Ok((leaning, all.iter().any(|(_, division)| division.is_some()).then_some(Division::Choice(all))))
    }

    /// Compiles one alternative. Neighbours without groups that lean the same way are one part of its division.
    fn sequence(&mut self, depth: usize) -> Result<Compiled, Error> {
        let (start, mut parts) = (self.code.len(), Vec::new());
        let (mut whole, mut plain) = (Leaning::default(), Leaning::default());
        while !self.rest.is_empty() && !self.rest.starts_with([')', '|']) {
            if self.anchor() {
                continue;
            }
            let before = self.code.len() - start;
            let (own, division) = self.quantified(depth)?;
            whole = whole.followed_by(own);
            if division.is_none() && !plain.followed_by(own).is_mixed {
                plain = plain.followed_by(own);
                continue;
            }
            parts.push(Part { end: before, preference: std::mem::take(&mut plain).preference, division: None });
            parts.push(Part { end: self.code.len() - start, preference: own.preference, division });
        }
        let has_groups = parts.iter().any(|part| part.division.is_some());
        Ok((whole, has_groups.then(|| Division::Sequence(self.code[start..].to_vec(), parts))))
    }

    fn anchor(&mut self) -> bool {
        let anchors: &[_] = if self.is_java { &JAVA_ANCHORS } else { &ANCHORS };
        let anchor = match anchors.iter().find(|(spelling, _)| self.eat(spelling)) {
            Some((_, Anchor::LineStart)) if !self.anchors_at_lines => Anchor::Start,
            Some((_, Anchor::LineEnd)) if !self.anchors_at_lines => Anchor::End,
            Some((_, anchor)) => *anchor,
            None => return false,
        };
        self.code.push(Instruction::Assert(anchor));
        true
    }

    fn quantified(&mut self, depth: usize) -> Result<Compiled, Error> {
        if self.quantifier()?.is_some() {
            return Err(invalid("has a quantifier with nothing to repeat"));
        }
        let (start, is_group) = (self.code.len(), self.eat("("));
        let (inner, division) =
            if is_group { self.group(depth + 1)? } else { self.one_character().map(|()| Compiled::default())? };
        let Some(Quantifier { fewest, most, preference }) = self.quantifier()? else { return Ok((inner, division)) };
        let body = self.code.split_off(start);
        // Java ends a loop after an empty repetition, whereas a search drops that path.
        if self.is_java && most != Some(1) && can_be_empty(&body) {
            return Err(unsupported_in_java("a repeated group that can be empty"));
        }
        let (copies, lazy) = (most.unwrap_or(fewest.max(1)), preference == Some(Preference::Shortest));
        if start + copies * (body.len() + 1) > MAX_INSTRUCTIONS {
            return Err(invalid("is too large; use smaller counts in its repetitions"));
        }
        self.has_choices |= is_group || lazy;
        self.code.extend(repeated(&body, fewest, most, lazy));
        if copies == 0 {
            return Ok(Compiled::default());
        }
        let leaning = Leaning::of(preference).followed_by(inner);
        let division = division.map(|last| match fewest.checked_sub(1) {
            // The repetitions before the last one choose together.
            Some(before) => {
                let code = repeated(&body, before, most.map(|most| most - 1), lazy);
                let first = Part { end: code.len(), preference: leaning.preference, division: None };
                let last = Part { end: code.len() + body.len(), preference: None, division: Some(last) };
                Division::Sequence([code, body.clone()].concat(), vec![first, last])
            }
            None => Division::Repetition { code: body.clone(), most, preference: inner.preference, last: last.into() },
        });
        Ok((leaning, division))
    }

    fn quantifier(&mut self) -> Result<Option<Quantifier>, Error> {
        let (fewest, most, exact) = if self.eat("*") {
            (0, None, false)
        } else if self.eat("+") {
            (1, None, false)
        } else if self.eat("?") {
            (0, Some(1), false)
        } else if matches!(self.rest.as_bytes(), [b'{', b'0'..=b'9', ..]) && self.eat("{") {
            let (fewest, exact) = (self.number(10, 1, 9).unwrap_or(0), !self.eat(","));
            let most = if exact { Some(fewest) } else { self.number(10, 1, 9) };
            if !self.eat("}") || !(fewest..=255).contains(&most.unwrap_or(fewest)) {
                return Err(invalid("has an invalid count; write {2}, {2,} or {2,5}, with numbers up to 255"));
            }
            (fewest as usize, most.map(|most| most as usize), exact)
        } else {
            return Ok(None);
        };
        let preference = if self.eat("?") { Preference::Shortest } else { Preference::Longest };
        Ok(Some(Quantifier { fewest, most, preference: (!exact).then_some(preference) }))
    }

    fn group(&mut self, depth: usize) -> Result<Compiled, Error> {
        if depth > MAX_DEPTH {
            return Err(invalid(&format!("has more than {MAX_DEPTH} levels of parentheses")));
        } else if ["?=", "?!", "?<=", "?<!"].iter().any(|it| self.rest.starts_with(it)) {
            return Err(unsupported("lookahead or lookbehind"));
        }
        let captures = !self.eat("?:");
        if captures && self.rest.starts_with('?') {
            return Err(unsupported("a named group, a comment, or flags after its start"));
        }
        self.groups += usize::from(captures);
        let bound = 2 * self.groups;
        self.code.extend(captures.then_some(Instruction::Save(bound)));
        let (leaning, inner) = self.alternatives(depth)?;
        self.code.extend(captures.then_some(Instruction::Save(bound + 1)));
        let division = if captures { Some(Division::Group(bound / 2, inner.map(Box::new))) } else { inner };
        if self.eat(")") { Ok((leaning, division)) } else { Err(invalid("has a `(` without a `)`")) }
    }

    fn one_character(&mut self) -> Result<(), Error> {
        let (negated, mut members) = if self.eat(".") {
            let line_breaks = JAVA_LINE_BREAKS.into_iter().filter(|_| self.is_java && self.stops_at_lines);
            (true, line_breaks.map(Member::single).collect())
        } else if self.eat("[") {
            (self.eat("^"), self.brackets()?)
        } else {
            (false, vec![self.member()?])
        };
        members.extend((negated && self.stops_at_lines && !self.is_java).then_some(Member::single('\n')));
        match members[..] {
            [Member::Range(first, last)] if first == last && !negated && !self.ignore_case => {
                self.code.extend(first.encode_utf8(&mut [0; 4]).bytes().map(Instruction::Byte));
            }
            _ => {
                self.code.push(Instruction::Class(self.classes.len()));
                self.classes.push(Class::new(members, negated, self.ignore_case));
            }
        }
        Ok(())
    }

    fn brackets(&mut self) -> Result<Vec<Member>, Error> {
        let mut members = Vec::new();
        while members.is_empty() || !self.eat("]") {
            let mut member = self.member_in_brackets()?;
            while !self.rest.starts_with("-]") && self.eat("-") {
                member = match (member, self.member_in_brackets()?) {
                    (Member::Range(first, end), Member::Range(last, _)) if first == end && first <= last => {
                        Member::Range(first, last)
                    }
                    _ => return Err(invalid("has an invalid range; put a plain `-` last in the brackets")),
                };
            }
            members.push(member);
        }
        Ok(members)
    }

    fn member_in_brackets(&mut self) -> Result<Member, Error> {
        if self.is_java && (self.eat("[") || self.eat("&&")) {
            return Err(unsupported_in_java("`[` or `&&` within brackets"));
        } else if self.eat("[.") || self.eat("[=") {
            return Err(unsupported("a collating element or an equivalence class"));
        } else if !self.eat("[:") {
            return self.member();
        }
        let (name, rest) = self.rest.split_once(":]").unwrap_or_default();
        self.rest = rest;
        Member::named(name, self.ignore_case)
            .ok_or_else(|| invalid("has an unknown class; write one such as [:alpha:]"))
    }

    /// Reads a plain character or an escape.
    fn member(&mut self) -> Result<Member, Error> {
        let (escaped, character) = (self.eat("\\"), self.character()?);
        let code = match character {
            _ if !escaped || !character.is_ascii_alphanumeric() => return Ok(Member::single(character)),
            '0'..='9' => return Err(unsupported("a backreference or an octal escape")),
            'x' if self.is_java => self.number(16, 2, 2),
            'x' => self.number(16, 1, 255),
            'u' => self.number(16, 4, 4),
            'U' => self.number(16, 8, 8),
            letter => {
                let member = if self.is_java { Member::escaped_in_java(letter) } else { Member::escaped(letter) };
                return member.ok_or_else(|| unsupported(&format!("the escape \\{letter}")));
            }
        };
        code.and_then(char::from_u32).map(Member::single).ok_or_else(|| invalid("has an invalid code of a character"))
    }
}
