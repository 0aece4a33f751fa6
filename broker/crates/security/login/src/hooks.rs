//! The logins that `authenticate` hooks decide. A connection asks again while it lasts, so that a revocation reaches it.

use crate::passwords::WRONG;
use crate::refused::Cause;
use crate::remembered::fingerprint;
use crate::{Basis, Connections, Login, Refused, Verified};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::BoxFuture;
use millrace_access::hooks::{Credential, HookUser, LoginAttempt, LoginVerdict};
use millrace_access::{Authorizer, Event, Identity, Proof};
use millrace_config::kafka_keys::Mechanism;
use millrace_metadata::{Hook, HookKind, Image};
use millrace_model::Clock;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A connection looks at its hook's answer this often within the time of the cache, and within these intervals.
const LOOKS: u32 = 8;
const SHORTEST_INTERVAL: Duration = Duration::from_millis(250);
const LONGEST_INTERVAL: Duration = Duration::from_secs(10);

/// The verified certificate of a client.
#[derive(derive_more::Debug)]
#[debug("{user:?}")]
pub struct ClientCertificate {
    /// The name that the rules of the port give it.
    pub user: String,
    /// Its subject as in RFC 2253.
    pub subject: String,
    /// Its encoding.
    pub der: Vec<u8>,
}

/// A login that lasts while the hooks give the same answer.
#[derive(Debug)]
pub(crate) struct HookLogin {
    authorizer: Arc<Authorizer>,
    attempt: LoginAttempt,
    verdict: LoginVerdict,
}

impl HookLogin {
    async fn ask(
        authorizer: &Arc<Authorizer>,
        image: &Image,
        clock: &dyn Clock,
        attempt: LoginAttempt,
    ) -> Result<Self, Cause> {
        let verdict = authorizer.authenticate(image, &attempt).await;
        let verdict = unless_expired(verdict.map_err(|failure| Cause::unavailable(&failure.to_string()))?, clock);
        Ok(Self { authorizer: Arc::clone(authorizer), attempt, verdict })
    }

    fn is_accepted_by(&self, hook: &str) -> bool {
        matches!(&self.verdict, LoginVerdict::Accepted(user) if user.hook == hook)
    }

    /// Returns when the hooks refuse the credential, give it other groups, or have been silent for the time of their cache.
    pub(crate) async fn until_unconfirmed(&self, images: &watch::Receiver<Arc<Image>>, clock: &dyn Clock) {
        let image = || Arc::clone(&images.borrow());
        let mut confirmed = Instant::now();
        loop {
            let shortest = image().hooks_of(HookKind::Authenticate).map(|hook| hook.cache_ms).min();
            let cache = shortest.map_or(Hook::DEFAULT_CACHE, Duration::from_millis);
            tokio::time::sleep((cache / LOOKS).clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL)).await;
            let again = match self.authorizer.authenticate(&image(), &self.attempt).await {
                Ok(verdict) => unless_expired(verdict, clock),
                // The hook that has accepted the login fails only when its kept answer has ended. Others keep none.
                Err(failure) if !self.is_accepted_by(&failure.hook) && confirmed.elapsed() < cache / 2 => continue,
                Err(_) => return,
            };
            confirmed = Instant::now();
            let is_same = match (&self.verdict, &again) {
                (LoginVerdict::Accepted(old), LoginVerdict::Accepted(new)) => {
                    old.name == new.name && old.groups == new.groups
                }
                (old, new) => old == new,
            };
            if !is_same {
                return;
            }
        }
    }
}

fn unless_expired(verdict: LoginVerdict, clock: &dyn Clock) -> LoginVerdict {
    match verdict {
        LoginVerdict::Accepted(HookUser { expires: Some(at), .. }) if at <= clock.now().get() => {
            LoginVerdict::Refused("the credential has expired".to_owned())
        }
        verdict => verdict,
    }
}

fn identity_of(user: &HookUser, host: IpAddr, proof: Proof) -> Identity {
    let groups = user.groups.iter().map(|group| format!("Group:{group}")).collect();
    Identity { groups, ..Identity::user(&user.name, host, proof) }
}

impl Login {
    /// Returns true if the broker has the password of a user, or if it is a super user.
    pub(crate) fn is_own_user(&self, image: &Image, user: &str) -> bool {
        let plain = self.settings.get(Mechanism::Plain);
        plain.is_some_and(|plain| plain.jaas.get(&format!("user_{user}")).is_some())
            || image.security().users.get(user).is_some()
            || self.environment.authorizer.is_super_user(&format!("User:{user}"))
    }

    pub(crate) async fn password_by_hooks(
        &self,
        image: &Image,
        user: &str,
        password: &[u8],
        host: IpAddr,
    ) -> Result<Verified, Cause> {
        // A directory takes an empty password for an anonymous login, which succeeds.
        let text = str::from_utf8(password).ok().filter(|text| !text.is_empty() && !user.is_empty());
        let text = text.ok_or_else(|| Cause::hidden("the name or the password is empty, or no text", WRONG))?;
        let login = self.ask_hooks(image, Credential::Password { user, password: text }, host).await?;
        match login.verdict.clone() {
            // A directory can accept another spelling of such a name.
            LoginVerdict::Accepted(found) if self.is_own_user(image, &found.name) => {
                Err(Cause::hidden("a hook names a user whose password the broker has", WRONG))
            }
            LoginVerdict::Accepted(found) => Ok(self.accept(login, &found, password, host, Proof::Password)),
            LoginVerdict::Refused(reason) => Err(Cause::hidden(reason, WRONG)),
            LoginVerdict::Unknown => Err(Cause::hidden("unknown user", WRONG)),
        }
    }

    /// Returns `None` if no hook has an opinion.
    pub(crate) async fn token_by_hooks(&self, token: &str, host: IpAddr) -> Option<Result<Verified, Cause>> {
        let image = self.environment.image();
        if token.is_empty() || !image.has_hook(HookKind::Authenticate) {
            return None;
        }
        let login = match self.ask_hooks(&image, Credential::Token { token }, host).await {
            Ok(login) => login,
            Err(cause) => return Some(Err(cause)),
        };
        match login.verdict.clone() {
            LoginVerdict::Accepted(found) => {
                Some(Ok(self.accept(login, &found, token.as_bytes(), host, Proof::Bearer)))
            }
            LoginVerdict::Refused(reason) => {
                Some(Err(Cause::hidden(reason, "Authentication failed: the token is refused")))
            }
            LoginVerdict::Unknown => None,
        }
    }

    async fn ask_hooks(&self, image: &Image, credential: Credential<'_>, host: IpAddr) -> Result<HookLogin, Cause> {
        let attempt = LoginAttempt::new(credential, &self.listener, host);
        HookLogin::ask(&self.environment.authorizer, image, &*self.environment.clock, attempt).await
    }

    fn accept(&self, login: HookLogin, user: &HookUser, credential: &[u8], host: IpAddr, proof: Proof) -> Verified {
        let is_repeated = self.environment.audited.insert(fingerprint(&[user.name.as_bytes(), credential]));
        Verified {
            identity: identity_of(user, host, proof),
            expires: user.expires,
            is_repeated,
            of_hook: Some(Arc::new(login)),
        }
    }
}

impl Connections {
    /// Returns the owner of a certificate: the user that a hook names, or else that of the port's rules.
    ///
    /// # Errors
    /// Fails if a hook refuses the certificate, or gives no answer. The failure is audited.
    pub fn certified<'a>(
        &'a self,
        authorizer: &'a Arc<Authorizer>,
        ClientCertificate { user, subject, der }: &'a ClientCertificate,
        listener: &'a str,
        host: IpAddr,
    ) -> BoxFuture<'a, Result<(Identity, Basis), Refused>> {
        Box::pin(async move {
            let basis = self.basis();
            let by_rules = Identity::user(user, host, Proof::Certificate);
            if authorizer.is_super_user(&by_rules.principal) {
                return Ok((by_rules, basis));
            }
            // Without a hook the question is kept, too, because one can be attached while the connection lasts.
            let certificate = &BASE64_STANDARD.encode(der);
            let attempt = LoginAttempt::new(Credential::Certificate { user, subject, certificate }, listener, host);
            let login = HookLogin::ask(authorizer, &basis.image, &*self.clock, attempt).await.and_then(|login| {
                let identity = match &login.verdict {
                    LoginVerdict::Accepted(found) => identity_of(found, host, Proof::Certificate),
                    LoginVerdict::Unknown => by_rules,
                    LoginVerdict::Refused(reason) => {
                        return Err(Cause::hidden(reason, "Authentication failed: the certificate is refused"));
                    }
                };
                Ok((identity, Basis { of_hook: Some(Arc::new(login)), ..basis.clone() }))
            });
            login.map_err(|Cause { reason, refused, .. }| {
                let failure =
                    Event::FailedLogin { user: Some(user), host, listener, mechanism: "SSL", reason: &reason };
                authorizer.audit().record(failure);
                refused
            })
        })
    }
}
