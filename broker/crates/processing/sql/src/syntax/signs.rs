//! Finds the syntax that shows for which system a query was written.

use super::tokens::{ROW_TIME, WINDOW_FUNCTIONS, is_token, is_word};
use sqlparser::tokenizer::{Span, Token, TokenWithSpan, Word};

/// The words that Flink has, and also this manual or other systems. They show Flink only together with backticks.
const WEAK_SIGNS: [&str; 4] = ["SYSTEM_TIME", "TIMESTAMP_LTZ", "TO_TIMESTAMP_LTZ", "SPLIT_INDEX"];

/// What the text of a query shows about its dialect.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Signs {
    /// The first syntax that only Flink has, with its place.
    pub flink: Option<(&'static str, Span)>,
    /// The first name in backticks, which Flink, ksqlDB and MySQL have, and PostgreSQL does not.
    pub backticks: Option<Span>,
}

impl Signs {
    pub(super) fn of(tokens: &[TokenWithSpan]) -> Self {
        let has_backticks = |token: &&TokenWithSpan| {
            matches!(&token.token, Token::Word(Word { quote_style: Some('`'), value: _, keyword: _ }))
        };
        let backticks = tokens.iter().find(has_backticks).map(|token| token.span);
        let weak = tokens.iter().find(|token| backticks.is_some() && is_word(Some(token), &WEAK_SIGNS));
        let flink = first_of_flink(tokens).or(weak.map(|token| ("backticks with a form of Flink", token.span)));
        Self { flink, backticks }
    }
}

fn first_of_flink(tokens: &[TokenWithSpan]) -> Option<(&'static str, Span)> {
    // For the present parentheses and those around them, whether their tokens are in `GROUP BY`.
    let mut is_in_keys = false;
    let mut outer = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let has = |words: &[&str]| is_word(Some(token), words);
        let before = at.checked_sub(1).and_then(|before| tokens.get(before));
        let is_call = is_token(tokens.get(at + 1), &Token::LParen);
        let sign = match &token.token {
            Token::LParen => {
                outer.push(std::mem::take(&mut is_in_keys));
                continue;
            }
            Token::RParen => {
                is_in_keys = outer.pop().unwrap_or_default();
                continue;
            }
            _ if has(&["GROUP", "SELECT"]) => {
                is_in_keys = has(&["GROUP"]);
                continue;
            }
            _ if is_call && has(&["TABLE"]) && is_word(tokens.get(at + 2), &WINDOW_FUNCTIONS) => {
                "TABLE(…) around a window"
            }
            _ if is_call && has(&WINDOW_FUNCTIONS) && is_word(tokens.get(at + 2), &["TABLE"]) => "TABLE in a window",
            _ if is_call && has(&WINDOW_FUNCTIONS) && is_in_keys => "a window in GROUP BY",
            _ if is_call && has(&["DESCRIPTOR"]) => "DESCRIPTOR",
            // `AS OF PROCTIME()` is the look-up of this manual.
            _ if is_call && has(&["PROCTIME"]) && !is_word(before, &["OF"]) => "PROCTIME() as a column",
            // `x::TIMESTAMP_LTZ` is not of Flink, and neither is an alias with that name.
            _ if has(&["TIMESTAMP_LTZ"])
                && is_word(before, &["AS"])
                && (is_call || is_token(tokens.get(at + 1), &Token::RParen)) =>
            {
                "TIMESTAMP_LTZ"
            }
            _ if has(&["LOCAL"]) && is_word(before, &["WITH"]) && is_word(tokens.get(at + 1), &["TIME"]) => {
                "WITH LOCAL TIME ZONE"
            }
            Token::Placeholder(name) | Token::Word(Word { value: name, quote_style: Some('`'), keyword: _ })
                if name == ROW_TIME =>
            {
                ROW_TIME
            }
            _ => continue,
        };
        return Some((sign, token.span));
    }
    None
}
