//! The parser for conditions.
//!
//! ```text
//! any     = all { "or" all }
//! all     = one { "and" one }
//! one     = "not" one | "(" any ")" | operand check
//! operand = path | "$key" | "$value" | "$timestamp" | "$header." name | caller
//! caller  = "$caller.name" | "$caller.principal" | "$caller.groups"
//! check   = "exists" | ( "==" | "!=" | "<" | "<=" | ">" | ">=" ) literal | "in" "[" literal { "," literal } "]"
//!         | ( "starts-with" | "ends-with" | "contains" ) text | ( "==" | "!=" | "in" ) caller
//! literal = text | number | "true" | "false" | "null"
//! text    = "'" … "'" | '"' … '"'
//! ```

use super::super::Kind;
use super::super::path::{self, PathError};
use super::{CallerPart, Check, Condition, Decimal, Literal, Meaning, Moment, Number, Operand, Test};
use std::cmp::Ordering::{Equal, Greater, Less};
use std::fmt;

/// The maximum depth of nested parentheses and `not`.
const MAX_DEPTH: u32 = 64;

#[derive(Clone, Debug, PartialEq)]
enum Token<'a> {
    /// A word, with its backslashes.
    Word(&'a str),
    Text(Vec<u8>),
    /// A number, and its text.
    Number(Number, &'a str),
    Sign(&'a str),
    End,
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(text) | Self::Sign(text) => write!(f, "`{text}`"),
            Self::Text(text) => write!(f, "'{}'", String::from_utf8_lossy(text)),
            Self::Number(..) => f.write_str("a number"),
            Self::End => f.write_str("the end"),
        }
    }
}

const SIGNS: [&str; 11] = ["==", "!=", "<=", ">=", "<", ">", "(", ")", "[", "]", ","];
const WORDS: [&str; 11] =
    ["and", "or", "not", "in", "exists", "starts-with", "ends-with", "contains", "true", "false", "null"];

/// A mistake in a condition, and its column, which is counted from 1.
#[derive(Debug)]
pub struct ConditionError<M = SyntaxError> {
    column: usize,
    mistake: M,
}

impl<M: fmt::Display> fmt::Display for ConditionError<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "column {}: {}", self.column, self.mistake)
    }
}

/// A mistake that the parser finds.
#[derive(Debug)]
pub enum SyntaxError {
    Expected { what: &'static str, found: String },
    Character(char),
    NoClosingQuote(char),
    NotNumber(String),
    Path(PathError),
    TooDeep,
    PartOfGroup,
    SeveralGroups,
    OrderOfCaller,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expected { what, found } => write!(f, "expected {what}, found {found}"),
            Self::Character(character) => {
                let meant = match character {
                    '=' => "; write `==`",
                    '&' => "; write `and`",
                    '|' => "; write `or`",
                    '!' => "; write `not`",
                    _ => "",
                };
                write!(f, "unexpected `{character}`{meant}")
            }
            Self::NoClosingQuote(quote) => write!(f, "the text has no closing {quote}"),
            Self::NotNumber(word) => write!(f, "`{word}` is not a number; the name of a field is written `\\{word}`"),
            Self::Path(error) => write!(f, "{error}"),
            Self::TooDeep => write!(f, "parentheses and `not` are nested more than {MAX_DEPTH} deep"),
            Self::PartOfGroup => {
                f.write_str("this would also hold for a part of a group's name; write `$caller.groups == 'NAME'`")
            }
            Self::SeveralGroups => f.write_str("the caller has several groups; write `in $caller.groups`"),
            Self::OrderOfCaller => f.write_str("only `==` and `!=` compare with the caller"),
        }
    }
}

/// Parses a condition and returns it with its tests.
pub fn parse(text: &str) -> Result<(Condition, Vec<Test>), ConditionError> {
    let mut parser = Parser { text, tokens: tokens(text)?, at: 0, tests: Vec::new(), meanings: Vec::new() };
    let condition = parser.any(0)?;
    match parser.peek() {
        Token::End => Ok((condition, parser.tests)),
        _ => Err(parser.expected("`and`, `or` or the end")),
    }
}

struct Parser<'a> {
    text: &'a str,
    /// The tokens, each with the offset of its first byte. The last one is [`Token::End`].
    tokens: Vec<(usize, Token<'a>)>,
    at: usize,
    tests: Vec<Test>,
    /// Those of the literals of the present test.
    meanings: Vec<Option<Meaning>>,
}

impl Parser<'_> {
    fn peek(&self) -> &Token<'_> {
        &self.tokens[self.at].1
    }

    /// Consumes the next token if it is this word or sign.
    fn accept(&mut self, wanted: &str) -> bool {
        let is_wanted = matches!(self.peek(), Token::Word(found) | Token::Sign(found) if *found == wanted);
        self.at += usize::from(is_wanted);
        is_wanted
    }

    fn expected(&self, what: &'static str) -> ConditionError {
        self.error(SyntaxError::Expected { what, found: self.peek().to_string() })
    }

    /// Returns an error at the next token.
    fn error(&self, mistake: SyntaxError) -> ConditionError {
        error(self.text, self.tokens[self.at].0, mistake)
    }

    fn any(&mut self, depth: u32) -> Result<Condition, ConditionError> {
        let mut all = vec![self.all(depth)?];
        while self.accept("or") {
            all.push(self.all(depth)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Condition::Any(all) })
    }

    fn all(&mut self, depth: u32) -> Result<Condition, ConditionError> {
        let mut all = vec![self.one(depth)?];
        while self.accept("and") {
            all.push(self.one(depth)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Condition::All(all) })
    }

    fn one(&mut self, depth: u32) -> Result<Condition, ConditionError> {
        if depth > MAX_DEPTH {
            return Err(self.error(SyntaxError::TooDeep));
        }
        if self.accept("not") {
            return Ok(Condition::Not(Box::new(self.one(depth + 1)?)));
        }
        if self.accept("(") {
            let inner = self.any(depth + 1)?;
            return if self.accept(")") { Ok(inner) } else { Err(self.expected("`)`")) };
        }
        self.test()
    }

    fn test(&mut self) -> Result<Condition, ConditionError> {
        let start = self.tokens[self.at].0;
        let operand = self.operand()?;
        if operand == Operand::Caller(CallerPart::Groups) && *self.peek() == Token::Word("contains") {
            return Err(self.error(SyntaxError::PartOfGroup));
        }
        let (check, negated) = self.check()?;
        let end = start + self.text[start..self.tokens[self.at].0].trim_end().len();
        let meanings = Some(std::mem::take(&mut self.meanings)).filter(|all| all.iter().any(Option::is_some));
        self.tests.push(Test { operand, check, source: start..end, meanings: meanings.unwrap_or_default() });
        let test = Condition::Test(self.tests.len() - 1);
        Ok(if negated { Condition::Not(Box::new(test)) } else { test })
    }

    /// Returns the part of the caller that the next token names, if it is meant to name one.
    fn caller(&self) -> Result<Option<CallerPart>, ConditionError> {
        let unknown = || self.expected("`$caller.name`, `$caller.principal` or `$caller.groups`");
        match self.peek() {
            Token::Word(word) if word.starts_with("$caller") => CallerPart::named(word).map(Some).ok_or_else(unknown),
            _ => Ok(None),
        }
    }

    fn operand(&mut self) -> Result<Operand, ConditionError> {
        let operand = match self.peek() {
            _ if let Some(part) = self.caller()? => Operand::Caller(part),
            Token::Word("$key") => Operand::Key,
            Token::Word("$value") => Operand::Value,
            Token::Word("$timestamp") => Operand::Timestamp,
            Token::Word(word) if let Some(name) = word.strip_prefix("$header.").filter(|name| !name.is_empty()) => {
                Operand::Header(unescape(name))
            }
            Token::Word(word) if !WORDS.contains(word) && !word.starts_with('$') => {
                Operand::Field(path::parse(word).map_err(|error| self.error(SyntaxError::Path(error)))?)
            }
            _ => return Err(self.expected("a field, `$key`, `$value`, `$timestamp` or `$header.NAME`")),
        };
        self.at += 1;
        Ok(operand)
    }

    /// Parses a check. Returns true with it if it must not hold.
    fn check(&mut self) -> Result<(Check, bool), ConditionError> {
        if self.accept("exists") {
            return Ok((Check::Exists, false));
        }
        if self.accept("in") {
            if self.accept("$caller.groups") {
                return Ok((Check::IsCaller(CallerPart::Groups), false));
            }
            return Ok((Check::In(self.list()?), false));
        }
        for (word, make) in [
            ("starts-with", Check::StartsWith as fn(Vec<u8>) -> Check),
            ("ends-with", Check::EndsWith),
            ("contains", Check::Contains),
        ] {
            if self.accept(word) {
                let Token::Text(text) = self.peek() else { return Err(self.expected("a text in quotes")) };
                let check = make(text.clone());
                self.at += 1;
                return Ok((check, false));
            }
        }
        for (sign, orders) in [
            ("==", Equal..=Equal),
            ("!=", Equal..=Equal),
            ("<=", Less..=Equal),
            (">=", Equal..=Greater),
            ("<", Less..=Less),
            (">", Greater..=Greater),
        ] {
            if self.accept(sign) {
                let check = match self.caller()? {
                    None => Check::Compare(orders, self.literal()?),
                    Some(CallerPart::Groups) => {
                        return Err(self.error(SyntaxError::SeveralGroups));
                    }
                    Some(_) if orders != (Equal..=Equal) => {
                        return Err(self.error(SyntaxError::OrderOfCaller));
                    }
                    Some(part) => {
                        self.at += 1;
                        Check::IsCaller(part)
                    }
                };
                return Ok((check, sign == "!="));
            }
        }
        Err(self.expected("a comparison such as `==`, `in` or `exists`"))
    }

    fn list(&mut self) -> Result<Vec<Literal>, ConditionError> {
        if !self.accept("[") {
            return Err(self.expected("`[`"));
        }
        let mut list = vec![self.literal()?];
        while self.accept(",") {
            list.push(self.literal()?);
        }
        if self.accept("]") { Ok(list) } else { Err(self.expected("`,` or `]`")) }
    }

    fn literal(&mut self) -> Result<Literal, ConditionError> {
        let literal = match self.peek() {
            Token::Text(text) => Literal::Text(text.clone()),
            Token::Number(number, _) => Literal::Number(*number),
            Token::Word("true") => Literal::Word(Kind::True),
            Token::Word("false") => Literal::Word(Kind::False),
            Token::Word("null") => Literal::Word(Kind::Null),
            _ => return Err(self.expected("a text in quotes, a number, `true`, `false` or `null`")),
        };
        self.meanings.push(match self.peek() {
            Token::Text(text) => str::from_utf8(text).ok().and_then(Moment::parse).map(Meaning::Time),
            // A condition may write a number as JSON does not, such as `007` or `5.`.
            Token::Number(number, text) => {
                Decimal::parse(text).or_else(|| Decimal::parse(&number.as_double().to_string())).map(Meaning::Number)
            }
            _ => None,
        });
        self.at += 1;
        Ok(literal)
    }
}

/// Returns an error at a byte of the condition.
pub fn error<M>(text: &str, offset: usize, mistake: M) -> ConditionError<M> {
    ConditionError { column: text[..offset].chars().count() + 1, mistake }
}

/// Removes the backslashes from the name of a header.
fn unescape(word: &str) -> String {
    let mut out = String::new();
    let mut characters = word.chars();
    while let Some(character) = characters.next() {
        out.extend(if character == '\\' { characters.next() } else { Some(character) });
    }
    out
}

fn tokens(text: &str) -> Result<Vec<(usize, Token<'_>)>, ConditionError> {
    let mut tokens = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        let offset = text.len() - rest.len();
        let Some(first) = rest.chars().next() else {
            tokens.push((offset, Token::End));
            return Ok(tokens);
        };
        let (token, len) = match first {
            '\'' | '"' => quoted(rest, first).ok_or_else(|| error(text, offset, SyntaxError::NoClosingQuote(first)))?,
            '0'..='9' | '-' => {
                let len = rest.find(|c: char| !c.is_alphanumeric() && !"_.+-".contains(c)).unwrap_or(rest.len());
                let number = Number::parse(&rest.as_bytes()[..len]).filter(|number| number.as_double().is_finite());
                let not_number = || error(text, offset, SyntaxError::NotNumber(rest[..len].to_owned()));
                (Token::Number(number.ok_or_else(not_number)?, &rest[..len]), len)
            }
            _ => match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
                Some(sign) => (Token::Sign(sign), sign.len()),
                None => match word_len(rest) {
                    0 => return Err(error(text, offset, SyntaxError::Character(first))),
                    len => (Token::Word(&rest[..len]), len),
                },
            },
        };
        tokens.push((offset, token));
        rest = &rest[len..];
    }
}

/// Reads a text in quotes. A backslash makes the next character part of the text.
fn quoted(text: &str, quote: char) -> Option<(Token<'_>, usize)> {
    let mut out = String::new();
    let mut characters = text.char_indices().skip(1);
    loop {
        match characters.next()? {
            (_, '\\') => out.push(characters.next()?.1),
            (at, character) if character == quote => return Some((Token::Text(out.into_bytes()), at + 1)),
            (_, character) => out.push(character),
        }
    }
}

/// Returns the length of the word at the beginning of the text.
fn word_len(text: &str) -> usize {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' if characters.next().is_some() => {}
            '_' | '-' | '.' | '$' => {}
            character if character.is_alphanumeric() => {}
            _ => return at,
        }
    }
    text.len()
}
