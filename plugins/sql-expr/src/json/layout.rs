//! Reads objects whose names it has seen before, as the records of one topic usually have the same ones in the same order.
//!
//! A name is compared with the expected one, so it is neither scanned nor hashed nor searched. This module reports no
//! errors: where it gives up, [`super::Reader`] reads the whole object again.
//!
//! One name at most is read into a field. That is its exact name, or another spelling while no object has had the exact one.

use super::read::{from_scalar, scan};
use super::{Field, Json, Shape};
use crate::bytes::{find, needs_escape, word};
use crate::digits::read_sixteen;
use crate::time::{check_timestamp, iso};
use crate::{Text, Type, Value, text};
use json_scan::{Json as Raw, Kind, Scanner};

const MAX_MEMBERS: usize = 256;
const MAX_NAME_BYTES: usize = 256;
/// The maximum number of comparisons with unexpected names in one object.
const MAX_MISSES: usize = 512;
/// The number of objects that are not tried after a failure, so that few are read twice.
const PAUSE: u64 = 16;

/// The names of earlier objects.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    /// Each name is here once.
    members: Vec<Member>,
    /// The number of the current object, from 1.
    object: u64,
    paused_until: u64,
    misses: usize,
    rivals: Vec<Rival>,
}

/// A name that is another spelling of a field, but is not read into it. Most layouts have none.
#[derive(Clone, Copy, Debug)]
struct Rival {
    /// The positions of its member and of that field.
    member: usize,
    field: usize,
    /// The position of the member with the exact name of the field.
    exact: Option<usize>,
}

#[derive(Clone, Debug)]
struct Member {
    /// The name with its quotes and the colon. It has no escapes.
    key: Box<[u8]>,
    /// The first sixteen bytes of `key`, and the bits that they occupy.
    words: [u64; 2],
    masks: [u64; 2],
    /// The last object that had this name.
    seen_in: u64,
    target: Target,
    /// The positions of its field and its column, unless it is skipped.
    field: usize,
    column: usize,
}

/// The shapes whose usual values are converted directly.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    Skipped,
    Integer,
    BigInt,
    Text,
    Timestamp,
    TimestampTz,
    Any,
    Other,
}

impl Target {
    fn of(shape: &Shape) -> Self {
        match shape {
            Shape::Plain(Type::Integer) => Self::Integer,
            Shape::Plain(Type::BigInt) => Self::BigInt,
            Shape::Plain(Type::Text) => Self::Text,
            Shape::Plain(Type::Timestamp) => Self::Timestamp,
            Shape::Plain(Type::TimestampTz) => Self::TimestampTz,
            Shape::Plain(Type::Any | Type::Json) => Self::Any,
            Shape::Renamed(_, shape) | Shape::Defaulted(_, shape) | Shape::Optional(shape) | Shape::AnyCase(shape) => {
                Self::of(shape)
            }
            _ => Self::Other,
        }
    }
}

impl Layout {
    /// Sets the columns of the fields that an object has. Returns false if it gives up, perhaps after it has set some.
    #[inline]
    pub fn read(&mut self, object: &[u8], fields: &[(usize, Field)], row: &mut [Value]) -> bool {
        (self.object, self.misses) = (self.object + 1, 0);
        if self.object <= self.paused_until {
            return false;
        }
        let is_read = text::as_str(object).and_then(|text| self.read_members(text, fields, row)).is_some();
        let is_read = is_read && (self.rivals.is_empty() || self.can_ignore_rivals(fields));
        if !is_read {
            self.paused_until = self.object + PAUSE;
        }
        is_read
    }

    /// Returns true if the current object has the exact name beside each of its rivals. Otherwise a rival gets its field for
    /// later objects, if no other name has that.
    #[inline(never)]
    fn can_ignore_rivals(&mut self, fields: &[(usize, Field)]) -> bool {
        let is_seen = |member: usize| self.members[member].seen_in == self.object;
        let is_meant = |rival: &&Rival| is_seen(rival.member) && !rival.exact.is_some_and(is_seen);
        let Some(&Rival { member, field, .. }) = self.rivals.iter().find(is_meant) else { return true };
        if self.members[member].target == Target::Skipped && self.members.iter().all(|other| other.field != field) {
            self.members[member].assign(field, fields);
            self.find_rivals(fields);
        }
        false
    }

    fn find_rivals(&mut self, fields: &[(usize, Field)]) {
        self.rivals.clear();
        for (field, (_, wanted)) in fields.iter().enumerate().filter(|(_, (_, wanted))| wanted.shape.has_any_case()) {
            let exact = self.members.iter().position(|member| member.name() == wanted.name.as_bytes());
            for (position, member) in self.members.iter_mut().enumerate() {
                if !wanted.may_be_spelled(member.name()) {
                    continue;
                }
                // The exact name takes the field back.
                if member.field == field && exact.is_some() {
                    member.assign(fields.len(), fields);
                }
                if member.field != field {
                    self.rivals.push(Rival { member: position, field, exact });
                }
            }
        }
    }

    fn read_members(&mut self, text: &str, fields: &[(usize, Field)], row: &mut [Value]) -> Option<()> {
        let bytes = text.as_bytes();
        let (mut at, b'{') = token(bytes, 0)? else { return None };
        let mut next = 0;
        loop {
            at = token(bytes, at + 1)?.0;
            if !self.members.get(next).is_some_and(|member| member.is_at(bytes, at)) {
                next = self.find_or_add(&bytes[at..], next, fields)?;
            }
            let member = self.members.get_mut(next)?;
            if std::mem::replace(&mut member.seen_in, self.object) == self.object {
                return None;
            }
            let (start, first) = token(bytes, at + member.key.len())?;
            let end = if first == b'"' { member.string(bytes, start, row) } else { member.integer(bytes, start, row) };
            match token(bytes, end.or_else(|| member.any_value(text, start, fields, row))?)? {
                (comma, b',') => (at, next) = (comma, next + 1),
                (last, b'}') => return token(bytes, last + 1).is_none().then_some(()),
                _ => return None,
            }
        }
    }

    /// Returns the position of the member with whose key some bytes begin.
    #[cold]
    fn find_or_add(&mut self, bytes: &[u8], expected: usize, fields: &[(usize, Field)]) -> Option<usize> {
        for at in (expected..self.members.len()).chain(0..expected) {
            self.misses += 1;
            if self.misses > MAX_MISSES {
                return None;
            } else if self.members[at].is_at(bytes, 0) {
                return Some(at);
            }
        }
        if self.members.len() == MAX_MEMBERS {
            self.members.clear();
            self.rivals.clear();
            return None;
        }
        self.members.insert(expected, Member::new(bytes, fields)?);
        self.find_rivals(fields);
        Some(expected)
    }
}

/// The methods that read a value get the position of its first byte, and return that after its last one.
impl Member {
    fn new(bytes: &[u8], fields: &[(usize, Field)]) -> Option<Self> {
        let key @ [b'"', name @ .., b'"', b':'] = bytes.get(..find(bytes, 1, needs_escape) + 2)? else { return None };
        if name.len() > MAX_NAME_BYTES || fields.iter().any(|(_, field)| field.was_named(name)) {
            return None;
        }
        let field = fields.iter().position(|(_, field)| field.name.as_bytes() == name).unwrap_or(fields.len());
        let [words, masks] = [key, &[0xff; 16][..key.len().min(16)]].map(|bytes| [word(bytes, 0), word(bytes, 8)]);
        let mut member = Self { key: key.into(), words, masks, seen_in: 0, target: Target::Skipped, field, column: 0 };
        member.assign(field, fields);
        Some(member)
    }

    /// Lets it be read into the field at this position, or be skipped if there is none.
    fn assign(&mut self, field: usize, fields: &[(usize, Field)]) {
        self.field = field;
        (self.column, self.target) =
            fields.get(field).map_or((0, Target::Skipped), |(column, field)| (*column, Target::of(&field.shape)));
    }

    fn name(&self) -> &[u8] {
        &self.key[1..self.key.len() - 2]
    }

    #[inline(always)]
    fn is_at(&self, bytes: &[u8], at: usize) -> bool {
        word(bytes, at) & self.masks[0] == self.words[0]
            && word(bytes, at + 8) & self.masks[1] == self.words[1]
            && (self.key.len() <= 16 || bytes[at + 16..].starts_with(&self.key[16..]))
    }

    /// Reads a string without escapes, if the target takes it directly.
    #[inline(always)]
    fn string(&self, bytes: &[u8], start: usize, row: &mut [Value]) -> Option<usize> {
        let quote = find(bytes, start + 1, needs_escape);
        let b'"' = bytes.get(quote)? else { return None };
        let (content, length) = (&bytes[start + 1..], quote - start - 1);
        match self.target {
            Target::Skipped => {}
            Target::Text => row[self.column].set(Value::Text(Text::from_prefix(content, length)?)),
            Target::Any => row[self.column].set(Value::Json(Json::String(Text::from_prefix(content, length)?))),
            Target::Timestamp => row[self.column].set(Value::Timestamp(iso::parse(content, length)?.0)),
            Target::TimestampTz => {
                let (local, offset) = iso::parse(content, length)?;
                row[self.column].set(Value::TimestampTz(check_timestamp(local - offset.unwrap_or(0)).ok()?));
            }
            _ => return None,
        }
        Some(quote + 1)
    }

    /// Reads a short integer, if the target takes it directly.
    #[inline(always)]
    fn integer(&self, bytes: &[u8], start: usize, row: &mut [Value]) -> Option<usize> {
        let (integer, end) = whole_part(bytes, start)?;
        match self.target {
            _ if !ends_number(bytes, end) => return None,
            Target::Skipped => {}
            Target::BigInt => row[self.column].set(Value::Integer(integer)),
            Target::Integer => row[self.column].set(Value::Integer(i32::try_from(integer).ok()?.into())),
            Target::Any => row[self.column].set(Value::Json(Json::Number(integer.into()))),
            _ => return None,
        }
        Some(end)
    }

    #[inline(never)]
    fn any_value(&self, text: &str, start: usize, fields: &[(usize, Field)], row: &mut [Value]) -> Option<usize> {
        let shape = fields.get(self.field).map(|(_, field)| &field.shape);
        if let Some(raw) = short_scalar(&text.as_bytes()[start..]) {
            if let Some(shape) = shape {
                row[self.column].set(from_scalar(raw, shape).ok()?);
            }
            return Some(start + raw.text.len());
        }
        let mut scanner = Scanner::at_field(text, start);
        match shape {
            Some(shape) => row[self.column] = scan(&mut scanner, shape).ok()?,
            None => scanner.skip().ok()?,
        }
        scanner.end_field().ok()
    }
}

/// Returns the word, or the short number without an exponent, that some bytes begin with.
fn short_scalar(bytes: &[u8]) -> Option<Raw<'_>> {
    let (kind, length) = match bytes {
        [b'n', b'u', b'l', b'l', ..] => (Kind::Null, 4),
        [b't', b'r', b'u', b'e', ..] => (Kind::True, 4),
        [b'f', b'a', b'l', b's', b'e', ..] => (Kind::False, 5),
        _ => {
            let (_, mut end) = whole_part(bytes, 0)?;
            if let [b'.', b'0'..=b'9', ..] = bytes[end..] {
                end += 1 + read_sixteen(bytes, end + 1).1;
            }
            ends_number(bytes, end).then_some((Kind::Number, end))?
        }
    };
    Some(Raw { kind, text: &bytes[..length] })
}

/// Reads a sign and up to sixteen digits. Returns their value and their end.
#[inline(always)]
fn whole_part(bytes: &[u8], start: usize) -> Option<(i64, usize)> {
    let first = start + usize::from(bytes[start] == b'-');
    let (size, count) = read_sixteen(bytes, first);
    let is_valid = count > 0 && (bytes[first] != b'0' || count == 1);
    is_valid.then_some((if first > start { -size } else { size }, first + count))
}

#[inline(always)]
fn ends_number(bytes: &[u8], at: usize) -> bool {
    bytes.get(at).is_some_and(|byte| *byte <= b',' || *byte == b'}')
}

/// Returns the first byte from `at` on that is not white space, after its position.
#[inline(always)]
fn token(bytes: &[u8], at: usize) -> Option<(usize, u8)> {
    let byte = *bytes.get(at)?;
    if byte > b' ' {
        return Some((at, byte));
    }
    let at = skip_space(bytes, at);
    Some((at, *bytes.get(at)?))
}

#[cold]
#[inline(never)]
fn skip_space(bytes: &[u8], at: usize) -> usize {
    at + bytes[at..].iter().take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t')).count()
}
