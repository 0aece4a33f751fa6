//! Recognizes valid SQL that the parser lacks, in a query that does not parse.

use crate::SqlError;
use sqlparser::tokenizer::TokenWithSpan;

/// The tokens of each form, its name, and what to do instead. `|` separates alternatives. `…` skips tokens within the
/// same parentheses, but no `THEN`.
const FORMS: [(&str, &str, &str); 21] = [
    (
        "MATCH_RECOGNIZE (",
        "MATCH_RECOGNIZE",
        "compare a row with earlier ones by lag(…) OVER, or write an aggregate plugin",
    ),
    ("TIMECOL =>", "a named argument", "write TUMBLE(TABLE topic, DESCRIPTOR(time), INTERVAL '1' HOUR)"),
    ("JSON_OBJECT ( … UNIQUE", "UNIQUE KEYS in JSON_OBJECT", "leave it out; the last value of a name counts"),
    ("JSON_OBJECT|JSON_ARRAY ( … FORMAT JSON", "FORMAT JSON", "cast the value to JSON"),
    ("JSON_ARRAY ( SELECT|WITH", "JSON_ARRAY of a subquery", "write (SELECT json_arrayagg(value) FROM …)"),
    ("SELECT FROM", "SELECT without columns", "select a constant such as 1"),
    ("JSON_OBJECTAGG (", "JSON_OBJECTAGG", "write jsonb_object_agg(name, value)"),
    (
        "JSON_VALUE ( … ON EMPTY|ERROR",
        "ON EMPTY or ON ERROR in JSON_VALUE",
        "both give null, so write coalesce(json_value(value, path), default)",
    ),
    ("JSON_QUERY (", "JSON_QUERY", "write value::jsonb #> '{items,0}', and jsonb_build_array(…) for a wrapper"),
    ("JSON_EXISTS (", "JSON_EXISTS", "write value::jsonb #> '{items,0}' IS NOT NULL"),
    ("CAST|TRY_CAST ( … AS … NULL", "NULL or NOT NULL in a type", "leave it out"),
    ("WHEN … ,", "a list after WHEN", "write CASE WHEN value IN (1, 2) THEN …"),
    ("IGNORE NULLS )|ORDER", "IGNORE NULLS", "after an aggregate, write FILTER (WHERE value IS NOT NULL)"),
    ("POSITION ( … IN … FROM", "FROM in POSITION", "write locate(part, text, start)"),
    (
        "BETWEEN SYMMETRIC|ASYMMETRIC",
        "BETWEEN SYMMETRIC or ASYMMETRIC",
        "write BETWEEN a AND b, or BETWEEN least(a, b) AND greatest(a, b)",
    ),
    ("GROUP BY DISTINCT", "GROUP BY DISTINCT", "name each set once in GROUPING SETS (…)"),
    ("USING <|>", "USING in ORDER BY", "write ASC or DESC"),
    ("ROWS FROM (", "ROWS FROM", "join several UNNEST(…) WITH ORDINALITY by their numbers"),
    ("AT LOCAL", "AT LOCAL", "cast to TIMESTAMP or TIMESTAMPTZ, which uses the zone of the query"),
    ("(|, VARIADIC", "VARIADIC", "list the arguments, or use array_to_string"),
    ("SUBSTRING ( … SIMILAR", "SIMILAR in SUBSTRING", "write substring(text FROM 'regular expression')"),
];

/// Returns the error for the first of these forms among the tokens.
pub(super) fn unsupported(tokens: &[TokenWithSpan]) -> Option<SqlError> {
    let words: Vec<_> = tokens.iter().map(|token| token.to_string().to_uppercase()).collect();
    let patterns = FORMS.map(|(pattern, ..)| pattern.split(' ').collect::<Vec<_>>());
    tokens.iter().enumerate().find_map(|(at, token)| {
        let rest = words.get(at..)?;
        let (_, (_, name, advice)) = patterns.iter().zip(FORMS).find(|(pattern, _)| begins_with(rest, pattern))?;
        Some(SqlError::at(token.span, format!("{name} is not supported; {advice}")))
    })
}

fn begins_with(words: &[String], pattern: &[&str]) -> bool {
    match (pattern, words) {
        ([], _) => true,
        (["…", pattern @ ..], _) => find(words, pattern),
        ([choices, pattern @ ..], [word, words @ ..]) => {
            choices.split('|').any(|it| it == word) && begins_with(words, pattern)
        }
        (_, []) => false,
    }
}

/// Returns true if the pattern follows a `…` in these words.
fn find(mut words: &[String], pattern: &[&str]) -> bool {
    let mut depth = 0;
    while let [word, rest @ ..] = words {
        match word.as_str() {
            _ if depth == 0 && begins_with(words, pattern) => return true,
            ")" | "]" | "THEN" if depth == 0 => break,
            "(" | "[" => depth += 1,
            ")" | "]" => depth -= 1,
            _ => {}
        }
        words = rest;
    }
    false
}
