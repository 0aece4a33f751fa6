//! Quoting for SQL. The results mean the same in every `sql_mode`.

/// The most characters of the name of a database, a table or a column.
pub const LONGEST_NAME: usize = 64;

/// Returns a name as a quoted identifier.
pub fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns names as quoted identifiers that are separated by commas.
pub fn identifiers(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    list(names.into_iter().map(|name| identifier(name.as_ref())))
}

/// Returns the quoted name of a table in a database.
pub fn table(database: &str, name: &str) -> String {
    format!("{}.{}", identifier(database), identifier(name))
}

/// Returns a text as a string constant.
pub fn literal(text: &str) -> String {
    // `NO_BACKSLASH_ESCAPES` changes the meaning of a backslash.
    if text.contains(['\\', '\0']) {
        return format!("_utf8mb4 {}", bytes_literal(text.as_bytes()));
    }
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns bytes as a binary string constant.
pub fn bytes_literal(bytes: &[u8]) -> String {
    format!("X'{}'", hex::encode(bytes))
}

/// Separates pieces of SQL by commas.
pub fn list(pieces: impl IntoIterator<Item = String>) -> String {
    pieces.into_iter().collect::<Vec<_>>().join(", ")
}

/// Returns true if a database, a table or a column can have this name.
pub fn is_valid_name(name: &str) -> bool {
    let has_valid_characters = name.chars().all(|character| ('\u{1}'..='\u{ffff}').contains(&character));
    (1..=LONGEST_NAME).contains(&name.chars().count()) && has_valid_characters && !name.ends_with(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_backslashes_cannot_end_a_name_or_a_text() {
        assert_eq!(identifiers(["a`; --", "c"]), "`a``; --`, `c`");
        assert_eq!(literal("'; --"), "'''; --'");
        assert_eq!(literal("\\'"), "_utf8mb4 X'5c27'");
    }
}
