//! Cells of CSV (RFC 4180) that a spreadsheet does not run as formulas.

use millrace_cli_base::output::printable;

/// A spreadsheet that splits at semicolons or tabs ignores the quotes, so a cell can also begin after these.
const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];

/// Returns a text as a cell. The empty text has quotes, which tell it from null.
pub(super) fn cell(text: &str) -> String {
    let mut cell = String::from(if text.starts_with(['\t', '\r', '\n']) { "'" } else { "" });
    for part in text.split_inclusive(SEPARATORS) {
        cell.extend(is_formula(part.trim_end_matches(SEPARATORS)).then_some('\''));
        cell.push_str(part);
    }
    match cell.is_empty() || cell.contains(SEPARATORS) || cell.contains([',', '"']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    }
}

fn is_formula(text: &str) -> bool {
    let is_hidden = |char: char| !char.is_ascii_graphic() && !printable(&char.to_string()).starts_with(char);
    let visible = text.trim_start_matches(|char: char| char == '"' || char.is_whitespace() || is_hidden(char));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    visible.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        && !text.strip_prefix('-').is_some_and(|number| number.splitn(2, '.').all(is_digits))
}

#[cfg(test)]
mod tests {
    #[test]
    fn formulas_get_an_apostrophe_and_negative_numbers_do_not() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            (" \u{200b}＠a", "' \u{200b}＠a"),
            ("-1+1", "'-1+1"),
            ("-12.50", "-12.50"),
            ("a;\"=b\n-1", "\"a;'\"\"=b\n-1\""),
            ("\ta", "\"'\ta\""),
            ("", "\"\""),
        ] {
            assert_eq!(super::cell(text), expected);
        }
    }
}
