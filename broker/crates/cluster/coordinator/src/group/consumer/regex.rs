//! Subscriptions by regular expression.
//!
//! Kafka uses the syntax of RE2, which `syntax` converts to that of the `regex` crate. The expression must match the whole name.
//! Both libraries match in linear time; the size of a compiled expression is limited.

use super::syntax;
use crate::group::types::TopicFilter;
use millrace_metadata::Image;
use millrace_model::IntoOrdered as _;
use regex::{Regex, RegexBuilder};
use std::collections::BTreeSet;

/// The size limit of a compiled expression.
const LARGEST: usize = 1024 * 1024;

/// Compiles an expression that matches whole names.
///
/// # Errors
/// Fails with a message for the client if the expression is invalid.
pub(super) fn compile(expression: &str) -> Result<Regex, String> {
    let plain = syntax::translated(expression)?;
    let build = |text: &str| RegexBuilder::new(text).size_limit(LARGEST).build();
    // It is compiled without the added parentheses first, which could otherwise match an unbalanced one.
    build(&plain).and_then(|_| build(&format!(r"\A(?:{plain})\z"))).map_err(|error| {
        let text = error.to_string();
        // The crate regex has its reason only as the last line of a text.
        text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// Returns the visible topics that match. An invalid expression matches none.
pub(super) fn topics_matching(expression: &str, image: &Image, visible: Option<&dyn TopicFilter>) -> BTreeSet<String> {
    let Ok(regex) = compile(expression) else { return BTreeSet::new() };
    let matching = image.topics().map(|topic| &topic.name).filter(|name| regex.is_match(name));
    matching.filter(|name| visible.is_none_or(|visible| visible.shows(name))).cloned().into_set()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_names_match_and_quotes_are_taken_literally() {
        let matches = |expression: &str, name: &str| compile(expression).unwrap().is_match(name);
        assert!(matches("foo.*", "foobar") && !matches("foo", "foobar") && !matches("bar", "foobar"));
        assert!(matches("a|b", "b") && !matches("a|b", "ab"));
        assert!(matches(r"\Qa.b\E.", "a.bc") && !matches(r"\Qa.b\E.", "axbc"));
        assert!(matches(r"\\Q", r"\Q") && matches(r"\Qa.", "a."));
        assert!(matches(r"(?P<x>t)\d+", "t12"));
    }

    #[test]
    fn invalid_and_too_large_expressions_are_refused_with_a_message() {
        for bad in ["[", "a)(b", "(?=x)", r"\1", "*"] {
            assert!(!compile(bad).unwrap_err().is_empty(), "{bad}");
        }
        assert!(compile(&format!("(({}){{1000}}){{1000}}", "a{1000}")).is_err());
    }
}
