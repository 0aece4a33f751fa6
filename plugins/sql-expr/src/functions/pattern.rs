//! The functions that match a text, their first argument, against a pattern, their second.

use super::Kind::{Boolean, Int, Text, TextArray};
use super::call::{Call, Compiled, Outcome, append, array, boolean, check_elements, check_size, clamped, count, text};
use super::like::{Like, similar};
use super::regex::{Regex, Search};
use super::text::{lower, lower_char};
use super::{Function, fallible};
use crate::{Error, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    fallible("like", &[Text, Text], Boolean, like).compiles(&[1], compile_like).doc(
        "Whether the whole text matches. `%` stands for any text, and `_` for one character.",
        "'Newark' LIKE 'N_w%'",
    ),
    fallible("like", &[Text, Text, Text], Boolean, like).compiles(&[1, 2], compile_like),
    fallible("ilike", &[Text, Text], Boolean, ilike)
        .compiles(&[1], compile_ilike)
        .doc("Like `LIKE`, but ignores case.", "'KÖLN' ILIKE 'kö%'"),
    fallible("ilike", &[Text, Text, Text], Boolean, ilike).compiles(&[1, 2], compile_ilike),
    fallible("similar_to", &[Text, Text], Boolean, is_match).compiles(&[1], compile_similar).doc(
        "Like `LIKE`, with the alternatives, brackets and quantifiers of regular expressions.",
        "'UA15' SIMILAR TO '__[0-9]+'",
    ),
    fallible("similar_to", &[Text, Text, Text], Boolean, is_match).compiles(&[1, 2], compile_similar),
    fallible("~", &[Text, Text], Boolean, is_match).compiles(&[1], compile).doc(
        "Whether a regular expression matches anywhere. `*` ignores case, and `!` negates.",
        r"'UA1545' ~ '\d{4}$'",
    ),
    fallible("~*", &[Text, Text], Boolean, is_match).compiles(&[1], compile_ignoring_case),
    fallible("!~", &[Text, Text], Boolean, is_no_match).compiles(&[1], compile),
    fallible("!~*", &[Text, Text], Boolean, is_no_match).compiles(&[1], compile_ignoring_case),
    fallible("regexp_like", &[Text, Text], Boolean, is_match)
        .compiles(&[1], compile)
        .doc("Like `~`, with optional flags.", "regexp_like('Newark', '^new', 'i')"),
    fallible("regexp_like", &[Text, Text, Text], Boolean, is_match).compiles(&[1, 2], compile),
    fallible("substring", &[Text, Text], Text, substring).compiles(&[1], compile).doc(
        "The first group of the first match, or that match if it has no group.",
        r"substring('a?id=42' FROM 'id=(\d+)')",
    ),
    fallible("regexp_match", &[Text, Text], TextArray, groups).compiles(&[1], compile).doc(
        "The groups of the first match, or that match if it has no group. Takes optional flags.",
        r"regexp_match('UA1545', '(\D+)(\d+)')",
    ),
    fallible("regexp_match", &[Text, Text, Text], TextArray, groups).compiles(&[1, 2], compile),
    fallible("regexp_substr", &[Text, Text], Text, nth_match).compiles(&[1], compile).doc(
        "A match. The optional arguments are the position to start at, which match, flags, and which group.",
        r"regexp_substr('7 of 12', '\d+', 1, 2)",
    ),
    fallible("regexp_substr", &[Text, Text, Int], Text, nth_match).compiles(&[1], compile),
    fallible("regexp_substr", &[Text, Text, Int, Int], Text, nth_match).compiles(&[1], compile),
    fallible("regexp_substr", &[Text, Text, Int, Int, Text], Text, nth_match).compiles(&[1, 4], compile),
    fallible("regexp_substr", &[Text, Text, Int, Int, Text, Int], Text, nth_match).compiles(&[1, 4], compile),
    fallible("regexp_count", &[Text, Text], Int, count_matches).compiles(&[1], compile).doc(
        "The number of matches. The optional arguments are the position to start at, and flags.",
        "regexp_count('banana', 'a')",
    ),
    fallible("regexp_count", &[Text, Text, Int], Int, count_matches).compiles(&[1], compile),
    fallible("regexp_count", &[Text, Text, Int, Text], Int, count_matches).compiles(&[1, 3], compile),
    fallible("regexp_replace", &[Text, Text, Text], Text, replace).compiles(&[1], compile_for_replace).doc(
        r"Replaces the first match, or all with the flag `g`. `\1` stands for a group, and `\&` for the match.",
        r"regexp_replace('a1b22', '\d+', '(\&)', 'g')",
    ),
    fallible("regexp_replace", &[Text, Text, Text, Text], Text, replace).compiles(&[1, 3], compile_for_replace),
    fallible("regexp_split_to_array", &[Text, Text], TextArray, split)
        .compiles(&[1], compile)
        .doc("Splits at each match. Takes optional flags.", r"regexp_split_to_array('a, b,c', ',\s*')"),
    fallible("regexp_split_to_array", &[Text, Text, Text], TextArray, split).compiles(&[1, 2], compile),
];

fn compile_like(call: &Call) -> Result<Compiled, Error> {
    Like::new(call.text(1), call.text_or(2, "\\"), |character| character).map(Compiled::Like)
}

fn compile_ilike(call: &Call) -> Result<Compiled, Error> {
    Like::new(call.text(1), call.text_or(2, "\\"), lower_char).map(Compiled::Like)
}

fn compile_similar(call: &Call) -> Result<Compiled, Error> {
    similar(call.text(1), call.text_or(2, "\\")).map(Compiled::Regex)
}

/// The flags are the only text after the pattern.
fn compile(call: &Call) -> Result<Compiled, Error> {
    let flags = call.arguments.iter().skip(2).copied().find_map(Value::as_text);
    Regex::new(call.text(1), flags.unwrap_or_default()).map(Compiled::Regex)
}

fn compile_ignoring_case(call: &Call) -> Result<Compiled, Error> {
    Regex::new(call.text(1), "i").map(Compiled::Regex)
}

fn compile_for_replace(call: &Call) -> Result<Compiled, Error> {
    Regex::new(call.text(1), &call.text(3).replace('g', "")).map(Compiled::Regex)
}

fn like(call: &Call) -> Outcome {
    let Some(Compiled::Like(pattern)) = call.compiled else { return Err(Error::mismatch()) };
    boolean(pattern.matches(call.text(0))?)
}

fn ilike(call: &Call) -> Outcome {
    let Some(Compiled::Like(pattern)) = call.compiled else { return Err(Error::mismatch()) };
    boolean(pattern.matches(&lower(call.text(0)))?)
}

fn regex<'a>(call: &Call<'a>) -> Result<&'a Regex, Error> {
    if let Some(Compiled::Regex(regex)) = call.compiled { Ok(regex) } else { Err(Error::mismatch()) }
}

/// Begins a search at the position in the third argument, if that is a number.
fn search<'a>(call: &'a Call) -> Result<Search<'a>, Error> {
    let (input, position) = (call.text(0), call.int_or(2, 1));
    if position < 1 {
        return Err(Error::new("the position to start at counts from 1"));
    }
    let start = (0..=input.len()).filter(|at| input.is_char_boundary(*at)).nth(clamped(position - 1));
    regex(call)?.search(input, start.unwrap_or(usize::MAX))
}

fn group(call: &Call, search: &Search, number: usize) -> Value {
    search.group(number).map_or(Value::Null, |range| Value::text(&call.text(0)[range]))
}

fn is_match(call: &Call) -> Outcome {
    boolean(regex(call)?.matches(call.text(0))?)
}

fn is_no_match(call: &Call) -> Outcome {
    boolean(!regex(call)?.matches(call.text(0))?)
}

fn substring(call: &Call) -> Outcome {
    let mut search = search(call)?;
    search.next_match()?;
    Ok(group(call, &search, regex(call)?.groups.min(1)))
}

fn groups(call: &Call) -> Outcome {
    let (mut search, last) = (search(call)?, regex(call)?.groups);
    if search.next_match()?.is_none() {
        return Ok(Value::Null);
    }
    check_size((1..=last).filter_map(|number| search.group(number)).map(|range| range.len()).sum())?;
    array(&mut (last.min(1)..=last).map(|number| group(call, &search, number)))
}

fn nth_match(call: &Call) -> Outcome {
    let (mut search, which, number) = (search(call)?, call.int_or(3, 1), call.int(5));
    if which < 1 || number < 0 {
        return Err(Error::new("regexp_substr counts matches and groups from 1"));
    }
    for _ in 0..which {
        if search.next_match()?.is_none() {
            break;
        }
    }
    // In PostgreSQL, the group 1 of a pattern without groups is the whole match.
    let can_be_whole = number == 1 && !call.text(4).contains('j');
    Ok(group(call, &search, if can_be_whole { regex(call)?.groups.min(1) } else { clamped(number) }))
}

fn count_matches(call: &Call) -> Outcome {
    let (mut search, mut matches) = (search(call)?, 0);
    while search.next_match()?.is_some() {
        matches += 1;
    }
    count(matches)
}

fn replace(call: &Call) -> Outcome {
    let (input, mut search, mut out, mut copied) = (call.text(0), search(call)?, String::new(), 0);
    while let Some(found) = search.next_match()? {
        append(&mut out, &input[copied..found.start])?;
        copied = found.end;
        let group = |number: u8| search.group(number.into()).map_or("", |range| &input[range]);
        let mut rest = call.text(2);
        while let Some((plain, escape)) = rest.split_once('\\') {
            let (inserted, length) = match escape.bytes().next() {
                Some(digit @ b'1'..=b'9') => (group(digit - b'0'), 1),
                Some(b'&') => (group(0), 1),
                other => ("\\", usize::from(other == Some(b'\\'))),
            };
            append(&mut out, plain)?;
            append(&mut out, inserted)?;
            rest = &escape[length..];
        }
        append(&mut out, rest)?;
        if !call.text(3).contains('g') {
            break;
        }
    }
    append(&mut out, &input[copied..])?;
    text(&out)
}

fn split(call: &Call) -> Outcome {
    let (input, mut search, mut parts, mut start) = (call.text(0), search(call)?, Vec::new(), 0);
    while let Some(found) = search.next_match()? {
        // An empty match does not split at either end, or right after another match.
        if found.start < input.len() && found.end > start {
            parts.push(Value::text(&input[start..found.start]));
            check_elements(parts.len() + 1)?;
            start = found.end;
        }
    }
    parts.push(Value::text(&input[start..]));
    Ok(Value::array(parts))
}
