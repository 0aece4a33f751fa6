//! References to components in OCI registries. The grammar of names is that of the OCI Distribution Specification.

use millrace_model::ContentHash;
use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

/// The beginning of every reference.
pub const SCHEME: &str = "oci://";
const FORMS: &str = "write oci://HOST/REPOSITORY:TAG or oci://HOST/REPOSITORY@sha256:DIGEST";

/// `oci://HOST/REPOSITORY` with a tag, a digest, or both. It is displayed exactly as it was written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OciReference {
    /// The registry, with its port if the reference has one.
    pub host: String,
    /// The repository, such as `team/mask-cards`.
    pub repository: String,
    /// The tag. Beside a digest, it selects nothing.
    pub tag: Option<String>,
    /// The digest of the manifest.
    pub digest: Option<ContentHash>,
}

impl OciReference {
    /// Returns why a node refuses a file with this reference, and the way out.
    pub fn not_pulled(&self) -> String {
        format!(
            "{self} is in an OCI registry, and a node does not contact registries; apply this file with \
             `millrace apply`, which downloads the component, or name a local copy with path = \"FILE.wasm\""
        )
    }
}

/// Parses `sha256:` and 64 lower-case hexadecimal digits.
pub fn parse_digest(text: &str) -> Option<ContentHash> {
    text.strip_prefix("sha256:").filter(|digits| !digits.contains(char::is_uppercase))?.parse().ok()
}

/// What is wrong with a reference. It quotes nothing, because the text may contain a password.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum ReferenceError {
    #[error("{FORMS}")]
    Form,
    #[error("a reference has no user or password; store them with `docker login`")]
    Login,
    #[error("the host is neither HOST nor HOST:PORT; {FORMS}")]
    Host,
    #[error("a repository has at most 255 lower-case letters and digits, with '/', '.', '_' or '-' between them")]
    Repository,
    #[error("a tag has 1 to 128 letters, digits, '_', '.' and '-', and does not begin with '.' or '-'")]
    Tag,
    #[error("a digest is sha256: and 64 lower-case hexadecimal digits")]
    Digest,
    #[error("the reference has neither a tag nor a digest; {FORMS}")]
    NoVersion,
}

impl FromStr for OciReference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        let (host, rest) = text.strip_prefix(SCHEME).and_then(|it| it.split_once('/')).ok_or(ReferenceError::Form)?;
        if host.contains('@') {
            return Err(ReferenceError::Login);
        }
        if !is_host(host) {
            return Err(ReferenceError::Host);
        }
        let (named, digest) = rest.split_once('@').map_or((rest, None), |(named, digest)| (named, Some(digest)));
        let (repository, tag) = named.split_once(':').map_or((named, None), |(name, tag)| (name, Some(tag)));
        if repository.len() > 255 || !repository.split('/').all(is_part_of_repository) {
            return Err(ReferenceError::Repository);
        }
        if tag.is_some_and(|tag| !is_tag(tag)) {
            return Err(ReferenceError::Tag);
        }
        let digest = digest.map(|digest| parse_digest(digest).ok_or(ReferenceError::Digest)).transpose()?;
        if tag.is_none() && digest.is_none() {
            return Err(ReferenceError::NoVersion);
        }
        Ok(Self { host: host.to_owned(), repository: repository.to_owned(), tag: tag.map(str::to_owned), digest })
    }
}

impl fmt::Display for OciReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}", self.host, self.repository)?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{tag}"))?;
        self.digest.iter().try_for_each(|digest| write!(f, "@sha256:{digest}"))
    }
}

fn is_host(text: &str) -> bool {
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok_and(|port| port > 0);
    let name = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(text, |(name, _)| name);
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => name.len() <= 253 && name.split('.').all(is_label),
    }
}

fn is_part_of_repository(part: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |text: &str| [".", "_", "__"].contains(&text) || text.chars().all(|c| c == '-');
    part.starts_with(is_plain) && part.ends_with(is_plain) && part.split(is_plain).all(is_separator)
}

fn is_tag(tag: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    (1..=128).contains(&tag.len()) && tag.chars().all(is_legal) && !tag.starts_with(['.', '-'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicFile;

    #[test]
    fn a_reference_is_displayed_as_it_was_written() {
        let digest = ContentHash::of(b"");
        for text in [
            "oci://registry.example/team/a__b--c.d:V1.0_x".to_owned(),
            format!("oci://localhost:5000/a@sha256:{digest}"),
            format!("oci://[::1]:5000/a:1@sha256:{digest}"),
            "oci://[::1]/a:1".to_owned(),
        ] {
            assert_eq!(text.parse::<OciReference>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_wrong_reference_is_refused_with_the_rule_that_it_breaks() {
        for (text, rule) in [
            ("oci://mask:1", "write oci://HOST/"),
            ("oci://ada:secret@h/a:1", "docker login"),
            ("oci://h:70000/a:1", "the host"),
            ("oci:///a:1", "the host"),
            ("oci://h/a/../b:1", "a repository"),
            ("oci://h/Mask:1", "a repository"),
            ("oci://h/a:1?b", "a tag has"),
            ("oci://h/a:", "a tag has"),
            ("oci://h/a@sha256:12", "a digest is"),
            ("oci://h/a", "neither a tag nor a digest"),
        ] {
            let reason = text.parse::<OciReference>().unwrap_err().to_string();
            assert!(reason.contains(rule) && !reason.contains("secret"), "{text}: {reason}");
        }
    }

    #[test]
    fn a_step_is_named_after_the_end_of_its_repository() {
        let parse = |line: &str| {
            let text = format!("[topic]\nname = 'a'\n[[plugin]]\n{line}\nstage = 'follow'\noutputs = ['b']");
            TopicFile::parse("a.toml", &text)
        };
        let pinned = format!("oci://other:5000/mask_cards@sha256:{}", ContentHash::of(b""));
        for reference in ["oci://h/team/mask_cards:1.0", "oci://h/team/mask_cards:2.0", pinned.as_str()] {
            assert_eq!(parse(&format!("use = '{reference}'")).unwrap().plugins[0].step_name(), "mask-cards");
        }
        assert!(parse("path = 'oci://h/a:1'").unwrap_err().to_string().contains("write use ="));
    }
}
