//! Resolves references through the `secrets` hooks, and tells their users of new values.

use super::HookFailure;
use super::answers::Answer;
use super::attached::Question;
use crate::Authorizer;
use futures::future::{BoxFuture, select_all};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::{HookKind, Image};
use millrace_model::lock;
use millrace_secrets::{HookSecretError, HookSecrets};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// The references that running plugins and connectors use.
#[derive(Debug, Default)]
pub(super) struct UsedSecrets(Mutex<BTreeMap<String, UsedSecret>>);

#[derive(Debug, Default)]
struct UsedSecret {
    /// The last answer.
    last: Option<Arc<Answer>>,
    changes: watch::Sender<()>,
    is_renewing: bool,
}

impl UsedSecrets {
    fn note(&self, reference: &str, answer: &Arc<Answer>) {
        let value = |answer: &Answer| if let Answer::Secret(secret) = answer { Some(secret.clone()) } else { None };
        if let Some(used) = lock(&self.0).get_mut(reference)
            && used.last.replace(Arc::clone(answer)).is_some_and(|last| value(&last) != value(answer))
        {
            used.changes.send_replace(());
        }
    }
}

/// Says when one of the secrets of a config has a new value, or none any more. The default one never does.
#[derive(Clone, Debug, Default)]
pub struct SecretWatch(Vec<watch::Receiver<()>>);

impl SecretWatch {
    /// Returns true if a secret has changed since the watch began.
    #[inline]
    pub fn has_changed(&self) -> bool {
        self.0.iter().any(|secret| secret.has_changed().unwrap_or(false))
    }

    /// Waits until [`Self::has_changed`] is true.
    pub fn changed(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.0.is_empty()
                || select_all(self.0.iter_mut().map(|secret| Box::pin(secret.changed()))).await.0.is_err()
            {
                std::future::pending().await
            }
        })
    }
}

#[derive(Serialize)]
struct Request<'a> {
    path: &'a str,
    key: Option<&'a str>,
}

impl Authorizer {
    /// Begins to watch references such as `vault:PATH:KEY`. The caller resolves them afterwards, so that it misses no change.
    pub fn watch_secrets(&self, references: &[String]) -> SecretWatch {
        let mut used = lock(&self.hooks.secrets.0);
        SecretWatch(
            references.iter().map(|reference| used.entry(reference.clone()).or_default().changes.subscribe()).collect(),
        )
    }

    /// Returns a policy that has the secret of each reference, or the reason why there is none.
    pub fn with_hook_secrets<'a>(
        &'a self,
        policy: &'a Arc<ConnectorPolicy>,
        image: &'a Image,
        references: &'a [String],
    ) -> BoxFuture<'a, Arc<ConnectorPolicy>> {
        Box::pin(async move {
            if references.is_empty() {
                return Arc::clone(policy);
            }
            let mut secrets = HookSecrets::new();
            for reference in references {
                let secret = self.secret(image, reference).await.and_then(|answer| match &*answer {
                    Answer::Secret(secret) => Ok(secret.clone()),
                    _ => Err(HookSecretError::Missing(reference.clone())),
                });
                secrets.insert(reference.clone(), secret);
            }
            Arc::new(policy.with_hook_secrets(secrets))
        })
    }

    async fn secret(&self, image: &Image, reference: &str) -> Result<Arc<Answer>, HookSecretError> {
        let (name, place) = reference.split_once(':').unwrap_or((reference, ""));
        let (path, key) = place.split_once(':').map_or((place, None), |(path, key)| (path, Some(key)));
        // Rights on secrets are given by prefix.
        if path.is_empty() || path.split(['/', '\\']).any(|part| part == "..") {
            return Err(HookSecretError::Path(reference.to_owned()));
        }
        let unavailable = |failure: HookFailure| HookSecretError::Unavailable(failure.hook);
        let all = self.hooks.of(image, HookKind::Secrets).map_err(unavailable)?;
        let attached = all.iter().find(|attached| attached.hook.name == name);
        let attached = attached.ok_or_else(|| HookSecretError::NoHook(name.to_owned()))?;
        let answer = attached.ask(&Question::new(&Request { path, key }, reference)).await.map_err(unavailable)?;
        self.hooks.secrets.note(reference, &answer);
        Ok(answer)
    }

    /// Asks for the secrets in use. Their kept answers decide when a hook gets the question. A failure changes nothing.
    pub(super) fn renew_secrets(self: &Arc<Self>, image: &Arc<Image>) {
        let mut all = lock(&self.hooks.secrets.0);
        all.retain(|_, used| used.changes.receiver_count() > 0);
        for (reference, used) in all.iter_mut().filter(|(_, used)| !used.is_renewing) {
            used.is_renewing = true;
            let authorizer = Arc::clone(self);
            let image = Arc::clone(image);
            let reference = reference.clone();
            tokio::spawn(async move {
                drop(authorizer.secret(&image, &reference).await);
                // Changes of the metadata do not make it ask more often.
                tokio::time::sleep(super::UPKEEP / 2).await;
                lock(&authorizer.hooks.secrets.0).entry(reference).and_modify(|used| used.is_renewing = false);
            });
        }
    }
}
