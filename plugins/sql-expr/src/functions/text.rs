//! Functions on text. Positions count characters from 1, and case follows Unicode's mappings of single characters.

use super::Kind::{Anything, BigInt, Boolean, Int, Text};
use super::call::{Call, Outcome, append, boolean, check_size, clamped, count, integer, text};
use super::{Function, fallible, format, infallible};
use crate::bytes::{find, is_ascii};
use crate::cast::to_text;
use crate::time::Zone;
use crate::{Error, Value};
use std::collections::BTreeMap;
use std::ops::Range;

pub(super) const FUNCTIONS: &[Function] = &[
    fallible("||", &[Text, Text], Text, concatenate).doc("Joins two texts. One side may have another type.", "'gate ' || 7"),
    fallible("||", &[Text, Anything], Text, concatenate).zoned(),
    fallible("||", &[Anything, Text], Text, concatenate).zoned(),
    fallible("concat", &[Anything], Text, |call| join(call.arguments, "", None, call.zone)).variadic().takes_nulls().zoned()
        .doc("Joins the values that are not null.", "concat('UA', NULL, 1545)"),
    fallible("concat_ws", &[Text, Anything], Text, concat_ws).variadic().takes_nulls().zoned()
        .doc("Joins the values that are not null, with the first argument between them.", "concat_ws('-', 'UA', NULL, 1545)"),
    fallible("format", &[Text, Anything], Text, format::format).variadic().takes_nulls().zoned()
        .doc("Puts values in place of `%s`, or quoted in place of `%L`. `%2$s` is the second value, and `%5s` and `%-5s` pad.", "format('%s is %s%% full', 'UA', 80)"),
    infallible("length", &[Text], Int, |call| count(length(call.text(0)))).doc("The number of characters.", "length('Köln')"),
    infallible("octet_length", &[Text], Int, |call| count(call.bytes(0).len())).doc("The number of bytes in UTF-8.", "octet_length('Köln')"),
    infallible("lower", &[Text], Text, |call| in_case(call, false)).doc("Converts to lower case.", "lower('KÖLN')"),
    infallible("upper", &[Text], Text, |call| in_case(call, true)).doc("Converts to upper case.", "upper('Köln')"),
    infallible("initcap", &[Text], Text, initcap).doc("Capitalizes each word.", "initcap('new YORK')"),
    fallible("substring", &[Text, Int, Int], Text, substring).doc("The characters from a position on, or only so many of them.", "substring('Newark' FROM 2 FOR 3)"),
    infallible("substring", &[Text, Int], Text, substring),
    fallible("substr", &[Text, Int, Int], Text, substring),
    infallible("substr", &[Text, Int], Text, substring),
    infallible("left", &[Text, Int], Text, left).doc("The first n characters, or all but the last -n.", "left('Newark', 3)"),
    infallible("right", &[Text, Int], Text, right).doc("The last n characters, or all but the first -n.", "right('Newark', 3)"),
    infallible("strpos", &[Text, Text], Int, strpos).doc("The position of the second text in the first, or 0. Also written `position(b IN a)`.", "strpos('Newark', 'ark')"),
    infallible("starts_with", &[Text, Text], Boolean, starts_with).doc("Whether the first text begins with the second.", "starts_with('Newark', 'New')"),
    infallible("^@", &[Text, Text], Boolean, starts_with),
    fallible("split_part", &[Text, Text, Int], Text, split_part).doc("Splits at a separator, and returns the nth part. A negative n counts from the end.", "split_part('a/b/c', '/', 2)"),
    fallible("replace", &[Text, Text, Text], Text, replace).doc("Replaces each occurrence of the second text by the third.", "replace('a-b-c', '-', '+')"),
    infallible("translate", &[Text, Text, Text], Text, translate).doc("Replaces each character of the second text by the one at its position in the third, or removes it.", "translate('1.234,5', ',.', '.')"),
    fallible("overlay", &[Text, Text, Int, Int], Text, overlay).doc("Replaces characters from a position on.", "overlay('12345678' PLACING '**' FROM 2 FOR 5)"),
    fallible("overlay", &[Text, Text, Int], Text, overlay),
    infallible("btrim", &[Text], Text, btrim).doc("Removes spaces, or the given characters, from both ends. Also written `trim(...)`.", "trim(BOTH '/' FROM '/a/b/')"),
    infallible("btrim", &[Text, Text], Text, btrim),
    infallible("ltrim", &[Text], Text, ltrim).doc("Removes spaces, or the given characters, from the start.", "ltrim('007', '0')"),
    infallible("ltrim", &[Text, Text], Text, ltrim),
    infallible("rtrim", &[Text], Text, rtrim).doc("Removes spaces, or the given characters, from the end.", "rtrim('why?!', '!?')"),
    infallible("rtrim", &[Text, Text], Text, rtrim),
    fallible("lpad", &[Text, Int], Text, |call| pad(call, true)).doc("Fills on the left to a length, with spaces or a text. Cuts a longer text.", "lpad('7', 3, '0')"),
    fallible("lpad", &[Text, Int, Text], Text, |call| pad(call, true)),
    fallible("rpad", &[Text, Int], Text, |call| pad(call, false)).doc("Fills on the right to a length, with spaces or a text. Cuts a longer text.", "rpad('UA', 4, '.')"),
    fallible("rpad", &[Text, Int, Text], Text, |call| pad(call, false)),
    fallible("repeat", &[Text, Int], Text, repeat).doc("Repeats a text.", "repeat('ab', 3)"),
    infallible("reverse", &[Text], Text, |call| text(&String::from_iter(call.text(0).chars().rev()))).doc("Reverses the characters.", "reverse('abc')"),
    infallible("ascii", &[Text], Int, |call| integer(call.text(0).chars().next().map_or(0, u32::from).into())).doc("The code point of the first character.", "ascii('A')"),
    fallible("chr", &[Int], Text, chr).doc("The character with a code point.", "chr(8364)"),
    infallible("to_hex", &[Int], Text, |call| text(&format!("{:x}", call.int(0) as u32))).doc("Writes an integer in hexadecimal.", "to_hex(255)"),
    infallible("to_hex", &[BigInt], Text, |call| text(&format!("{:x}", call.int(0)))),
];

fn length(text: &str) -> usize {
    if is_ascii(text.as_bytes()) { text.len() } else { text.chars().count() }
}

/// Returns the first position of a part, from the byte `at` on.
pub(super) fn find_part(text: &str, mut at: usize, part: &str) -> Option<usize> {
    let (bytes, [first, rest @ ..]) = (text.as_bytes(), part.as_bytes()) else { return Some(at) };
    // The search of the standard library is slow to start, but takes linear time also for a long part.
    if part.len() > 16 {
        return Some(at + text[at..].find(part)?);
    }
    loop {
        at = find(bytes, at, |block| block.equal(*first)) + 1;
        let after = bytes.get(at..)?;
        if rest.is_empty() || after.starts_with(rest) {
            return Some(at - 1);
        }
    }
}

/// Splits a text after a number of characters, or at its end.
pub(super) fn split_after(text: &str, characters: usize) -> (&str, &str) {
    if let Some(parts) = text.split_at_checked(characters.min(text.len()))
        && is_ascii(parts.0.as_bytes())
    {
        return parts;
    }
    text.split_at(text.char_indices().nth(characters).map_or(text.len(), |(at, _)| at))
}

pub(super) fn lower_char(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

pub(super) fn upper_char(character: char) -> char {
    let mut upper = character.to_uppercase();
    let single = match u32::from(character) {
        _ if upper.len() == 1 => upper.next(),
        // Of the letters that Rust expands, only the Greek ones with an iota below also have a single capital.
        code @ 0x1f80..=0x1faf => char::from_u32(code | 8),
        code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => char::from_u32(code + 9),
        _ => None,
    };
    single.unwrap_or(character)
}

pub(super) fn is_letter_or_digit(character: char) -> bool {
    character.is_alphabetic() || character.is_ascii_digit()
}

pub(super) fn lower(text: &str) -> String {
    if text.is_ascii() { text.to_ascii_lowercase() } else { text.chars().map(lower_char).collect() }
}

fn in_case(call: &Call, is_upper: bool) -> Outcome {
    match call.value(0) {
        Value::Text(input) if !input.has_byte(|block| block.beyond_ascii()) => {
            Ok(Value::Text(input.in_ascii_case(is_upper)))
        }
        _ => text(&String::from_iter(call.text(0).chars().map(if is_upper { upper_char } else { lower_char }))),
    }
}

fn initcap(call: &Call) -> Outcome {
    let (mut out, mut in_word) = (String::new(), false);
    for character in call.text(0).chars() {
        out.push(if in_word { lower_char(character) } else { upper_char(character) });
        in_word = is_letter_or_digit(character);
    }
    text(&out)
}

fn concatenate(call: &Call) -> Outcome {
    let mut out = String::with_capacity(call.bytes(0).len() + call.bytes(1).len());
    for value in call.arguments {
        match value {
            // The operator casts its operands, whereas `concat` writes `t` and `f`.
            Value::Boolean(value) => append(&mut out, if *value { "true" } else { "false" })?,
            other => append(&mut out, &to_text(other, call.zone)?)?,
        }
    }
    text(&out)
}

/// Joins values as text. A null is left out, unless `null` gives a text for it.
pub(super) fn join(values: &[&Value], separator: &str, null: Option<&str>, zone: &Zone) -> Outcome {
    let mut out = String::new();
    for (index, value) in values.iter().filter(|value| null.is_some() || !value.is_null()).enumerate() {
        append(&mut out, if index > 0 { separator } else { "" })?;
        match null {
            Some(null) if value.is_null() => append(&mut out, null)?,
            _ => append(&mut out, &to_text(value, zone)?)?,
        }
    }
    text(&out)
}

fn concat_ws(call: &Call) -> Outcome {
    call.value(0).as_text().map_or(Ok(Value::Null), |separator| join(&call.arguments[1..], separator, None, call.zone))
}

/// Returns the positions, from 0, that the start and the optional length of `substring` select.
pub(super) fn selected(call: &Call) -> Result<Range<usize>, Error> {
    let (start, length) = (call.int(1) - 1, call.int_or(2, i64::MAX));
    if length < 0 {
        return Err(Error::new("the length of a substring must not be negative"));
    }
    Ok(clamped(start)..clamped(start.saturating_add(length)))
}

fn substring(call: &Call) -> Outcome {
    let range = selected(call)?;
    text(split_after(split_after(call.text(0), range.start).1, range.len()).0)
}

fn left(call: &Call) -> Outcome {
    let (input, wanted) = (call.text(0), call.int(1));
    text(split_after(input, clamped(if wanted < 0 { length(input) as i64 + wanted } else { wanted })).0)
}

fn right(call: &Call) -> Outcome {
    let (input, wanted) = (call.text(0), call.int(1));
    text(split_after(input, clamped(if wanted < 0 { -wanted } else { length(input) as i64 - wanted })).1)
}

fn strpos(call: &Call) -> Outcome {
    let input = call.text(0);
    count(find_part(input, 0, call.text(1)).map_or(0, |at| length(&input[..at]) + 1))
}

fn starts_with(call: &Call) -> Outcome {
    boolean(call.bytes(0).starts_with(call.bytes(1)))
}

fn split_part(call: &Call) -> Outcome {
    let (input, separator) = (call.text(0), call.text(1));
    let index = match call.int(2) {
        0 => return Err(Error::new("split_part counts from 1, or from -1 at the end, so the position must not be 0")),
        position if separator.is_empty() => return text(if position.abs() == 1 { input } else { "" }),
        position @ 1.. => position - 1,
        position => input.split(separator).count() as i64 + position,
    };
    let start = (0..index).try_fold(0, |at, _| Some(find_part(input, at, separator)? + separator.len()));
    let Some(start) = start.filter(|_| index >= 0) else { return text("") };
    let length = find_part(input, start, separator).unwrap_or(input.len()) - start;
    crate::Text::from_prefix(&input.as_bytes()[start..], length).map(Value::Text).ok_or_else(Error::mismatch)
}

fn replace(call: &Call) -> Outcome {
    let (input, old, new) = (call.text(0), call.text(1), call.text(2));
    if old.is_empty() {
        return text(input);
    }
    let (mut out, mut copied) = (String::with_capacity(input.len()), 0);
    while let Some(at) = find_part(input, copied, old) {
        append(&mut out, &input[copied..at])?;
        append(&mut out, new)?;
        copied = at + old.len();
    }
    append(&mut out, &input[copied..])?;
    text(&out)
}

fn translate(call: &Call) -> Outcome {
    let (mut replacements, mut new) = (BTreeMap::new(), call.text(2).chars());
    for old in call.text(1).chars() {
        replacements.entry(old).or_insert(new.next());
    }
    text(&String::from_iter(call.text(0).chars().filter_map(|it| replacements.get(&it).copied().unwrap_or(Some(it)))))
}

fn overlay(call: &Call) -> Outcome {
    let (input, new, start) = (call.text(0), call.text(1), call.int(2));
    let end = start + call.int_or(3, new.chars().count() as i64);
    if start < 1 || end > i32::MAX.into() {
        return Err(Error::new("the position of overlay is out of range; it counts from 1"));
    }
    let mut out = split_after(input, clamped(start - 1)).0.to_owned() + new;
    append(&mut out, split_after(input, clamped(end - 1)).1)?;
    text(&out)
}

fn is_trimmed(call: &Call) -> impl Fn(char) -> bool {
    let characters = call.text_or(1, " ");
    // Both texts can come from a record, and searching a long one for each character would take quadratic time.
    let sorted = (characters.len() > 64).then(|| {
        let mut sorted = Vec::from_iter(characters.chars());
        sorted.sort_unstable();
        sorted
    });
    move |character| match &sorted {
        Some(sorted) => sorted.binary_search(&character).is_ok(),
        None => characters.contains(character),
    }
}

fn btrim(call: &Call) -> Outcome {
    text(call.text(0).trim_matches(is_trimmed(call)))
}

fn ltrim(call: &Call) -> Outcome {
    text(call.text(0).trim_start_matches(is_trimmed(call)))
}

fn rtrim(call: &Call) -> Outcome {
    text(call.text(0).trim_end_matches(is_trimmed(call)))
}

fn pad(call: &Call, on_left: bool) -> Outcome {
    let (length, filler) = (clamped(call.int(1)), call.text_or(2, " "));
    let kept = split_after(call.text(0), length).0;
    let missing = if filler.is_empty() { 0 } else { length - kept.chars().count() };
    check_size(missing)?;
    let padding = String::from_iter(filler.chars().cycle().take(missing));
    check_size(padding.len() + kept.len())?;
    text(&if on_left { padding + kept } else { kept.to_owned() + &padding })
}

fn repeat(call: &Call) -> Outcome {
    let (input, times) = (call.text(0), clamped(call.int(1)));
    check_size(input.len().saturating_mul(times))?;
    text(&input.repeat(times))
}

fn chr(call: &Call) -> Outcome {
    let character = u32::try_from(call.int(0)).ok().filter(|code| *code > 0).and_then(char::from_u32);
    text(
        character
            .ok_or_else(|| Error::new("the argument of chr is not the code of a character"))?
            .encode_utf8(&mut [0; 4]),
    )
}
