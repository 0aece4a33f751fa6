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
}

const fn is_of_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '.')
}

pub fn is_word(text: &str) -> bool {
    (1..=NAME_BYTES).contains(&text.len()) && Cursor::new(text).peek_word() == text
}

impl<'a> Cursor<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut cursor = Self { text, rest: text, depth: 0 };
        cursor.advance(0);
        cursor
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest.get(bytes..).unwrap_or_default();
        loop {
            self.rest = self.rest.trim_ascii_start();
            if let Some(comment) = self.rest.strip_prefix("//") {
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

    /// Reads the name that a declaration gives.
    pub fn name(&mut self) -> Parsed<String> {
        let word = self.peek_word();
        if word.contains('.') || word.starts_with(|it: char| it.is_ascii_digit() || it == '-') {
            return Err(self.expected("a name"));
        }
        self.word("a name").map(str::to_owned)
    }

    pub fn integer(&mut self) -> Parsed<i32> {
        let word = self.peek_word();
        let (sign, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
        let magnitude = match digits.get(..2) {
            Some("0x" | "0X") => u32::from_str_radix(digits.get(2..).unwrap_or_default(), 16),
            _ => digits.parse(),
        };
        let number = magnitude.ok().and_then(|it| i32::try_from(sign * i64::from(it)).ok());
        let number = number.ok_or_else(|| self.expected("an integer of 32 bits"))?;
        self.advance(word.len());
        Ok(number)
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
        SchemaError(format!("line {}, column {}: {reason}", line + 1, column + 1))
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
        other => return Some(other),
    };
    let (digits, rest) = digits.split_at(digits.chars().take(most).take_while(|it| it.is_digit(radix)).count());
    *characters = rest.chars();
    char::from_u32(u32::from_str_radix(digits, radix).ok()?)
}
