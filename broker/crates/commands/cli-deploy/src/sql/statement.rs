//! Divides a text into statements, and recognizes those that the command answers itself.

/// What a statement asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    ShowTables,
    /// The columns of the table with this name.
    Describe(String),
    /// The plan of this query, which has blanks for `EXPLAIN`, so that the places of errors stay the same.
    Explain(String),
    Query,
}

impl Statement {
    pub fn of(text: &str) -> Self {
        let plain = without_comments(text);
        let trimmed = plain.trim().trim_end_matches(';').trim_end();
        let (first, rest) = trimmed.split_once(char::is_whitespace).unwrap_or((trimmed, ""));
        let rest = rest.trim_start();
        let after_kind = rest.split_once(char::is_whitespace).filter(|(kind, _)| kind.eq_ignore_ascii_case("table"));
        let rest = after_kind.map_or(rest, |(_, name)| name.trim_start());
        match (first.to_ascii_lowercase().as_str(), rest.to_ascii_lowercase().as_str()) {
            ("show" | "list", "tables" | "topics" | "streams") | (r"\d" | r"\dt", "") => Self::ShowTables,
            ("describe" | "desc" | r"\d", name) if !name.is_empty() && !name.contains(char::is_whitespace) => {
                Self::Describe(rest.trim_matches(['"', '`']).to_owned())
            }
            ("explain", _) => Self::Explain(plain.replacen(first, &" ".repeat(first.len()), 1)),
            _ => Self::Query,
        }
    }
}

/// Returns the comment, the quoted text or else the character at a position. `None` means that it is not closed.
fn piece_at(text: &str, position: usize) -> Option<&str> {
    let (before, rest) = text.split_at_checked(position)?;
    let mut characters = rest.chars();
    let after = match characters.next()? {
        '-' if rest.starts_with("--") => rest.split_once('\n').map_or("", |(_, after)| after),
        '/' if rest.starts_with("/*") => after_comment(rest)?,
        '\'' if has_escapes(before) => after_escaped_text(characters.as_str())?,
        quote @ ('\'' | '"' | '`') => characters.as_str().split_once(quote)?.1,
        '$' if let Some(quote) = dollar_quote(rest) => rest.strip_prefix(quote)?.split_once(quote)?.1,
        _ => characters.as_str(),
    };
    rest.get(..rest.len() - after.len())
}

fn is_comment(piece: &str) -> bool {
    piece.starts_with("--") || piece.starts_with("/*")
}

/// Replaces comments by blanks, so that all else keeps its line and its column.
fn without_comments(text: &str) -> String {
    let mut plain = String::new();
    let mut position = 0;
    while let Some(piece) = piece_at(text, position) {
        let blank = |character| if is_comment(piece) && character != '\n' { ' ' } else { character };
        plain.extend(piece.chars().map(blank));
        position += piece.len();
    }
    plain + text.get(position..).unwrap_or_default()
}

/// Returns the statements of a text without their semicolons, or `None` if the last one is not complete.
pub(super) fn split(text: &str) -> Option<Vec<&str>> {
    let mut statements = Vec::new();
    let mut start = None;
    let mut position = 0;
    while position < text.len() {
        let piece = piece_at(text, position)?;
        if piece == ";" {
            statements.extend(start.take().and_then(|start| text.get(start..position)));
        } else if !piece.trim().is_empty() && !is_comment(piece) {
            start.get_or_insert(position);
        }
        position += piece.len();
    }
    start.is_none().then_some(statements)
}

/// Returns what follows the comment with which a text begins. Comments can be nested.
fn after_comment(mut rest: &str) -> Option<&str> {
    let mut depth = 0;
    loop {
        let (change, length) = match rest.get(..2) {
            Some("/*") => (1, 2),
            Some("*/") => (-1, 2),
            _ => (0, rest.chars().next()?.len_utf8()),
        };
        depth += change;
        rest = rest.get(length..)?;
        if depth == 0 {
            return Some(rest);
        }
    }
}

/// Returns the `$$` or `$name$` with which a text begins.
fn dollar_quote(text: &str) -> Option<&str> {
    let (name, _) = text.get(1..)?.split_once('$')?;
    name.chars().all(|it| it.is_alphanumeric() || it == '_').then(|| text.get(..name.len() + 2))?
}

/// Returns true if the quote that follows is that of `E'…'`.
fn has_escapes(before: &str) -> bool {
    before.strip_suffix(['e', 'E']).is_some_and(|before| !before.ends_with(char::is_alphanumeric))
}

fn after_escaped_text(text: &str) -> Option<&str> {
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '\\' => drop(characters.next()),
            '\'' => return Some(characters.as_str()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_semicolon_outside_of_quotes_and_comments_ends_a_statement() {
        assert_eq!(
            split("SELECT ';', \"a;\" -- b;\n/* ; */;;ö; -- end"),
            Some(vec!["SELECT ';', \"a;\" -- b;\n/* ; */", "ö"])
        );
        assert_eq!(split(r"SELECT E'\';', date'\';"), Some(vec![r"SELECT E'\';', date'\'"]));
        assert_eq!(split("SELECT $a$;$$;$a$, $rowtime /* /* */ ; */;").map(|all| all.len()), Some(1));
        assert_eq!(split("  "), Some(Vec::new()));
        for open in ["SELECT 1", "SELECT 1; SELECT", "SELECT ';", "SELECT 1 -- ;", "SELECT $$;", "/* ;"] {
            assert_eq!(split(open), None, "{open}");
        }
    }

    #[test]
    fn explain_keeps_the_places_of_its_query() {
        assert_eq!(Statement::of(" Explain\nSELECT x"), Statement::Explain("        \nSELECT x".to_owned()));
        assert_eq!(Statement::of("describe `shop.Orders`;"), Statement::Describe("shop.Orders".to_owned()));
        assert_eq!(Statement::of("SHOW  TABLES -- all\n;\n"), Statement::ShowTables);
        assert_eq!(Statement::of("/* a */ DESCRIBE TABLE g1 /* b */;"), Statement::Describe("g1".to_owned()));
    }
}
