//! A function for queries: `slug('Hello, wide world', 2)` is `hello-wide`.

// If an argument is null, so is the result, unless the parameter is an `Option`. An error rejects the record.
#[millrace::function]
fn slug(title: &str, words: i32) -> Result<String, &'static str> {
    if words < 1 {
        return Err("a slug needs at least one word");
    }
    let all = title.split(|character: char| !character.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    Ok(Vec::from_iter(all.take(words as usize)).join("-").to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slug_has_the_first_words() {
        assert_eq!(slug("Hello, wide world", 2).unwrap(), "hello-wide");
        assert!(slug("Hello", 0).is_err());
    }
}
