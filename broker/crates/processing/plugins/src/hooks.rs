//! Runs the plugins of hooks for the authorizer (`access/hooks/`), and gets the secrets of other plugins from it.

use crate::{Plugins, PluginsInner};
use futures::future::BoxFuture;
use millrace_access::hooks::{CallFailure, HookHost, HookInstances, SecretWatch};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::{Attachment, Hook, HookKind, Image};
use millrace_model::{Message, lock, message};
use millrace_plugin_host::Lane;
use millrace_plugin_host::connector::{ConnectorOptions, HookInstance};
use millrace_plugin_types::ConnectorLimits;
use millrace_shares::Tenant;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of instances of a hook on a node, and thus of its open questions.
const MAX_INSTANCES: usize = 32;
/// Maximum number of those that wait for further questions.
const MAX_IDLE: usize = 8;

/// Runs hooks with the plugins of a node. It does not keep them, because they lead back to the authorizer.
#[derive(Debug)]
pub struct HookPlugins(Weak<PluginsInner>);

impl HookPlugins {
    /// Returns the host of a node's hooks.
    pub fn new(plugins: &Plugins) -> Self {
        Self(Arc::downgrade(&plugins.0))
    }
}

impl HookHost for HookPlugins {
    fn open(&self, hook: &Arc<Hook>) -> Arc<dyn HookInstances> {
        let plugins = Weak::clone(&self.0);
        Arc::new(InstancePool {
            plugins,
            hook: Arc::clone(hook),
            idle: Mutex::default(),
            places: Semaphore::new(MAX_INSTANCES),
        })
    }
}

#[derive(Debug)]
struct InstancePool {
    plugins: Weak<PluginsInner>,
    hook: Arc<Hook>,
    /// Each instance with the secrets of its config.
    idle: Mutex<Vec<(HookInstance, SecretWatch)>>,
    places: Semaphore,
}

impl InstancePool {
    /// Passes a question to an instance, if there is one. An instance that fails is gone.
    async fn use_instance(&self, question: Option<(String, Option<String>)>) -> Result<String, CallFailure> {
        let _place = self.places.acquire().await.map_err(failure)?;
        let idle = {
            let mut idle = lock(&self.idle);
            idle.retain(|(_, secrets)| !secrets.has_changed());
            idle.pop()
        };
        let (mut instance, secrets) = match idle {
            Some(idle) => idle,
            None => {
                let plugins = self.plugins.upgrade().ok_or_else(|| failure("the node stops"))?;
                // The instance serves all clients, whoever needs it first.
                Tenant::NODE.run(Plugins(plugins).start_hook(Arc::clone(&self.hook))).await?
            }
        };
        let answer = match question {
            Some((question, credential)) => instance.ask(question, credential).await.map_err(failure)?,
            None => String::new(),
        };
        let mut idle = lock(&self.idle);
        if idle.len() < MAX_IDLE {
            idle.push((instance, secrets));
        }
        Ok(answer)
    }
}

impl HookInstances for InstancePool {
    fn prepare(&self) -> BoxFuture<'_, Result<(), CallFailure>> {
        Box::pin(async move {
            let is_unused = self.places.available_permits() == MAX_INSTANCES;
            if is_unused && lock(&self.idle).iter().all(|(_, secrets)| secrets.has_changed()) {
                self.use_instance(None).await?;
            }
            Ok(())
        })
    }

    fn ask(&self, question: String, credential: Option<String>) -> BoxFuture<'_, Result<String, CallFailure>> {
        Box::pin(self.use_instance(Some((question, credential))))
    }
}

fn failure(cause: impl ToString) -> CallFailure {
    CallFailure(cause.to_string())
}

impl Plugins {
    /// Starts and configures a hook once.
    ///
    /// # Errors
    /// Fails if its component, its grants, its secrets or its config cannot be used on this node.
    pub fn check_hook(&self, hook: &Hook) -> BoxFuture<'static, Result<(), CallFailure>> {
        let started = self.clone().start_hook(Arc::new(hook.clone()));
        Box::pin(async move { started.await.map(drop) })
    }

    fn start_hook(self, hook: Arc<Hook>) -> BoxFuture<'static, Result<(HookInstance, SecretWatch), CallFailure>> {
        Box::pin(async move {
            let plugin = self.0.components.plugin(hook.plugin.hash).await.map_err(failure)?;
            if plugin.hook_kind() != Some(hook.kind) {
                return Err(failure(format!("{} is no {} hook", hook.plugin, hook.kind)));
            }
            let references = millrace_secrets::hook_references_of(&hook.config, &hook.grants);
            if hook.kind == HookKind::Secrets && !references.is_empty() {
                return Err(failure(
                    "a secrets hook cannot get its own secrets from a hook; write ${file:PATH} or ${env:NAME}",
                ));
            }
            let watch = self.0.watch_secrets(&references);
            let policy = self.0.policy_for(&references).await;
            let name = hook.name.clone();
            let resolve = move |_: &_| resolve_hook(&hook, &policy);
            let resolved = crate::job::run(&*self.0.threads, &Lane::control(), resolve).await;
            let (options, config) = resolved.ok_or_else(|| failure("the node stops"))??;
            Ok((self.0.runtime.start_hook(&plugin, options, name, config).await.map_err(failure)?, watch))
        })
    }
}

/// Returns the options of an instance, and its config with the secrets. Blocks.
///
/// # Errors
/// Fails if the policy does not allow a grant or a secret, or if a secret cannot be read.
pub fn resolve_hook(hook: &Hook, policy: &ConnectorPolicy) -> Result<(ConnectorOptions, String), CallFailure> {
    let mut secrets = millrace_secrets::written_in(&hook.config);
    let mut config = serde_json::from_str(&hook.config).map_err(failure)?;
    millrace_secrets::substitute_all(policy, &mut config, &mut secrets)
        .map_err(|error| failure(format!("a secret of its config cannot be read: {error}")))?;
    let grants = policy.grant(&hook.grants, &mut secrets).map_err(failure)?;
    let limits = ConnectorLimits {
        memory: hook.limits.memory_bytes,
        time: Duration::from_millis(hook.limits.time_ms.into()),
        wait: Duration::from_millis(hook.limits.wait_ms.into()),
    };
    let plugin = hook.plugin.to_string().into();
    let subject = format!("hook/{}", hook.name).into();
    Ok((ConnectorOptions { plugin, subject, limits, grants, secrets }, config.to_string()))
}

/// Returns the references of an attachment that hooks resolve. Without `host_grants`, a config is taken as it is.
pub(crate) fn references_of(attachment: &Attachment) -> Vec<String> {
    let config = if attachment.host_grants.is_some() { attachment.config.as_str() } else { "" };
    millrace_secrets::hook_references_of(config, &attachment.grants)
}

/// Returns the topics, policies, connectors and hooks that refer to the secrets of a hook.
pub fn users_of_secrets(image: &Image, hook: &str) -> Vec<Message> {
    let has = |references: Vec<String>| references.iter().any(|reference| reference.split(':').next() == Some(hook));
    let uses = |attachment: &Attachment| has(references_of(attachment));
    let topics = image.topics().filter(|topic| topic.plugins().any(uses));
    let policies = image.policies().filter(|policy| policy.attachments.iter().any(uses));
    let connectors = image.connectors().filter(|connector| {
        has(millrace_secrets::hook_references(connector.spec.settings.values().map(String::as_str)))
    });
    let hooks = image.hooks().filter(|other| has(millrace_secrets::hook_references_of(&other.config, &other.grants)));
    let mut users = Vec::from_iter(topics.map(|topic| message!("a plugin of the topic {}", topic.name)));
    users.extend(policies.map(|policy| message!("the policy {}", policy.name)));
    users.extend(connectors.map(|connector| message!("the connector {}", connector.name)));
    users.extend(hooks.map(|other| message!("the hook {}", other.name)));
    users
}

impl PluginsInner {
    /// Returns the node's policy with the secrets of these references.
    pub(crate) async fn policy_for(&self, references: &[String]) -> Arc<ConnectorPolicy> {
        let policy = &self.options.policy;
        match &self.options.node {
            Some(node) => node.tenants.with_hook_secrets(policy, &node.cluster.image(), references).await,
            None => Arc::clone(policy),
        }
    }

    pub(crate) fn watch_secrets(&self, references: &[String]) -> SecretWatch {
        self.options.node.as_ref().map(|node| node.tenants.watch_secrets(references)).unwrap_or_default()
    }
}
