//! The value of `sasl.jaas.config`, for brokers and clients.
//!
//! ```text
//! org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="secret";
//! ```
//!
//! Strings have the quotes and escapes of Java's `StreamTokenizer`. Errors give a position but no text, which could be a password.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::FromStr;
use thiserror::Error;

/// A login module with its options. `Debug` shows only their names, because some values are passwords.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug)]
#[debug("Jaas({module:?}, {:?})", options.keys())]
pub struct Jaas {
    /// The name of its class.
    pub module: String,
    /// Its options, such as `username` and `password`.
    pub options: BTreeMap<String, String>,
}

/// A malformed JAAS line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("expected {expected} at character {at} of the JAAS line; its form is MODULE required NAME=\"VALUE\" ...;")]
pub struct JaasError {
    expected: &'static str,
    at: usize,
}

impl Jaas {
    /// Returns the value of an option.
    pub fn get(&self, option: &str) -> Option<&str> {
        self.options.get(option).map(String::as_str)
    }

    /// Returns the names and passwords of the options `user_NAME`.
    pub fn users(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options.iter().filter_map(|(option, password)| Some((option.strip_prefix("user_")?, password.as_str())))
    }

    /// Returns a string in quotes, for a JAAS line.
    pub fn quote(text: &str) -> String {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
    }
}

impl FromStr for Jaas {
    type Err = JaasError;

    fn from_str(line: &str) -> Result<Self, JaasError> {
        let mut from = Tokens { rest: line, line };
        let module = from.text("the name of a login module")?;
        let expected = "required, requisite, sufficient or optional";
        let wrong_flag = from.skip_blanks().error(expected);
        let flag = from.text(expected)?.to_ascii_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(wrong_flag);
        }
        let mut options = BTreeMap::new();
        while !from.takes(';') {
            let name = from.text("an option or the final ;")?;
            if !from.takes('=') {
                return Err(from.error("="));
            }
            options.insert(name, from.text("a value")?);
        }
        if !from.skip_blanks().rest.is_empty() {
            return Err(from.error("the end after one login module"));
        }
        Ok(Self { module, options })
    }
}

struct Tokens<'a> {
    line: &'a str,
    rest: &'a str,
}

impl Tokens<'_> {
    fn error(&self, expected: &'static str) -> JaasError {
        JaasError { expected, at: self.line.chars().count() - self.rest.chars().count() + 1 }
    }

    /// Skips white space, comments, and the backslashes that continue a line of a properties file.
    fn skip_blanks(&mut self) -> &mut Self {
        loop {
            self.rest = self.rest.trim_start();
            let ends = [("//", "\n"), ("/*", "*/"), ("\\\n", ""), ("\\\r", "")];
            let found = ends.into_iter().find_map(|(start, end)| Some((self.rest.strip_prefix(start)?, end)));
            let Some((inside, end)) = found else { return self };
            self.rest = inside.split_once(end).map_or("", |(_, after)| after);
        }
    }

    fn takes(&mut self, sign: char) -> bool {
        self.skip_blanks().rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    /// Reads a word, or a string in quotes.
    fn text(&mut self, expected: &'static str) -> Result<String, JaasError> {
        let rest = self.skip_blanks().rest;
        let Some(quote) = rest.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
            let (word, after) =
                rest.split_at(rest.find(|c: char| c.is_whitespace() || "=;\"'".contains(c)).unwrap_or(rest.len()));
            self.rest = after;
            return if word.is_empty() { Err(self.error(expected)) } else { Ok(word.to_owned()) };
        };
        let (mut text, mut chars) = (String::new(), rest.char_indices().skip(1).peekable());
        while let Some((at, next)) = chars.next().filter(|(_, next)| !matches!(next, '\n' | '\r')) {
            if next == quote {
                self.rest = rest.split_at(at + 1).1;
                return Ok(text);
            }
            text.extend(if next == '\\' { escaped(&mut chars) } else { Some(next) });
        }
        Err(self.error("a closing quote for the string"))
    }
}

/// Reads what follows a backslash.
fn escaped(chars: &mut Peekable<impl Iterator<Item = (usize, char)>>) -> Option<char> {
    let (_, first) = chars.next()?;
    let Some(mut code) = first.to_digit(8) else {
        let named = "abfnrtv".chars().zip("\x07\x08\x0c\n\r\t\x0b".chars()).find(|(name, _)| *name == first);
        return Some(named.map_or(first, |(_, meant)| meant));
    };
    for _ in 0..if code <= 3 { 2 } else { 1 } {
        let Some((_, digit)) = chars.next_if(|(_, next)| next.is_digit(8)) else { break };
        code = code * 8 + digit.to_digit(8)?;
    }
    char::from_u32(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_with_quotes_escapes_and_comments() {
        let line =
            "a.Module REQUIRED \\\r\n username = bob /* c */ user_a='x\"; y' // c\n user_b=\"\\\\\\\"\\t\\101ä\" ;\r\n";
        let jaas: Jaas = line.parse().unwrap();
        assert_eq!((jaas.module.as_str(), jaas.get("username")), ("a.Module", Some("bob")));
        assert_eq!(Vec::from_iter(jaas.users()), [("a", "x\"; y"), ("b", "\\\"\tAä")]);
        assert!(!format!("{jaas:?}").contains("bob"));
        let odd = "a\\\"\n\r'; //";
        assert_eq!(format!("M required p={};", Jaas::quote(odd)).parse::<Jaas>().unwrap().get("p"), Some(odd));
    }

    #[test]
    fn an_error_has_the_position_and_none_of_the_text() {
        for (line, expected) in [
            ("", "the name of a login module at character 1"),
            ("M secret;", "required, requisite, sufficient or optional at character 3"),
            ("M required p=\"secret\"", "an option or the final ; at character 22"),
            ("M required p=\"secret;", "a closing quote for the string at character 14"),
            ("M required p=my secret;", "= at character 23"),
            ("M required p=;", "a value at character 14"),
            ("M required; secret required;", "the end after one login module at character 13"),
        ] {
            let error = line.parse::<Jaas>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("expected {expected} ")) && !error.contains("secret"), "{error}");
        }
    }
}
