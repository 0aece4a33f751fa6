//! Failed logins: what the client is told, and what the audit log says.

use std::time::Duration;
use thiserror::Error;

/// The most characters of a client's text in a log line or an error.
const MOST_SHOWN: usize = 256;

/// A failed login. Its text is for the client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refused {
    /// The credential is wrong, expired or malformed.
    #[error("{0}")]
    Invalid(String),
    /// The credential cannot be checked now, so the client should try again.
    #[error("{0}")]
    Unavailable(String),
}

/// A failed login with what only the audit log shows.
#[derive(Debug)]
pub(crate) struct Cause {
    pub(crate) refused: Refused,
    pub(crate) reason: String,
    pub(crate) user: Option<String>,
    /// The delay of the refusal, if it is longer than that of the port.
    pub(crate) delay: Duration,
    /// False if no password could have been right, so that the attempt does not count as a wrong guess.
    pub(crate) is_guess: bool,
}

impl Cause {
    /// The client gets `message`, which does not give the reason away.
    pub(crate) fn hidden(reason: impl Into<String>, message: impl Into<String>) -> Self {
        let refused = Refused::Invalid(message.into());
        Self { refused, reason: reason.into(), user: None, delay: Duration::ZERO, is_guess: true }
    }

    /// The client gets the reason.
    pub(crate) fn told(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::hidden(reason.clone(), format!("Authentication failed: {reason}"))
    }

    pub(crate) fn unavailable(reason: &str) -> Self {
        let refused = Refused::Unavailable(format!("Authentication is not possible now: {reason}"));
        Self { refused, reason: reason.to_owned(), user: None, delay: Duration::ZERO, is_guess: false }
    }

    /// Adds the name that the client has claimed.
    pub(crate) fn of_user(self, user: &str) -> Self {
        Self { user: Some(shortened(user)), ..self }
    }
}

/// Returns the beginning of a client's text.
pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(MOST_SHOWN).collect()
}
