//! Reads the words, strings and signs of a `.proto` file.

use crate::protobuf::names::NAME_BYTES;
use crate::{SchemaError, limits};

pub type Parsed<T> = Result<T, SchemaError>;

/// A position in a text. It is never before white space or a comment.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    text: &'a str,
    rest: &'a str,
    /// The number of blocks and values around it.
    depth: usize,
    /// Whether `repeated.a.B` is a keyword and a name, as for protoc. Otherwise it is one name, as for Confluent's registry.
    pub splits_keywords: bool,
    /// Whether it is in the braces of an option, where `#` begins a comment.
    is_in_value: bool,
}

const fn is_of_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '.')
}

pub fn is_word(text: &str) -> bool {
    (1..=NAME_BYTES).contains(&text.len()) && Cursor::new(text).peek_word() == text
}

impl<'a> Cursor<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut cursor = Self { text, rest: text, depth: 0, splits_keywords: false, is_in_value: false };
        cursor.advance(0);
        cursor
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest.get(bytes..).unwrap_or_default();
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
            let hash = self.rest.strip_prefix('#').filter(|_| self.is_in_value);
            if let Some(comment) = hash.or(self.rest.strip_prefix("//")) {
                self.rest = comment.split_once('\n').unwrap_or_default().1;
            } else if let Some((_, rest)) = self.rest.strip_prefix("/*").and_then(|it| it.split_once("*/")) {
                self.rest = rest;
            } else {
                return;
            }
        }
    }

    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub fn is_at_string(&self) -> bool {
        matches!(self.peek(), Some('"' | '\''))
    }

    /// Reads a sign if it is next.
    pub fn take(&mut self, sign: char) -> bool {
        let is_next = self.peek() == Some(sign);
        if is_next {
            self.advance(1);
        }
        is_next
    }

    pub fn require(&mut self, sign: char) -> Parsed<()> {
        if self.take(sign) { Ok(()) } else { Err(self.expected(&format!("`{sign}`"))) }
    }

    /// Returns the next word, or nothing. A word can be a keyword, a name with dots, or a number.
    pub fn peek_word(&self) -> &'a str {
        let is_number = self.rest.starts_with(|it: char| it.is_ascii_digit() || it == '-' || it == '.');
        let end = self.rest.find(|it| !(is_of_word(it) || is_number && it == '+')).unwrap_or(self.rest.len());
        self.rest.get(..end).unwrap_or_default()
    }

    /// Reads a keyword if it is next.
    pub fn take_word(&mut self, keyword: &str) -> bool {
        let is_next = self.rest.starts_with(keyword) && self.peek_word() == keyword;
        if is_next {
            self.advance(keyword.len());
        }
        is_next
    }

    /// Reads a keyword after which the name of a type can follow, also with a leading dot.
    pub fn take_before_type(&mut self, keyword: &str) -> bool {
        self.take_word(keyword) || self.splits_keywords && self.take_touching(keyword, '.')
    }

    /// Reads a keyword after which a number can follow, also a negative one.
    pub fn take_before_number(&mut self, keyword: &str) -> bool {
        self.take_word(keyword) || self.take_touching(keyword, '-')
    }

    fn take_touching(&mut self, keyword: &str, sign: char) -> bool {
        let is_next = self.rest.strip_prefix(keyword).is_some_and(|rest| rest.starts_with(sign));
        if is_next {
            self.advance(keyword.len());
        }
        is_next
    }

    /// Returns true if a word and then this sign are next.
    pub fn is_at(mut self, keyword: &str, sign: char) -> bool {
        self.take_word(keyword) && self.take(sign)
    }

    /// Reads a word. `what` is its meaning, with the article.
    pub fn word(&mut self, what: &str) -> Parsed<&'a str> {
        match self.peek_word() {
            "" => Err(self.expected(what)),
            word if word.len() > NAME_BYTES => Err(self.error(&format!("a name has more than {NAME_BYTES} bytes"))),
            word => {
                self.advance(word.len());
                Ok(word)
            }
        }
    }

    /// Reads a name whose dots can have white space and comments around them.
    pub fn dotted(&mut self, what: &str) -> Parsed<String> {
        let mut name = self.word(what)?.to_owned();
        while self.peek() == Some('.') || name.ends_with('.') && !self.peek_word().is_empty() {
            name.push_str(self.word(what)?);
            if name.len() > NAME_BYTES {
                return Err(self.error(&format!("a name has more than {NAME_BYTES} bytes")));
            }
        }
        Ok(name)
    }

    /// Reads a word whose minus can stand apart.
    pub fn signed(&mut self, what: &str) -> Parsed<String> {
        match self.word(what)? {
            "-" if !self.peek_word().is_empty() => Ok(format!("-{}", self.word(what)?)),
            word => Ok(word.to_owned()),
        }
    }

    /// Reads the name that a declaration gives.
    pub fn name(&mut self) -> Parsed<String> {
        let word = self.peek_word();
        if word.contains('.') || word.starts_with(|it: char| it.is_ascii_digit() || it == '-') {
            return Err(self.expected("a name"));
        }
        self.word("a name").map(str::to_owned)
    }

    pub fn integer(&mut self) -> Parsed<i32> {
        const WHAT: &str = "an integer of 32 bits";
        let (before, word) = (*self, self.signed(WHAT)?);
        let (sign, digits) = word.strip_prefix('-').map_or((1, &*word), |digits| (-1, digits));
        let magnitude = match digits.as_bytes() {
            [b'0', b'x' | b'X', ..] => u32::from_str_radix(digits.get(2..).unwrap_or_default(), 16),
            [b'0', ..] => u32::from_str_radix(digits, 8).or_else(|_| digits.parse()),
            _ => digits.parse(),
        };
        magnitude.ok().and_then(|it| i32::try_from(sign * i64::from(it)).ok()).ok_or_else(|| before.expected(WHAT))
    }

    /// Reads a string, or several adjacent ones. A numeric escape is one character.
    pub fn string(&mut self) -> Parsed<String> {
        if !self.is_at_string() {
            return Err(self.expected("a string in quotes"));
        }
        let mut content = String::new();
        while self.is_at_string() {
            let mut characters = self.rest.chars();
            let quote = characters.next();
            loop {
                let character = match characters.next() {
                    closing if closing == quote => break,
                    Some('\\') => escaped(&mut characters),
                    other => other,
                };
                content.push(character.ok_or_else(|| self.error("a string has a wrong escape or no closing quote"))?);
            }
            self.advance(self.rest.len() - characters.as_str().len());
        }
        Ok(content)
    }

    /// Reads something that is some levels deeper.
    pub fn nested<T>(&mut self, levels: usize, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.depth += levels;
        if self.depth > limits::DEPTH {
            return Err(self.error(&format!("the schema is nested deeper than {} levels", limits::DEPTH)));
        }
        let found = read(self);
        self.depth -= levels;
        found
    }

    /// Reads the content of a message in Protobuf's text format.
    pub fn in_value<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let outer = std::mem::replace(&mut self.is_in_value, true);
        self.advance(0);
        let found = self.nested(1, read);
        self.is_in_value = outer;
        found
    }

    /// Reads braces and the statements in them.
    pub fn block(&mut self, statement: &mut dyn FnMut(&mut Self) -> Parsed<()>) -> Parsed<()> {
        self.require('{')?;
        self.nested(1, |cursor| {
            while !cursor.take('}') {
                if cursor.rest.is_empty() {
                    return Err(cursor.expected("`}`"));
                } else if !cursor.take(';') {
                    statement(cursor)?;
                }
            }
            Ok(())
        })
    }

    pub fn expected(&self, what: &str) -> SchemaError {
        let found = match (self.peek_word(), self.peek()) {
            (_, None) => "the end".to_owned(),
            _ if self.rest.starts_with("/*") => "a comment without an end".to_owned(),
            ("", Some(sign)) => format!("{sign:?}"),
            (word, _) => format!("`{word:.60}`"),
        };
        self.error(&format!("expected {what}, found {found}"))
    }

    pub fn error(&self, reason: &str) -> SchemaError {
        let before = self.text.get(..self.text.len() - self.rest.len()).unwrap_or_default();
        let (line, column) = (before.matches('\n').count(), before.chars().rev().take_while(|it| *it != '\n').count());
        SchemaError { reason: reason.to_owned(), place: Some((line + 1, column + 1)) }
    }
}

/// Reads what follows a backslash.
fn escaped(characters: &mut std::str::Chars<'_>) -> Option<char> {
    let rest = characters.as_str();
    let (digits, radix, most) = match characters.next()? {
        'a' => return Some('\x07'),
        'b' => return Some('\x08'),
        'f' => return Some('\x0c'),
        'n' => return Some('\n'),
        'r' => return Some('\r'),
        't' => return Some('\t'),
        'v' => return Some('\x0b'),
        'x' | 'X' => (characters.as_str(), 16, 2),
        '0'..='7' => (rest, 8, 3),
        letter @ ('u' | 'U') => return Some(unicode(characters, if letter == 'u' { 4 } else { 8 }).unwrap_or(letter)),
        other => return Some(other),
    };
    let (digits, rest) = digits.split_at(digits.chars().take(most).take_while(|it| it.is_digit(radix)).count());
    *characters = rest.chars();
    char::from_u32(u32::from_str_radix(digits, radix).ok()?)
}

/// Reads the digits of a code point, and the second half of a surrogate pair. What is no character becomes U+FFFD.
fn unicode(characters: &mut std::str::Chars<'_>, length: usize) -> Option<char> {
    fn split(text: &str, length: usize) -> Option<(u32, &str)> {
        let (digits, rest) = text.split_at_checked(length)?;
        let number = digits.chars().try_fold(0, |sum, digit| Some(sum << 4 | digit.to_digit(16)?))?;
        Some((number, rest))
    }
    let (first, rest) = split(characters.as_str(), length)?;
    let (code, rest) = match (first, rest.strip_prefix("\\u").and_then(|rest| split(rest, 4))) {
        (0xd800..0xdc00, Some((second @ 0xdc00..0xe000, rest))) => {
            (0x10000 + ((first - 0xd800) << 10) + second - 0xdc00, rest)
        }
        _ => (first, rest),
    };
    *characters = rest.chars();
    Some(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
}
