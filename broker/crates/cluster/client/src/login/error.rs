//! The reasons why a client and a listener do not admit each other.

use millrace_secrets::TokenFileError;
use std::io;
use thiserror::Error;

/// The reason why a connection was not secured or authenticated. No request was sent on it.
#[derive(Debug, Error)]
pub enum LoginError {
    /// One side has refused the other in the TLS handshake.
    #[error(transparent)]
    Tls(io::Error),
    /// The client has no TLS, and the listener has answered with a TLS alert.
    #[error("the listener expects TLS; set security.protocol to SSL or SASL_SSL")]
    ListenerHasTls,
    /// The client has no SASL, and the listener has closed the connection at its first request.
    #[error(
        "the listener expects a login by SASL ({offered}); set security.protocol to SASL_SSL or SASL_PLAINTEXT, and give credentials"
    )]
    ListenerHasSasl {
        /// The mechanisms of the listener.
        offered: String,
    },
    /// The client has SASL, and the listener does not.
    #[error("the listener has no SASL; set security.protocol to SSL or PLAINTEXT, or name another port")]
    ListenerHasNoSasl,
    /// The listener does not have the mechanism.
    #[error("the listener does not offer {wanted}; set sasl.mechanism to one of: {offered}")]
    Mechanism {
        /// The mechanism of the client.
        wanted: &'static str,
        /// Those of the listener.
        offered: String,
    },
    /// The broker has refused the credentials, with this message.
    #[error("the login was refused ({0}); check the credentials and sasl.mechanism")]
    Rejected(String),
    /// The broker has broken the rules of SCRAM in this way.
    #[error("the broker cannot be trusted, because {0}; check its address")]
    Untrusted(&'static str),
    /// The identity provider has refused the client with this message.
    #[error("there is no OAuth token: {0}")]
    NoToken(String),
    /// The file has no token.
    #[error("there is no OAuth token: {0}")]
    TokenFile(TokenFileError),
    /// The identity provider does not work now. Unlike the other errors, this one may end by itself.
    #[error("{0}")]
    Unavailable(String),
}
