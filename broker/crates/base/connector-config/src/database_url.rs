//! Shows the URL of a PostgreSQL database without its passwords, as JDBC or libpq writes it.

use millrace_secrets::{HIDDEN, is_reference};

/// The parameters that must not be shown.
const SECRET: [&str; 3] = ["password", "sslpassword", "sslkey"];
/// The other parameters of the drivers.
const HARMLESS: &str = "user sslmode sslrootcert sslcert channelBinding ssl sslfactory channel_binding currentSchema options \
    sslcrl sslhostnameverifier sslNegotiation gssEncMode ApplicationName application_name assumeMinServerVersion autosave \
    binaryTransfer cancelSignalTimeout connectTimeout connect_timeout defaultRowFetchSize loggerLevel loginTimeout \
    logServerErrorDetail preferQueryMode prepareThreshold preparedStatementCacheQueries reWriteBatchedInserts socketTimeout \
    stringtype targetServerType tcpKeepAlive tcpNoDelay";

/// Returns the URL without its passwords, or `None` if those cannot be told apart from the rest.
pub(crate) fn hide_passwords(text: &str) -> Option<String> {
    let (scheme, rest) = text.trim().split_once("://")?;
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/')?;
    let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    // A password with an unescaped `/` or `?` leaves a port that is no number, or an `@` in the database.
    let port = address.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.ends_with(']'));
    let is_valid = matches!(scheme, "jdbc:postgresql" | "postgresql" | "postgres")
        && port.is_none_or(|port| port.parse::<u16>().is_ok())
        && !address.contains(',')
        && !database.contains('@');
    if !is_valid {
        return None;
    }

    let login = match login.split_once(':') {
        Some((user, password)) if !is_reference(password) => format!("{user}:{HIDDEN}@"),
        _ if authority.contains('@') => format!("{login}@"),
        _ => String::new(),
    };
    let mut shown = format!("{scheme}://{login}{address}/{database}");
    for (position, parameter) in query.split('&').filter(|parameter| !parameter.is_empty()).enumerate() {
        shown.push(if position == 0 { '?' } else { '&' });
        match parameter.split_once('=').unwrap_or((parameter, "")) {
            (name, text) if SECRET.contains(&name) && !is_reference(text) => shown.extend([name, "=", HIDDEN]),
            (name, _) if SECRET.contains(&name) || HARMLESS.split(' ').any(|it| it == name) => {
                shown.push_str(parameter)
            }
            // This may be the rest of a password with an unescaped `&`.
            _ => return None,
        }
    }
    Some(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_only_if_its_passwords_can_be_told_apart() {
        let hidden = hide_passwords("jdbc:postgresql://u:one@h/d?password=two&user=u&sslpassword=${env:P}");
        assert_eq!(hidden.unwrap(), "jdbc:postgresql://u:(hidden)@h/d?password=(hidden)&user=u&sslpassword=${env:P}");
        for odd in [
            "postgres://u:SE/CRET@h/d",
            "postgres://u:1/SECRET@h/d",
            "postgres://h/d?password=a&SECRET=",
            "mysql://h/d",
        ] {
            assert_eq!(hide_passwords(odd), None, "{odd}");
        }
    }
}
