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
        let trimmed = text.trim().trim_end_matches(';').trim_end();
        let (first, rest) = trimmed.split_once(char::is_whitespace).unwrap_or((trimmed, ""));
        let rest = rest.trim_start();
        match (first.to_ascii_lowercase().as_str(), rest.to_ascii_lowercase().as_str()) {
            ("show" | "list", "tables" | "topics" | "streams") | (r"\d" | r"\dt", "") => Self::ShowTables,
            ("describe" | "desc" | r"\d", name) if !name.is_empty() && !name.contains(char::is_whitespace) => {
                Self::Describe(rest.trim_matches(['"', '`']).to_owned())
            }
            ("explain", _) => Self::Explain(text.replacen(first, &" ".repeat(first.len()), 1)),
            _ => Self::Query,
        }
    }
}

/// The marks that begin and end a part in which a semicolon ends no statement.
const ENCLOSURES: [(&str, &str); 6] = [("--", "\n"), ("/*", "*/"), ("'", "'"), ("\"", "\""), ("`", "`"), ("$$", "$$")];

/// Returns the statements of a text without their semicolons, or `None` if the last one is not complete.
pub(super) fn split(text: &str) -> Option<Vec<&str>> {
    let mut statements = Vec::new();
    let mut start = None;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let position = text.len() - rest.len();
        let enclosure = ENCLOSURES.into_iter().find(|(open, _)| rest.starts_with(open));
        if first == ';' {
            statements.extend(start.take().and_then(|start| text.get(start..position)));
        } else if !first.is_whitespace() && !matches!(enclosure, Some(("--" | "/*", _))) {
            start.get_or_insert(position);
        }
        rest = match enclosure {
            Some(("--", close)) => rest.split_once(close).map_or("", |(_, after)| after),
            Some(("'", _)) if has_escapes(text.get(..position)?) => after_escaped_text(rest.get(1..)?)?,
            Some((open, close)) => rest.strip_prefix(open)?.split_once(close)?.1,
            None => rest.strip_prefix(first)?,
        };
    }
    start.is_none().then_some(statements)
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
        assert_eq!(split("  "), Some(Vec::new()));
        for open in ["SELECT 1", "SELECT 1; SELECT", "SELECT ';", "SELECT 1 -- ;", "SELECT $$;", "/* ;"] {
            assert_eq!(split(open), None, "{open}");
        }
    }

    #[test]
    fn explain_keeps_the_places_of_its_query() {
        assert_eq!(Statement::of(" Explain\nSELECT x"), Statement::Explain("        \nSELECT x".to_owned()));
        assert_eq!(Statement::of("describe `shop.Orders`;"), Statement::Describe("shop.Orders".to_owned()));
        assert_eq!(Statement::of("SHOW  TABLES ;\n"), Statement::ShowTables);
    }
}
