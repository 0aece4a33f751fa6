//! Keeps a spreadsheet from taking a text in a CSV file for a formula, a number or a date.
//!
//! Quotes do not prevent that, so the writer puts an apostrophe before such a text, and the reader removes it. Files that
//! are already written depend on these rules.

/// The beginnings of the names of months in English, French, German, Italian, Portuguese and Spanish.
const MONTHS: &str = "abr ago ao apr aug avr dec dez dic déc ene feb fev fév gen giu jan jui jul jun jän lug mag mai mar may \
                      mrz mär nov oct okt ott out sep set";
/// The other letters in numbers and times. They never come first.
const SIGNS: [&str; 7] = ["a", "am", "e", "p", "pm", "t", "z"];
const BOOLEANS: [&str; 8] = ["true", "false", "wahr", "falsch", "vrai", "faux", "verdadero", "falso"];

/// Returns true if a text must get an apostrophe. That includes a text that [`unescape`] would take for an escaped one.
pub fn needs_escape(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    let trimmed = text.trim_matches(|next: char| next.is_whitespace() || next.is_control());
    text.starts_with(['\t', '\r', '\n'])
        || trimmed.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
        || (trimmed.starts_with('#') && (trimmed.ends_with(['!', '?']) || trimmed.eq_ignore_ascii_case("#N/A")))
        || BOOLEANS.iter().any(|word| trimmed.eq_ignore_ascii_case(word))
        || is_number_or_date(trimmed)
}

fn is_number_or_date(text: &str) -> bool {
    let belongs = |(index, word): (usize, &str)| {
        let word = word.to_lowercase();
        (index > 0 && SIGNS.contains(&&*word)) || MONTHS.split(' ').any(|month| word.starts_with(month))
    };
    let words = text.split(|next: char| !next.is_alphabetic() || "年月日".contains(next)).enumerate();
    text.contains(char::is_numeric) && words.filter(|(_, word)| !word.is_empty()).all(belongs)
}

/// Returns a text without the apostrophe that it has got because of [`needs_escape`].
pub fn unescape(text: &str) -> &str {
    text.strip_prefix('\'').filter(|rest| needs_escape(rest)).unwrap_or(text)
}
