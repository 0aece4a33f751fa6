//! Completes the word before the cursor of the shell.

use super::tables;
use millrace_cli_base::client::Client;
use std::collections::BTreeSet;

/// Maximum number of tables whose columns are fetched for one completion.
const MAX_TABLES: usize = 8;

const KEYWORDS: &str = "AND APPLY_CHANGES AS ASOF BETWEEN BY CASE CAST CROSS CUBE CUMULATE DESC DESCRIBE DISTINCT ELSE END \
    EXCEPT EXISTS EXPLAIN FILTER FROM FULL GROUP HAVING HOP IN INTERSECT INTERVAL IS JOIN LATERAL LEFT LIKE LIMIT NOT NULL \
    OFFSET ON OR ORDER OVER PARTITION QUALIFY RIGHT ROLLUP SELECT SESSION SHOW TABLES THEN TUMBLE UNION UNNEST USING WHEN \
    WHERE WITH";

/// The words after which only a table can stand.
const BEFORE_TABLE: [&str; 4] = ["FROM", "JOIN", "DESCRIBE", r"\d"];

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn is_in_topic(character: char) -> bool {
    is_in_word(character) || matches!(character, '.' | '-')
}

/// Returns where the word before the cursor begins, and what can replace it. A broker that does not answer adds nothing.
pub(super) fn complete(client: &Client, line: &str, cursor: usize) -> (usize, Vec<String>) {
    let before = line.get(..cursor).unwrap_or_default();
    let before_topic = before.trim_end_matches(is_in_topic);
    let previous = before_topic.split_whitespace().next_back().unwrap_or_default();
    let expects_table = BEFORE_TABLE.iter().any(|word| word.eq_ignore_ascii_case(previous));
    let start = if expects_table { before_topic.len() } else { before.trim_end_matches(is_in_word).len() };
    let typed = before.get(start..).unwrap_or_default().to_lowercase();

    // Each candidate has a name, and the form in which a query must write that.
    let mut candidates = Vec::new();
    let tables = tables::list(client).unwrap_or_default();
    if expects_table {
        candidates.extend(tables.into_iter().map(|table| (table.name, table.identifier)));
    } else {
        let words: BTreeSet<_> = line.split(|character| !is_in_topic(character)).collect();
        for table in tables.iter().filter(|table| words.contains(table.name.as_str())).take(MAX_TABLES) {
            let Ok(known) = tables::columns(client, &table.name) else { continue };
            candidates.extend(known.columns.into_iter().chain(known.record_columns).map(|it| (it.name, it.identifier)));
        }
        if !before.get(..start).is_some_and(|before| before.ends_with('.')) {
            let functions = sql_expr::functions::all().chain(sql_expr::functions::FOREIGN);
            let functions = functions.map(|it| it.name).filter(|name| name.chars().all(is_in_word));
            candidates.extend(KEYWORDS.split_whitespace().chain(functions).map(|it| (it.to_owned(), it.to_owned())));
        }
    }
    // Producers choose the names of fields, so these must not reach the terminal with control characters.
    candidates.retain(|(name, _)| name.to_lowercase().starts_with(&typed) && !name.contains(char::is_control));
    let written: BTreeSet<_> = candidates.into_iter().map(|(_, written)| written).collect();
    (start, written.into_iter().collect())
}
