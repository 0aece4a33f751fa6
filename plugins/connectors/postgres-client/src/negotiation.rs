//! Connects with or without TLS, as `sslmode` demands. `allow` and `prefer` try the other way if the server refuses the first one.

use crate::tls::Mode;
use crate::{Connection, Options, PostgresError};
use bytes::BytesMut;
use millrace::Level;
use millrace::connector::Socket;
use postgres_protocol::message::frontend;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the connection that `authenticate` has made of a socket.
pub(crate) fn negotiate(
    options: &Options,
    mode: Mode,
    authenticate: impl Fn(Socket) -> Result<Connection, PostgresError>,
) -> Result<Connection, PostgresError> {
    let mut socket = connect(options)?;
    let encrypt = |mut socket: Socket| {
        // A store that cannot be used is no reason to do without TLS.
        let config = options.tls.config(mode).map_err(PostgresError::of_task)?;
        socket.start_tls(&config, &options.host).map_err(PostgresError::Tls)?;
        authenticate(socket)
    };
    match mode {
        Mode::Disable => authenticate(socket),
        Mode::Allow => match authenticate(socket) {
            Err(plain) if is_refusal(&plain) => {
                let second = connect(options).and_then(|mut socket| match offers_tls(&mut socket, options)? {
                    true => encrypt(socket),
                    false => Err(plain.clone()),
                });
                second.map_err(|encrypted| both(encrypted, &plain))
            }
            result => result,
        },
        _ if offers_tls(&mut socket, options)? => match encrypt(socket) {
            Err(encrypted) if mode == Mode::Prefer && is_refusal(&encrypted) => {
                let plain =
                    connect(options).and_then(&authenticate).map_err(|plain| both(encrypted.clone(), &plain))?;
                millrace::log(Level::Warn, &format!("the connection to PostgreSQL is not encrypted: {encrypted}"));
                Ok(plain)
            }
            result => result,
        },
        Mode::Prefer => authenticate(socket),
        _ => Err(PostgresError::Unusable(format!(
            "the server does not offer TLS, which the config requires; set ssl = on in postgresql.conf, or change {}",
            options.tls.name("sslmode")
        ))),
    }
}

/// Returns true if the other way may succeed. It cannot with a wrong password, or if the server takes no connections now.
fn is_refusal(error: &PostgresError) -> bool {
    matches!(error, PostgresError::Tls(_) | PostgresError::Server { .. }) && !error.has_code(&["28P01", "53", "57"])
}

/// Joins the errors of both ways. If one of them can pass, that way may be the one that the server accepts.
fn both(encrypted: PostgresError, plain: &PostgresError) -> PostgresError {
    let reason = format!("with TLS: {encrypted}; without TLS: {plain}");
    match encrypted.is_retriable() || plain.is_retriable() {
        _ if encrypted == *plain => encrypted,
        true => PostgresError::Network(reason),
        false => PostgresError::Unusable(reason),
    }
}

/// Sends `SSLRequest`. It reads only one byte: what follows it is not authentic, and must make the handshake fail.
fn offers_tls(socket: &mut Socket, options: &Options) -> Result<bool, PostgresError> {
    let (mut request, mut answer) = (BytesMut::new(), [0]);
    frontend::ssl_request(&mut request);
    let exchanged =
        socket.set_timeout(options.timeout).write_all(&request).and_then(|()| socket.read_exact(&mut answer));
    let network = |reason: &str| Err(PostgresError::Network(reason.to_owned()));
    match (exchanged.map_err(|error| error.kind()), answer) {
        (Err(ErrorKind::WouldBlock), _) => {
            network(&format!("PostgreSQL has not answered within {:?}", options.timeout))
        }
        (Err(_), _) => network("PostgreSQL has closed the connection"),
        (Ok(()), [b'S']) => Ok(true),
        (Ok(()), [b'N']) => Ok(false),
        // Anybody may have written its text, so it is not shown.
        (Ok(()), [b'E']) => network("the server has answered the request for TLS with an error; see its log"),
        (Ok(()), _) => Err(PostgresError::malformed("an unknown answer to the request for TLS")),
    }
}

/// Returns the address in the form that `grants.network` has.
pub(crate) fn address(Options { host, port, .. }: &Options) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn connect(options: &Options) -> Result<Socket, PostgresError> {
    let grant = format!("`grants.network` must contain {}", address(options));
    let unresolved = |error| PostgresError::Network(format!("the name cannot be resolved ({error}); {grant}"));
    let addresses = (options.host.as_str(), options.port).to_socket_addrs().map_err(unresolved)?;
    Socket::connect(addresses.as_slice(), CONNECT_TIMEOUT).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => PostgresError::Unusable(format!("the connection is not allowed; {grant}")),
        _ => PostgresError::Network(format!("cannot connect: {error}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_failed_attempts_are_repeated_if_either_error_can_pass() {
        let error = |code: &str| PostgresError::Server { code: code.into(), message: "no".into() };
        for (encrypted, plain, is_retriable) in
            [("28000", "57P03", true), ("53300", "28000", true), ("28000", "28P01", false)]
        {
            assert_eq!(both(error(encrypted), &error(plain)).is_retriable(), is_retriable, "{encrypted} {plain}");
        }
    }
}
