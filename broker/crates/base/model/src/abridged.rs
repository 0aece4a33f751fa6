//! Lists in messages, which must stay short however many items there are.

/// Returns the first `most` items and the number of the others, such as `a, b and 3 more`.
pub fn abridged(items: impl IntoIterator<Item: ToString>, most: usize, separator: &str) -> String {
    let mut items = items.into_iter();
    let first: Vec<_> = items.by_ref().take(most).map(|item| item.to_string()).collect();
    match items.count() {
        0 => first.join(separator),
        more => format!("{} and {more} more", first.join(separator)),
    }
}

#[cfg(test)]
mod tests {
    use super::abridged;

    #[test]
    fn only_the_items_beyond_the_limit_are_counted() {
        assert_eq!(abridged(0..0, 2, ", "), "");
        assert_eq!(abridged(0..2, 2, ", "), "0, 1");
        assert_eq!(abridged(0..5, 2, "; "), "0; 1 and 3 more");
    }
}
