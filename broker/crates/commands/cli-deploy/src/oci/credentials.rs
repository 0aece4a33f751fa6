//! The credentials that `docker login` has stored, in `config.json` or with a credential helper.
//!
//! No error quotes the file or the output of a helper that has succeeded, because both contain secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millrace_cli_base::target::variable;
use serde_json::Value;
use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The names of Docker Hub in references and in `config.json`.
pub(super) const DOCKER_HUB: [&str; 3] = ["docker.io", "index.docker.io", "registry-1.docker.io"];
/// The name under which Docker stores the credentials for Docker Hub.
const DOCKER_HUB_SERVER: &str = "https://index.docker.io/v1/";
/// The largest `config.json`, and the largest output of a helper, in bytes.
const MAX_TEXT: u64 = 1 << 20;

/// The credentials for one registry.
#[derive(PartialEq, Eq)]
pub(super) enum Credentials {
    /// The value of the header `Authorization`, with a user and a password.
    Basic(String),
    /// An OAuth 2 refresh token, which Docker calls an identity token.
    RefreshToken(String),
}

impl Credentials {
    /// Returns the credentials for a registry, if Docker has any.
    pub(crate) fn of_docker(host: &str) -> Result<Option<Self>, String> {
        let in_home = || Some(Path::new(&variable("HOME")?).join(".docker"));
        let Some(dir) = variable("DOCKER_CONFIG").map(PathBuf::from).or_else(in_home) else { return Ok(None) };
        let path = dir.join("config.json");
        let in_file = |reason: String| format!("{}: {reason}", path.display());
        let text = match File::open(&path).and_then(read_bounded) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text.map_err(|error| in_file(error.to_string()))?,
        };
        if text.trim_ascii().is_empty() {
            return Ok(None);
        }
        let config: Value = serde_json::from_slice(&text).map_err(|error| in_file(error.to_string()))?;
        let own = entry(&config, "credHelpers", host).and_then(Value::as_str);
        // An empty name in credHelpers exempts a registry from credsStore.
        match own.or(text_at(&config, "credsStore")).filter(|name| !name.is_empty()) {
            Some(helper) => Self::of_helper(helper, host).map_err(in_file),
            None => entry(&config, "auths", host).map_or(Ok(None), Self::of_entry).map_err(in_file),
        }
    }

    fn basic(user: &str, password: &str) -> Self {
        Self::Basic(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    fn of_entry(entry: &Value) -> Result<Option<Self>, String> {
        if let Some(token) = text_at(entry, "identitytoken") {
            return Ok(Some(Self::RefreshToken(token.to_owned())));
        }
        let Some(auth) = text_at(entry, "auth") else {
            let pair = text_at(entry, "username").zip(text_at(entry, "password"));
            return Ok(pair.map(|(user, password)| Self::basic(user, password)));
        };
        match STANDARD.decode(auth) {
            Ok(pair) if pair.contains(&b':') => Ok(Some(Self::Basic(format!("Basic {auth}")))),
            _ => Err("the field auth of this registry is not USER:PASSWORD in Base64; log in again".to_owned()),
        }
    }

    fn of_helper(helper: &str, host: &str) -> Result<Option<Self>, String> {
        if helper.contains(['/', '\\']) {
            return Err("the name of a credential helper cannot be a path".to_owned());
        }
        let program = format!("docker-credential-{helper}");
        let server = if DOCKER_HUB.contains(&host) { DOCKER_HUB_SERVER } else { host };
        let (has_succeeded, printed) = run_helper(&program, server)
            .map_err(|error| format!("{program} cannot be run: {error}; install it, or remove it from this file"))?;
        if !has_succeeded {
            let said = String::from_utf8_lossy(&printed);
            // The protocol of the helpers has no other sign for a registry that they do not know.
            if said.contains("credentials not found") {
                return Ok(None);
            }
            return Err(format!("{program} has failed: {:.200}", said.trim()));
        }
        let answer: Value = serde_json::from_slice(&printed).map_err(|_| format!("{program} has not printed JSON"))?;
        Ok(text_at(&answer, "Secret").map(|secret| match text_at(&answer, "Username") {
            Some("<token>") => Self::RefreshToken(secret.to_owned()),
            user => Self::basic(user.unwrap_or_default(), secret),
        }))
    }
}

/// Returns the entry of a registry in a table. Its key may also be a URL.
fn entry<'a>(config: &'a Value, table: &str, host: &str) -> Option<&'a Value> {
    let is_of_host = |key: &str| {
        let named = key.split_once("://").map_or(key, |(_, rest)| rest).split('/').next().unwrap_or_default();
        named.eq_ignore_ascii_case(host) || (DOCKER_HUB.contains(&named) && DOCKER_HUB.contains(&host))
    };
    let table = config.get(table)?.as_object()?;
    table.get(host).or_else(|| table.iter().find(|(key, _)| is_of_host(key)).map(|(_, entry)| entry))
}

/// Returns a field of an object, if it is a text that is not empty.
pub(super) fn text_at<'a>(object: &'a Value, field: &str) -> Option<&'a str> {
    object.get(field)?.as_str().filter(|text| !text.is_empty())
}

/// Returns whether a helper has succeeded, and its output. It has no time limit, because it may ask for a passphrase.
fn run_helper(program: &str, server: &str) -> io::Result<(bool, Vec<u8>)> {
    let mut child = Command::new(program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper may end without reading its input. Its exit code then says whether it has failed.
        stdin.write_all(server.as_bytes()).unwrap_or_default();
    }
    let printed = child.stdout.take().map_or(Ok(Vec::new()), read_bounded);
    if printed.is_err() {
        child.kill().unwrap_or_default();
    }
    Ok((child.wait()?.success(), printed?))
}

fn read_bounded(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bounded = from.take(MAX_TEXT + 1);
    let mut bytes = Vec::new();
    bounded.read_to_end(&mut bytes)?;
    if bounded.limit() == 0 {
        return Err(io::Error::other(format!("the text has more than {MAX_TEXT} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_registry_gets_only_its_own_entry() {
        let config = json!({"auths": {
            "https://index.docker.io/v1/": {"auth": "YTpi"},
            "https://one.example/v2/": {"username": "c", "password": "d"},
            "two.example:5000": {"auth": "YTo=", "identitytoken": "e"},
            "three.example": {"auth": "secret"},
        }});
        let of = |host: &str| entry(&config, "auths", host).map_or(Ok(None), Credentials::of_entry);
        assert!(of("docker.io") == Ok(Some(Credentials::basic("a", "b"))));
        assert!(of("one.example") == Ok(Some(Credentials::basic("c", "d"))));
        assert!(of("two.example:5000") == Ok(Some(Credentials::RefreshToken("e".to_owned()))));
        assert!(["two.example", "one.example:5000", "one.example.org"].into_iter().all(|host| of(host) == Ok(None)));
        assert!(of("three.example").is_err_and(|reason| reason.contains("Base64") && !reason.contains("secret")));
    }
}
