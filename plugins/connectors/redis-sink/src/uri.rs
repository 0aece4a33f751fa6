//! The URI of a server: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://` for TLS.

use percent_encoding::percent_decode_str;

/// The parts that a URI has.
#[derive(Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Uri {
    pub is_tls: bool,
    pub user: Option<String>,
    pub password: Option<String>,
    pub host: String,
    pub port: Option<u16>,
    pub database: Option<u32>,
}

impl Uri {
    /// Returns HOST:PORT, or `None` if it needs the default port and that is no number.
    pub fn server(&self, default_port: &str) -> Option<String> {
        let port = self.port.or_else(|| default_port.parse().ok())?;
        let host = &self.host;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }
}

impl TryFrom<String> for Uri {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse(text.trim())
            .ok_or("write redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS, without parameters")
    }
}

fn parse(text: &str) -> Option<Uri> {
    let (scheme, rest) = text.split_once("://")?;
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    // As in redis-cli, a login without a colon is a password.
    let (user, password) = login.split_once(':').unwrap_or(("", login));
    let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, ""));
    let is_name = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = in_brackets.filter(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok()).or(is_name.then_some(host))?;
    let [user, password, port, database] =
        [user, password, port, database].map(|it| Some(it).filter(|it| !it.is_empty()));
    let decode = |text| percent_decode_str(text).decode_utf8().map(String::from);
    Some(Uri {
        is_tls: match scheme {
            "redis" => false,
            "rediss" => true,
            _ => return None,
        },
        user: user.map(decode).transpose().ok()?,
        password: password.map(decode).transpose().ok()?,
        host: host.to_owned(),
        port: port.map(str::parse).transpose().ok()?,
        database: database.map(str::parse).transpose().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_has_one_server_and_no_parameters() {
        let (user, password) = (Some("u".to_owned()), Some("p@:/".to_owned()));
        let whole = Uri { is_tls: true, user, password, host: "::1".into(), port: Some(7), database: Some(2) };
        assert_eq!(parse("rediss://u:p%40:/@[::1]:7/2"), Some(whole));
        assert_eq!(parse("redis://p@h/"), Some(Uri { password: Some("p".into()), host: "h".into(), ..Uri::default() }));
        for bad in [
            "h:1",
            "redis://",
            "redis://a,b",
            "redis://h:x",
            "redis://h/0?ssl=true",
            "redis://h?ssl=true",
            "redis-sentinel://h",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
