//! Finds out whether a filter computes with the placeholder of an unavailable value.
//!
//! The filter also gets the value with objects in the places of the placeholders. If it only copies or removes them, the results are the same.
//! `guards.rs` finds the filters whose results are the same by chance.

use std::ops::Range;
use toolkit::{Kind, Scanner, ValueError};

/// The text in the names of a stand-in, and in its last value. So a filter that only takes the values still has it.
pub const MARK: &[u8] = b"__stand_in";
/// What a stand-in has before and after its placeholder. It differs from every placeholder in its type or in its length.
const AROUND: [&[u8]; 2] = [br#"{"__stand_in":"#, br#","__stand_in_end":"__stand_in"}"#];

/// Returns a text with a stand-in for each placeholder, or `None` if it has none. Fails if it is not JSON.
pub fn with_stand_ins(text: &[u8]) -> Result<Option<Vec<u8>>, ValueError> {
    let (mut out, mut copied) = (Vec::new(), 0);
    for place in places(text)? {
        out.extend([&text[copied..place.start], AROUND[0], &text[place.clone()], AROUND[1]].concat());
        copied = place.end;
    }
    Ok((copied > 0).then(|| [&out, &text[copied..]].concat()))
}

/// Returns a result with the placeholders in the places of their stand-ins.
pub fn without_stand_ins(text: &[u8]) -> Result<Vec<u8>, ValueError> {
    let (mut out, mut copied) = (Vec::new(), 0);
    for place in places(text)? {
        if let Some(before) = text[copied..place.start].strip_suffix(AROUND[0])
            && text[place.end..].starts_with(AROUND[1])
        {
            out.extend([before, &text[place.clone()]].concat());
            copied = place.end + AROUND[1].len();
        }
    }
    Ok([&out, &text[copied..]].concat())
}

fn places(text: &[u8]) -> Result<Vec<Range<usize>>, ValueError> {
    let (mut scanner, mut places) = (Scanner::new(text)?, Vec::new());
    find(&mut scanner, &mut places)?;
    scanner.end().map(|()| places)
}

fn find(scanner: &mut Scanner, places: &mut Vec<Range<usize>>) -> Result<(), ValueError> {
    match (scanner.kind()?, scanner.offset()) {
        (_, start) if scanner.is_at_unavailable() => places.push(start..start + scanner.value()?.text.len()),
        (kind @ (Kind::Object | Kind::Array), _) => {
            scanner.enter()?;
            while if kind == Kind::Object { scanner.next_field()?.is_some() } else { scanner.next_element()? } {
                find(scanner, places)?;
            }
        }
        _ => scanner.skip()?,
    }
    Ok(())
}
