//! Which cluster a command talks to, and as whom: the flags, the variables, a `client.properties` or a profile.
//!
//! Invariants:
//! - What the environment holds never redirects what a flag names: with a file from a flag, the variables give neither
//!   another address nor a token.
//! - The default profile is used only if nothing else names an address or a token.
//! - The credentials of a cluster are not sent to the default address because the file lacks that of its HTTP port.

use crate::client::Connection;
use crate::error::CliError;
use crate::profiles::Profiles;
use millrace_client::{Credentials, Seams, Security};
use millrace_config::HostPort;
use millrace_config::client::{ALLOW_PLAINTEXT, ClientSecurity, HttpUrl};
use millrace_files::client::{ClientFile, HTTP_URL};
use millrace_files::node::DEFAULT_HTTP;
use millrace_model::SystemRandom;
use millrace_peer::TcpDial;
use std::path::PathBuf;
use std::sync::Arc;

/// Returns a variable of the environment, unless it is empty.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Returns a variable of this process.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

/// The addresses and the credentials of a command.
#[derive(Debug)]
pub struct Target {
    /// The file that is used, with its name.
    file: Option<(PathBuf, ClientFile)>,
    /// The HTTP port. It is `None` if the file is for a cluster whose HTTP port nothing names.
    http: Option<HttpUrl>,
    /// The Kafka ports. If there is none, the HTTP port is asked for one.
    pub kafka: Vec<String>,
    /// The file with the token of the HTTP port.
    pub token_file: Option<PathBuf>,
}

impl Target {
    /// Decides between the flags and the variables, and reads the file. `kafka` is the flag `--kafka`.
    pub fn new(flags: &Connection, kafka: Option<&str>, variables: Variables<'_>) -> Result<Self, CliError> {
        let (mut broker, mut token_file) = (variables("MILLRACE_BROKER"), variables("MILLRACE_TOKEN_FILE"));
        let profiles = || Profiles::of(variables);
        let is_of_flag = flags.command_config.is_some() || flags.profile.is_some();
        let named = match is_of_flag {
            true => (flags.command_config.clone(), flags.profile.clone()),
            false => (variables("MILLRACE_COMMAND_CONFIG").map(PathBuf::from), variables("MILLRACE_PROFILE")),
        };
        let has_address = flags.broker.is_some() || broker.is_some() || kafka.is_some();
        let path = match named {
            (Some(_), Some(_)) => {
                return Err(CliError::new("both MILLRACE_COMMAND_CONFIG and MILLRACE_PROFILE are set")
                    .next("unset one, or choose with --command-config FILE or --profile NAME"));
            }
            (Some(path), None) => Some(path),
            (None, Some(name)) => Some(profiles()?.existing(&name)?),
            _ if has_address || flags.token_file.is_some() || token_file.is_some() => None,
            _ => profiles().ok().map(|profiles| profiles.default_file()).transpose()?.flatten(),
        };
        let read = |path: PathBuf| ClientFile::read(&ClientFile::properties(&path)?).map(|file| (path, file));
        let file = path.map(read).transpose()?;
        let settings = file.as_ref().map(|(_, settings)| settings);
        let (own_http, bootstrap) = settings.map_or((None, &[][..]), |it| (it.http.as_ref(), &it.bootstrap));
        if is_of_flag && (own_http.is_some() || !bootstrap.is_empty()) {
            (broker, token_file) = (None, None);
        }
        let has_tls = own_http.map_or(settings.is_some_and(|it| it.security.protocol.has_tls()), |url| url.has_tls);
        let http = match flags.broker.as_ref().or(broker.as_ref()) {
            Some(text) => Some(http_url(text, has_tls)?),
            None if own_http.is_some() => own_http.cloned(),
            None if settings.is_some() && (kafka.is_some() || !bootstrap.is_empty()) => None,
            None => Some(http_url(DEFAULT_HTTP, has_tls)?),
        };
        // Another HTTP port than that of the file may belong to another cluster than its Kafka ports.
        let is_elsewhere = own_http.zip(http.as_ref()).is_some_and(|(own, used)| own.address != used.address);
        let kafka = match kafka {
            Some(address) => vec![address.to_owned()],
            None if is_elsewhere => Vec::new(),
            None => bootstrap.iter().map(ToString::to_string).collect(),
        };
        let token_file = flags.token_file.clone().or(token_file.map(PathBuf::from));
        let token_file = token_file.or_else(|| settings?.token_file.clone());
        Ok(Self { file, http, kafka, token_file })
    }

    /// Returns the HTTP port.
    pub fn http(&self) -> Result<&HttpUrl, CliError> {
        self.http.as_ref().ok_or_else(|| {
            CliError::new(format!("this command needs the HTTP port, and {} has no {HTTP_URL}", self.file_name()))
                .next(format!("add a line such as {HTTP_URL}=https://HOST:8092, or give --broker HOST:PORT"))
        })
    }

    /// Returns the path of the file for messages. It is empty if there is none.
    pub fn file_name(&self) -> String {
        self.file.as_ref().map(|(path, _)| path.display().to_string()).unwrap_or_default()
    }

    /// Returns the settings of TLS and SASL in the file, if there is one.
    pub fn security(&self) -> Option<&ClientSecurity> {
        self.file.as_ref().map(|(_, file)| &file.security)
    }

    /// Returns the security of connections to Kafka ports.
    pub fn kafka_security(&self) -> Result<Security, CliError> {
        let Some(security) = self.security() else { return Ok(Security::none(Arc::new(TcpDial))) };
        Security::new(security, seams()).map_err(CliError::new)
    }

    /// Returns the TLS client for the HTTP port, if that has TLS.
    pub fn http_tls(&self) -> Result<Option<millrace_tls::Client>, CliError> {
        if !self.http()?.has_tls {
            return Ok(None);
        }
        let settings = match &self.file {
            Some((_, file)) => file.security.tls.clone(),
            None => ClientFile::read(&Default::default())?.security.tls,
        };
        millrace_tls::Client::new(&settings).map(Some).map_err(CliError::new)
    }

    /// Returns the credentials for the HTTP port. A token file takes their place.
    pub fn http_credentials(&self) -> Result<Option<Credentials>, CliError> {
        let url = self.http()?;
        let Some(security @ ClientSecurity { login: Some(login), .. }) = self.security() else { return Ok(None) };
        if self.token_file.is_some() {
            return Ok(None);
        }
        if !url.has_tls && !url.address.is_loopback() && !security.allows_plain_http {
            return Err(CliError::new(format!(
                "the credentials in {} would go to {url} unencrypted",
                self.file_name()
            ))
            .next(format!("use https, or add {ALLOW_PLAINTEXT}=true to the file")));
        }
        Credentials::new(login, seams()).map(Some).map_err(CliError::new)
    }
}

fn seams() -> Seams {
    Seams { dial: Arc::new(TcpDial), random: Arc::new(SystemRandom), offload: None }
}

/// Parses the value of `--broker`. `has_tls` decides if it has no scheme.
pub fn http_url(text: &str, has_tls: bool) -> Result<HttpUrl, CliError> {
    let text = text.trim_end_matches('/');
    let url = match text.parse::<HostPort>() {
        Ok(_) => format!("{}://{text}", if has_tls { "https" } else { "http" }).parse(),
        Err(_) => text.parse(),
    };
    url.ok().filter(|url: &HttpUrl| url.path == "/").ok_or_else(|| {
        // What comes before an @ is probably a password.
        let shown = text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, host)| format!("…@{host}"));
        CliError::new(format!("--broker: {shown:?} is not HOST:PORT, such as {DEFAULT_HTTP}, nor https://HOST:PORT"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        connection: crate::client::KafkaConnection,
    }

    /// Returns the HTTP port, the Kafka ports, the file and the token that a command line with variables uses.
    fn decide(dir: &std::path::Path, line: &str) -> String {
        let line = line.replace("DIR", dir.to_str().unwrap());
        let (set, flags): (Vec<_>, Vec<_>) = line.split_whitespace().partition(|word| word.contains('='));
        let variables = |name: &str| match name {
            "MILLRACE_CONFIG_DIR" => Some(dir.display().to_string()),
            _ => set.iter().find_map(|word| Some(word.strip_prefix(name)?.strip_prefix('=')?.to_owned())),
        };
        let flags = Flags::parse_from([&["millrace"], &flags[..]].concat()).connection;
        let described = Target::new(&flags.http, flags.kafka.as_deref(), &variables).and_then(|target| {
            target.http.as_ref().map(|_| target.http_credentials()).transpose()?;
            let http = target.http.as_ref().map_or("-".to_owned(), ToString::to_string);
            let token = target.token_file.clone().unwrap_or_default();
            Ok(format!("{http} [{}] {}{}", target.kafka.join(","), target.file_name(), token.display()))
        });
        described.unwrap_or_else(|error| error.error).replace(dir.to_str().unwrap(), "").trim().to_owned()
    }

    #[test]
    fn credentials_go_only_to_the_address_that_was_meant() {
        let dir = tempfile::tempdir().unwrap();
        let user = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b\n";
        std::fs::create_dir(dir.path().join("profiles")).unwrap();
        for (name, text) in [
            ("profiles/p.properties", format!("{user}bootstrap.servers=k:1,k:2\nmillrace.http.url=https://h:1")),
            ("default-profile", "p\n".to_owned()),
            ("kafka", format!("{user}bootstrap.servers=k:3")),
            ("user", user.to_owned()),
            ("plain", format!("{user}millrace.http.allow.plaintext=true")),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        for (line, expected) in [
            ("", "https://h:1 [k:1,k:2] /profiles/p.properties"),
            ("--broker other:1", "http://other:1 []"),
            ("--kafka other:2", "http://127.0.0.1:8092 [other:2]"),
            ("MILLRACE_BROKER=other:1", "http://other:1 []"),
            ("MILLRACE_TOKEN_FILE=t", "http://127.0.0.1:8092 [] t"),
            ("--profile p --broker other:1", "https://other:1 [] /profiles/p.properties"),
            (
                "--profile p MILLRACE_BROKER=other:1 MILLRACE_TOKEN_FILE=t",
                "https://h:1 [k:1,k:2] /profiles/p.properties",
            ),
            ("MILLRACE_PROFILE=p --command-config DIR/kafka", "- [k:3] /kafka"),
            ("MILLRACE_COMMAND_CONFIG=DIR/kafka --broker h:2", "https://h:2 [k:3] /kafka"),
            ("--command-config DIR/user --kafka k:4", "- [k:4] /user"),
            ("--command-config DIR/user", "https://127.0.0.1:8092 [] /user"),
            ("--command-config DIR/user --broker http://localhost:1", "http://localhost:1 [] /user"),
            (
                "--command-config DIR/user --broker http://h:1",
                "the credentials in /user would go to http://h:1 unencrypted",
            ),
            ("--command-config DIR/plain --broker http://h:1", "http://h:1 [] /plain"),
            (
                "MILLRACE_PROFILE=p MILLRACE_COMMAND_CONFIG=f",
                "both MILLRACE_COMMAND_CONFIG and MILLRACE_PROFILE are set",
            ),
            ("--profile q", "there is no profile q; did you mean p?"),
        ] {
            assert_eq!(decide(dir.path(), line), expected, "{line}");
        }
    }
}
