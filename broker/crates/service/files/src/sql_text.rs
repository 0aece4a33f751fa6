//! SQL in a TOML string, which knows the line and the column of each of its characters in the file.

use millrace_config::{FileLocation, Problem};

/// A line and a column in characters, both counted from 1.
type Position = (usize, usize);

/// A query, a declaration of columns or a list of types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlText {
    /// The text. A line break of the file is a line feed in it, however an editor has saved the file.
    pub value: String,
    /// The place of its key.
    pub place: FileLocation,
    /// The string as the file has it, with its quotes.
    literal: String,
    /// The column of its first quote.
    column: usize,
}

impl SqlText {
    /// `literal` must be a valid TOML string that begins in the line of `place`.
    pub(crate) fn new(literal: &str, place: FileLocation, column: usize) -> Self {
        let value = decode(literal, (place.line, column)).0.into_iter().map(|(char, _)| char).collect();
        Self { value, place, literal: literal.to_owned(), column }
    }

    /// Returns a problem at the place in the file of a line and a column of the text, both counted from 1.
    pub fn problem_at(&self, line: usize, column: usize, reason: impl std::fmt::Display) -> Problem {
        let (chars, end) = decode(&self.literal, (self.place.line, self.column));
        let mut in_text = positions(chars.iter().map(|(char, _)| *char), (1, 1));
        let found = in_text.position(|(_, at)| at >= (line, column)).and_then(|index| chars.get(index));
        let (line, column) = found.map_or(end, |(_, in_file)| *in_file);
        Problem { column, ..FileLocation { line, ..self.place.clone() }.problem(reason) }
    }
}

fn positions(chars: impl Iterator<Item = char>, start: Position) -> impl Iterator<Item = (char, Position)> {
    chars.scan(start, |next, char| {
        let at = *next;
        *next = if char == '\n' { (at.0 + 1, 1) } else { (at.0, at.1 + 1) };
        Some((char, at))
    })
}

/// Returns the characters of a TOML string with their positions, and the position of its closing quotes.
fn decode(literal: &str, start: Position) -> (Vec<(char, Position)>, Position) {
    let quotes = if literal.starts_with("\"\"\"") || literal.starts_with("'''") { 3 } else { 1 };
    // TOML allows a carriage return only before a line feed.
    let mut inner = Vec::from_iter(positions(literal.chars().filter(|char| *char != '\r'), start).skip(quotes));
    let end = inner.drain(inner.len().saturating_sub(quotes)..).next().map_or(start, |(_, at)| at);
    let (mut rest, mut decoded) = (inner.into_iter().peekable(), Vec::new());
    rest.next_if(|(char, _)| *char == '\n');
    while let Some((char, at)) = rest.next() {
        if char != '\\' || literal.starts_with('\'') {
            decoded.push((char, at));
        } else if rest.peek().is_some_and(|(next, _)| next.is_ascii_whitespace()) {
            while rest.next_if(|(next, _)| next.is_ascii_whitespace()).is_some() {}
        } else {
            decoded.extend(unescape(rest.by_ref().map(|(char, _)| char)).map(|char| (char, at)));
        }
    }
    (decoded, end)
}

/// Reads what follows a backslash.
fn unescape(mut rest: impl Iterator<Item = char>) -> Option<char> {
    let digits = match rest.next()? {
        'b' => return Some('\u{8}'),
        'e' => return Some('\u{1b}'),
        'f' => return Some('\u{c}'),
        'n' => return Some('\n'),
        'r' => return Some('\r'),
        't' => return Some('\t'),
        'x' => 2,
        'u' => 4,
        'U' => 8,
        other => return Some(other),
    };
    char::from_u32(u32::from_str_radix(&String::from_iter(rest.take(digits)), 16).ok()?)
}

#[cfg(test)]
mod tests {
    use crate::TopicFile;
    use crate::document::text_at;

    /// Returns the line and the column of the question mark.
    fn mark(text: &str) -> (usize, usize) {
        let before = text.split_once('?').unwrap().0;
        (before.split('\n').count(), before.rsplit('\n').next().unwrap().chars().count() + 1)
    }

    #[test]
    fn a_place_in_a_query_is_found_in_every_form_of_string_and_of_file() {
        for literal in [
            "'é\\n ?'",
            r#""\"é\" \u00e9\U0001F600\\\n\t\r\n ?""#,
            "'''\nSELECT '\\'\n\n  é ? ''''",
            "\"\"\"a \\  \n\n   b\\n c\n \"\"é ?\"\"\"\"\"",
            "\"\"\"\n\n?\n\"\"\"",
        ] {
            let file = format!("topic.query = {literal}\ntopic.name = 'a'\n");
            for saved in [file.clone(), format!("# é\n{file}").replace('\n', "\r\n")] {
                let text = TopicFile::parse("a.toml", &saved).unwrap().query.unwrap().query.text;
                assert_eq!(Some(&text.value), text_at(&file, "topic", "query").as_ref());
                let (line, column) = mark(&text.value);
                let problem = text.problem_at(line, column, "wrong");
                assert_eq!((problem.place.line, problem.column), mark(&saved), "{saved}");
            }
        }
    }
}
