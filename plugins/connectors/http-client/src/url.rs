//! Absolute HTTP URLs (RFC 3986).

use fluent_uri::{Uri, UriRef};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt;

/// The most bytes of a URL. Servers commonly refuse longer ones.
const LONGEST: usize = 8192;
// The bytes that are encoded in a parameter, before the query, and in the query.
const IN_PARAMETER: AsciiSet = without(NON_ALPHANUMERIC, b"-._~");
const BEFORE_QUERY: AsciiSet = without(&IN_PARAMETER, b"%:/@!$&'()*+,;=[]");
const IN_QUERY: AsciiSet = without(&IN_PARAMETER, b"%:/@!$&'()*+,;=?");

/// A URL with the scheme `http` or `https`, a host, and neither credentials nor a fragment.
///
/// It is displayed without its query, which may contain a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url(Uri<String>);

impl Url {
    /// Parses an absolute URL.
    ///
    /// # Errors
    /// Fails with the reason, which does not repeat the URL.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        Self::checked(Uri::parse(escaped(text)).map_err(|_| "it is not a URL such as https://example.com/path")?)
    }

    /// Returns the target of a link in the response to this URL.
    ///
    /// # Errors
    /// Fails like [`Self::parse`].
    pub fn join(&self, link: &str) -> Result<Self, &'static str> {
        let link = UriRef::parse(escaped(link)).map_err(|_| "it is not a URL")?;
        Self::checked(link.resolve_against(&self.0).map_err(|_| "it is not a URL")?)
    }

    fn checked(uri: Uri<String>) -> Result<Self, &'static str> {
        let has_scheme = matches!(uri.scheme().as_str(), "http" | "https");
        match uri.authority().filter(|authority| has_scheme && !authority.host().is_empty()) {
            None => Err("it does not begin with http:// or https:// and a host"),
            Some(authority) if authority.has_userinfo() => {
                Err("it contains credentials, which belong in `connection.user` and `connection.password`")
            }
            Some(authority) if authority.port_to_u16().is_err() => Err("its port is above 65535"),
            Some(_) if uri.as_str().len() > LONGEST => Err("it has more than 8192 bytes"),
            Some(_) => Ok(Self(uri)),
        }
    }

    /// Returns this URL with a query parameter, which replaces those of the same name.
    ///
    /// # Errors
    /// Fails if the URL becomes too long.
    pub fn with_parameter(&self, name: &str, value: &str) -> Result<Self, &'static str> {
        let name = percent_encoded(name);
        let query = self.0.query().map_or("", |query| query.as_str());
        let others = query.split('&').filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(&name));
        let others: String = others.flat_map(|pair| [pair, "&"]).collect();
        Self::parse(&format!("{self}?{others}{name}={}", percent_encoded(value)))
    }

    /// Returns true if both URLs have the same scheme, host and port (RFC 6454).
    pub fn has_origin_of(&self, other: &Self) -> bool {
        self.origin() == other.origin()
    }

    fn origin(&self) -> Option<(&str, String, u16)> {
        let (scheme, authority) = (self.0.scheme().as_str(), self.0.authority()?);
        let port = authority.port_to_u16().ok()?.unwrap_or(if scheme == "https" { 443 } else { 80 });
        Some((scheme, authority.host().to_ascii_lowercase(), port))
    }

    /// Returns the whole URL.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str().split('?').next().unwrap_or_default())
    }
}

/// Encodes all bytes of a text that could have a meaning in a URL.
pub fn percent_encoded(text: &str) -> String {
    utf8_percent_encode(text, &IN_PARAMETER).collect()
}

/// Removes the fragment, and encodes the bytes that people and servers write although RFC 3986 forbids them, as in
/// `?page[size]=5`. Brackets remain before the query, where they enclose an IPv6 address.
fn escaped(text: &str) -> String {
    let text = text.trim().split('#').next().unwrap_or_default();
    let (start, query) = text.split_at(text.find('?').unwrap_or(text.len()));
    utf8_percent_encode(start, &BEFORE_QUERY).chain(utf8_percent_encode(query, &IN_QUERY)).collect()
}

const fn without(set: &AsciiSet, bytes: &[u8]) -> AsciiSet {
    match bytes {
        [] => set.union(AsciiSet::EMPTY),
        [first, rest @ ..] => without(set, rest).remove(*first),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base() -> Url {
        Url::parse("https://api.example/v1/items?key=secret&page=1").unwrap()
    }

    #[test]
    fn links_are_resolved_against_the_url() {
        let joined = |link| base().join(link).unwrap().as_str().to_owned();
        assert_eq!(joined("?page[n]=2#top"), "https://api.example/v1/items?page%5Bn%5D=2");
        assert_eq!(joined("../v2/a b"), "https://api.example/v2/a%20b");
        assert_eq!(joined("//[::1]:8/x"), "https://[::1]:8/x");
    }

    #[test]
    fn the_origin_is_scheme_host_and_port() {
        let is_same = |link| base().join(link).is_ok_and(|url| url.has_origin_of(&base()));
        assert!(is_same("/other") && is_same("https://API.example:443/"));
        for link in [
            "http://api.example/",
            "https://api.example:444/",
            "//evil.example/",
            "https://api.example.evil.example/",
            "https://api.example@evil.example/",
            "https://api.example\\@evil.example/",
            "https://evil.example#@api.example/",
            "file:///etc/passwd",
        ] {
            assert!(!is_same(link), "{link}");
        }
    }

    #[test]
    fn a_parameter_is_encoded_and_replaces_its_namesake() {
        let url = base().with_parameter("page", "a&b=+ü").unwrap();
        assert_eq!(url.as_str(), "https://api.example/v1/items?key=secret&page=a%26b%3D%2B%C3%BC");
    }

    #[test]
    fn the_query_is_not_displayed() {
        assert_eq!(base().to_string(), "https://api.example/v1/items");
    }
}
