//! Quoting for SQL.

/// The most bytes of a name. PostgreSQL truncates a longer one silently.
pub const LONGEST_NAME: usize = 63;

/// Returns a name as a quoted identifier.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns names as quoted identifiers that are separated by commas.
pub fn identifiers(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    list(names.into_iter().map(|name| identifier(name.as_ref())))
}

/// Returns a text as a string constant. Its meaning does not depend on `standard_conforming_strings`.
pub fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Separates pieces of SQL by commas.
pub fn list(pieces: impl IntoIterator<Item = String>) -> String {
    pieces.into_iter().collect::<Vec<_>>().join(", ")
}

/// Returns true if PostgreSQL keeps the name as it is.
pub fn is_valid_name(name: &str) -> bool {
    (1..=LONGEST_NAME).contains(&name.len()) && !name.contains('\0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_backslashes_cannot_end_a_name_or_a_text() {
        assert_eq!(identifiers(["a\"; drop table b; --", "c"]), r#""a""; drop table b; --", "c""#);
        assert_eq!(literal(r"\'; --"), r"E'\\''; --'");
    }
}
