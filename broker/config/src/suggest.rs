//! Suggestions for misspelled names.

/// Returns the known name that is most similar to `name`, if at most a third of the letters differ.
pub fn nearest<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let limit = (name.chars().count() / 3).max(1);
    let plain = |text: &str| text.replace('_', "-").to_lowercase();
    let name = plain(name);
    let all = known.into_iter().map(|known| (distance(&name, &plain(known)), known));
    all.filter(|(distance, _)| *distance <= limit).min().map(|(_, known)| known)
}

/// Returns `; did you mean NAME?`, or an empty string if no known name is similar.
pub fn did_you_mean<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> String {
    nearest(name, known).map(|near| format!("; did you mean {near}?")).unwrap_or_default()
}

/// Returns the number of letters that must be replaced, added or removed to turn one word into the other.
fn distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, left) in a.chars().enumerate() {
        let mut next = vec![i + 1];
        for (j, right) in b.iter().enumerate() {
            let replaced = row.get(j).copied().unwrap_or_default() + usize::from(left != *right);
            let removed = row.get(j + 1).copied().unwrap_or_default() + 1;
            let added = next.last().copied().unwrap_or_default() + 1;
            next.push(replaced.min(removed).min(added));
        }
        row = next;
    }
    row.last().copied().unwrap_or_default()
}
