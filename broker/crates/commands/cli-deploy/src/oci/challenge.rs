//! The header `WWW-Authenticate` (RFC 9110, section 11.6.1), with which a registry says how to log in.

use std::collections::BTreeMap;

/// A way to log in.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    /// Each request carries the password.
    Basic,
    /// Each request carries a token. The parameters `realm`, `service` and `scope` say how to get it.
    Bearer(BTreeMap<String, String>),
}

impl Challenge {
    /// Chooses among the challenges in a header. It prefers a token, which also anonymous clients can get.
    pub fn choose(header: &str) -> Option<Self> {
        let mut offered: Vec<(String, BTreeMap<String, String>)> = Vec::new();
        for item in items(header) {
            let (before, value) = item.split_once('=').map_or((item.as_str(), None), |(it, value)| (it, Some(value)));
            // The first parameter of a challenge follows its scheme without a comma.
            let mut words = before.split_whitespace().map(str::to_ascii_lowercase);
            let parameter = value.and_then(|value| Some((words.next_back()?, value.trim().to_owned())));
            offered.extend(words.next().map(|scheme| (scheme, BTreeMap::new())));
            if let Some((_, parameters)) = offered.last_mut() {
                parameters.extend(parameter);
            }
        }
        let basic = offered.iter().any(|(scheme, _)| scheme == "basic").then_some(Self::Basic);
        let bearer = offered.into_iter().find(|(scheme, _)| scheme == "bearer");
        bearer.map(|(_, parameters)| Self::Bearer(parameters)).or(basic)
    }
}

/// Splits a header at the commas that are not quoted, and removes the quotes.
fn items(header: &str) -> Vec<String> {
    let mut items = Vec::new();
    let mut item = String::new();
    let mut is_quoted = false;
    let mut chars = header.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => item.extend(chars.next()),
            ',' if !is_quoted => items.push(std::mem::take(&mut item)),
            other => item.push(other),
        }
    }
    items.push(item);
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_preferred_and_its_parameters_may_contain_commas() {
        let header = r#"Basic realm="a", BEARER Realm="https://a/t?b=c",service=d, scope="repository:\"e:pull,push""#;
        let expected = [("realm", "https://a/t?b=c"), ("service", "d"), ("scope", "repository:\"e:pull,push")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(Challenge::choose(header), Some(Challenge::Bearer(expected.into())));
        assert_eq!(Challenge::choose("Negotiate, Basic"), Some(Challenge::Basic));
        assert_eq!([Challenge::choose("Negotiate"), Challenge::choose("")], [None, None]);
    }
}
