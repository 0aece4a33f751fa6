//! Reads the text of an Avro schema into a tree. As in Java, the text can have comments.

use crate::SchemaError;
use crate::json_tree::Tree;

pub(super) fn parse(text: &str) -> Result<Tree, SchemaError> {
    Tree::parse(&without_comments(text), number)
}

/// Reads a number as Java's Avro does: an integer keeps all its digits, and any other number becomes a double.
fn number(text: &str) -> Tree {
    if text.contains(['.', 'e', 'E']) {
        return Tree::Double(text.parse().unwrap_or(f64::NAN));
    }
    Tree::Number(if text == "-0" { "0" } else { text }.to_owned())
}

/// Replaces comments with spaces, so that the offsets in errors stay right.
fn without_comments(text: &str) -> Vec<u8> {
    let (mut plain, mut rest, mut is_in_string) = (Vec::with_capacity(text.len()), text.as_bytes(), false);
    loop {
        let comment = match rest {
            [b'/', b'/', ..] if !is_in_string => rest.iter().position(|it| b"\r\n".contains(it)).or(Some(rest.len())),
            [b'/', b'*', after @ ..] if !is_in_string => match after.windows(2).position(|it| it == b"*/") {
                Some(length) => Some(length + 4),
                None => return [&plain, rest].concat(),
            },
            _ => None,
        };
        let is_escape = is_in_string && rest.starts_with(b"\\");
        let Some(token) = rest.split_off(..comment.unwrap_or(1 + usize::from(is_escape))) else {
            return [&plain, rest].concat();
        };
        is_in_string ^= token == b"\"";
        match comment {
            // The line breaks stay, so that an error has its line.
            Some(_) => plain.extend(token.iter().map(|byte| if *byte == b'\n' { b'\n' } else { b' ' })),
            None => plain.extend_from_slice(token),
        }
    }
}
