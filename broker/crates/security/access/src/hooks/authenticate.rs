//! Asks the `authenticate` hooks who a client is.

use super::HookFailure;
use super::answers::{Answer, HookUser};
use super::attached::Question;
use crate::Authorizer;
use futures::future::BoxFuture;
use millrace_metadata::{HookKind, Image};
use serde::Serialize;
use std::net::IpAddr;
use std::sync::Arc;

/// What a client has presented.
#[derive(Clone, Copy, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[expect(missing_docs, reason = "`wit/hooks.wit` describes the fields")]
#[allow(missing_debug_implementations, reason = "it has a password or a token")]
pub enum Credential<'a> {
    Password { user: &'a str, password: &'a str },
    Token { token: &'a str },
    Certificate { user: &'a str, subject: &'a str, certificate: &'a str },
}

/// The question about one credential. A connection keeps it, to learn of a revocation.
#[derive(Clone, Debug)]
pub struct LoginAttempt(Arc<Question>);

impl LoginAttempt {
    /// Returns the question about a client of a listener.
    pub fn new(credential: Credential<'_>, listener: &str, host: IpAddr) -> Self {
        #[derive(Serialize)]
        struct Request<'a> {
            #[serde(flatten)]
            credential: Credential<'a>,
            listener: &'a str,
            host: IpAddr,
        }
        let secret = match credential {
            Credential::Password { password: secret, .. } | Credential::Token { token: secret } => Some(secret),
            Credential::Certificate { .. } => None,
        };
        let host = host.to_canonical();
        Self(Question::of_login(&Request { credential, listener, host }, host, secret))
    }
}

/// What the first hook with an opinion says about a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginVerdict {
    /// No hook has an opinion.
    Unknown,
    /// A hook refuses it. The reason is for the audit log.
    Refused(String),
    /// It is that of this user.
    Accepted(HookUser),
}

impl Authorizer {
    /// Asks the `authenticate` hooks in turn. None can make a client the user that `super.users` names, because a directory could
    /// have another account with that name.
    ///
    /// # Errors
    /// Fails if a hook gives no answer.
    pub fn authenticate<'a>(
        &'a self,
        image: &'a Image,
        attempt: &'a LoginAttempt,
    ) -> BoxFuture<'a, Result<LoginVerdict, HookFailure>> {
        Box::pin(async move {
            for attached in self.hooks.of(image, HookKind::Authenticate)? {
                let hook = &attached.hook;
                return Ok(match &*attached.ask(&attempt.0).await? {
                    Answer::User(user) if self.is_super_user(&format!("User:{}", user.name)) => {
                        let advice = "give that user a password of the broker, or name a group in super.users";
                        LoginVerdict::Refused(format!("the hook {} names a super user; {advice}", hook.name))
                    }
                    Answer::User(user) => LoginVerdict::Accepted(HookUser { hook: hook.name.clone(), ..user.clone() }),
                    Answer::Refuse(reason) => {
                        LoginVerdict::Refused(format!("the hook {} refuses: {reason}", hook.name))
                    }
                    _ => continue,
                });
            }
            Ok(LoginVerdict::Unknown)
        })
    }
}
