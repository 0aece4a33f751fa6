//! The lists that include and exclude tables and columns.

use regex_lite::{Regex, RegexBuilder};
use serde::Deserialize;

/// Regular expressions for whole names.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Patterns(Vec<Regex>);

impl Patterns {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(name))
    }

    /// Returns true if a name passes two lists. An empty one includes all names.
    pub fn admit(name: &str, included: &Self, excluded: &Self) -> bool {
        (included.0.is_empty() || included.matches(name)) && !excluded.matches(name)
    }
}

impl TryFrom<Vec<String>> for Patterns {
    type Error = String;

    fn try_from(patterns: Vec<String>) -> Result<Self, String> {
        let compile = |pattern: &String| {
            let regex = RegexBuilder::new(&format!("^(?:{pattern})$")).case_insensitive(true).build();
            regex.map_err(|error| {
                format!("`{pattern}` is no regular expression ({error}); write one like public.orders")
            })
        };
        patterns.iter().map(compile).collect::<Result<_, _>>().map(Self)
    }
}
