//! The URLs and the properties of PostgreSQL's JDBC driver. URLs of libpq have most of them, too.

use super::Translator;
use crate::URL;
use millrace_model::SharedSort as _;
use millrace_secrets::{HIDDEN, is_reference};
use percent_encoding::percent_decode_str;

/// The properties that the plugins have under the same names.
const SHARED: [&str; 8] =
    ["user", "password", "sslmode", "sslrootcert", "sslcert", "sslkey", "sslpassword", "channelBinding"];
/// The properties that a URL must not show.
const SECRET: [&str; 3] = ["password", "sslpassword", "sslkey"];
/// The properties that [`property`] translates or refuses.
const SPECIAL: [&str; 9] = [
    "ssl",
    "sslfactory",
    "channel_binding",
    "currentSchema",
    "options",
    "sslcrl",
    "sslhostnameverifier",
    "sslNegotiation",
    "gssEncMode",
];
/// The properties that only tune the driver.
const TUNING: [&str; 21] = [
    "ApplicationName",
    "application_name",
    "assumeMinServerVersion",
    "autosave",
    "binaryTransfer",
    "cancelSignalTimeout",
    "connectTimeout",
    "connect_timeout",
    "defaultRowFetchSize",
    "loggerLevel",
    "loginTimeout",
    "logServerErrorDetail",
    "preferQueryMode",
    "prepareThreshold",
    "preparedStatementCacheQueries",
    "reWriteBatchedInserts",
    "socketTimeout",
    "stringtype",
    "targetServerType",
    "tcpKeepAlive",
    "tcpNoDelay",
];

/// The parts of a URL, as they are written.
struct Url<'a> {
    scheme: &'a str,
    /// The user, with a colon and the password if there is one.
    login: Option<&'a str>,
    address: &'a str,
    database: &'a str,
    parameters: Vec<&'a str>,
}

impl<'a> Url<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://")?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/')?;
        let (login, address) = authority.rsplit_once('@').map_or((None, authority), |(it, rest)| (Some(it), rest));
        let parameters = query.split('&').filter(|parameter| !parameter.is_empty()).collect();
        let url = Self { scheme, login, address, database, parameters };
        // A password with an unescaped `/` or `?` leaves a port that is no number.
        let is_valid = matches!(scheme, "jdbc:postgresql" | "postgresql" | "postgres")
            && url.server().1.parse::<u16>().is_ok()
            && !address.contains(',')
            && !database.contains('@');
        is_valid.then_some(url)
    }

    fn server(&self) -> (&'a str, &'a str) {
        self.address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((self.address, "5432"))
    }

    /// JDBC writes a space as a plus sign.
    fn decode(&self, text: &str) -> String {
        let text = if self.scheme.starts_with("jdbc:") { text.replace('+', " ") } else { text.to_owned() };
        String::from_utf8_lossy(&Vec::from_iter(percent_decode_str(&text))).into_owned()
    }
}

/// Returns the URL of a database without its passwords, or `None` if the text is none.
pub(crate) fn hide_passwords(text: &str) -> Option<String> {
    let Url { scheme, login, address, database, parameters } = Url::parse(text)?;
    let hide = |pair: &str, separator: char, is_secret: fn(&str) -> bool| match pair.split_once(separator) {
        Some((name, text)) if is_secret(name) && !is_reference(text) => format!("{name}{separator}{HIDDEN}"),
        _ => pair.to_owned(),
    };
    let is_known = |name| [&SHARED[..], &SPECIAL, &TUNING].iter().any(|names| names.contains(&name));
    // What is no property may be the rest of a password with an unescaped `&`.
    parameters.iter().all(|it| is_known(it.split_once('=').map_or(*it, |(name, _)| name))).then_some(())?;
    let login = login.map(|login| hide(login, ':', |_| true) + "@").unwrap_or_default();
    let parameters = Vec::from_iter(parameters.iter().map(|it| hide(it, '=', |name| SECRET.contains(&name))));
    let query = if parameters.is_empty() { String::new() } else { format!("?{}", parameters.join("&")) };
    Some(format!("{scheme}://{login}{address}/{database}{query}"))
}

impl Translator<'_> {
    /// Moves the login and the parameters of the URL into keys of their own. Returns its host and port.
    pub(super) fn connection_url(&mut self) -> Option<(String, String)> {
        let text = self.get(URL)?.to_owned();
        let Some(url) = Url::parse(&text) else {
            let expected =
                "write jdbc:postgresql://HOST:PORT/DATABASE with one host, and escape special characters with %";
            self.refuse(URL, format!("this sink writes only to PostgreSQL; {expected}"));
            return None;
        };
        let login = url.login.into_iter().flat_map(|login| ["user", "password"].into_iter().zip(login.splitn(2, ':')));
        let parameters = url.parameters.iter().map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let properties =
            login.chain(parameters).map(|(name, text)| (name.to_owned(), url.decode(text), URL.to_owned()));
        self.properties(properties.collect(), "connection.");
        self.settings.insert(URL.to_owned(), format!("postgresql://{}/{}", url.address, url.decode(url.database)));
        Some(url.server()).map(|(host, port)| (host.to_owned(), port.to_owned()))
    }

    /// Translates the keys that pass a property to the driver. The keys of the plugin begin with `prefix`.
    pub(super) fn driver_keys(&mut self, foreign: &[&str], prefix: &str) {
        let mut properties = Vec::new();
        for before in foreign {
            for name in SHARED.iter().filter(|_| *before != prefix).chain(&SPECIAL) {
                let key = format!("{before}{name}");
                properties.extend(self.take(&key).map(|text| ((*name).to_owned(), text, key)));
            }
        }
        self.properties(properties, prefix);
    }

    /// Translates properties, each with its value and its origin. As for the driver, they take precedence over other keys.
    fn properties(&mut self, properties: Vec<(String, String, String)>, prefix: &str) {
        let mut implied = Vec::new();
        for (name, text, origin) in &properties {
            if SECRET.contains(&name.as_str()) {
                self.secrets.push(text.clone());
            }
            match property(name, text, prefix) {
                Ok(Meaning::Key(key)) => self.replace(&format!("{prefix}{key}"), text, origin),
                Ok(Meaning::Implies(key, text)) => implied.push((format!("{prefix}{key}"), text, origin)),
                Ok(Meaning::Nothing) => {}
                Err(reason) => self.refuse(origin, reason),
            }
        }
        // `require` comes first: a factory that checks nothing weakens `ssl=true`.
        implied.shared_sort();
        for (key, text, origin) in implied {
            if self.get(&key).is_none() {
                self.replace(&key, text, origin);
            }
        }
    }
}

/// What a property is for a plugin.
enum Meaning<'a> {
    /// The key with this name after the prefix.
    Key(&'a str),
    /// The default of a key.
    Implies(&'static str, &'static str),
    Nothing,
}

fn property<'a>(name: &'a str, text: &str, prefix: &str) -> Result<Meaning<'a>, String> {
    Ok(match (name, text.trim().to_lowercase().as_str()) {
        ("password" | "sslpassword" | "sslkey", HIDDEN) => return Err(format!("give the hidden {name} again")),
        _ if SHARED.contains(&name) => Meaning::Key(name),
        ("channel_binding", _) => Meaning::Key("channelBinding"),
        ("currentSchema", _) if prefix == "connection." => Meaning::Key("search.path"),
        ("ssl", "" | "true") => Meaning::Implies("sslmode", "verify-full"),
        ("sslfactory", "org.postgresql.ssl.nonvalidatingfactory") => Meaning::Implies("sslmode", "require"),
        ("sslfactory", "org.postgresql.ssl.defaultjavasslfactory") => Meaning::Implies("sslrootcert", "system"),
        ("sslfactory", "org.postgresql.ssl.libpqfactory")
        | ("currentSchema", _)
        | ("ssl", "false")
        | ("sslNegotiation", "postgres")
        | ("gssEncMode", "disable" | "allow" | "prefer") => Meaning::Nothing,
        _ if TUNING.contains(&name) => Meaning::Nothing,
        ("options", _) => return Err("the property options is not supported; set these with ALTER ROLE".to_owned()),
        _ if SPECIAL.contains(&name) => return Err(format!("this value of {name} is not supported; remove it")),
        // The name is not shown, because it may be the rest of a password.
        _ => {
            let known = SHARED.join(", ");
            return Err(format!(
                "it has an unknown parameter; keep only {known}, ssl and currentSchema, and write & in a value as %26"
            ));
        }
    })
}
