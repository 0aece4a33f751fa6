//! An instance of a hook (`wit/hooks.wit`). It runs like one of a connector, so it can wait for the network without a thread.

use super::{ConnectorInstance, ConnectorOptions, Failure};
use crate::host::Host;
use crate::imports::is_our_version;
use crate::instance::Setup;
use crate::plugin::Plugin;
use crate::stack::memory::WithMemory;
use futures::future::BoxFuture;
use millrace_metadata::HookKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const LIFECYCLE: &str = "millrace:plugin/lifecycle@0.1.1";
/// After a call with less CPU time, the next one begins on its caller's thread. The change of threads would cost about as much.
const QUICK_NS: u64 = 300_000;
/// Maximum number of bytes of an answer.
const MAX_ANSWER: usize = 1 << 20;

/// Returns the kind of a component with these exports, or `None` if it is no hook.
pub(crate) fn kind_of<'a>(exports: impl IntoIterator<Item = &'a str>) -> Option<HookKind> {
    exports.into_iter().find_map(|name| {
        let (interface, version) = name.strip_prefix("millrace:plugin/")?.split_once('@')?;
        HookKind::ALL.into_iter().find(|kind| kind.name() == interface && is_our_version(version))
    })
}

/// Returns the interface and the function that answer the questions of a kind.
const fn export_of(kind: HookKind) -> (&'static str, &'static str) {
    match kind {
        HookKind::Admit => ("millrace:plugin/admit@0.1.1", "admit"),
        HookKind::Authenticate => ("millrace:plugin/authenticate@0.1.1", "authenticate"),
        HookKind::Authorize => ("millrace:plugin/authorize@0.1.1", "authorize"),
        HookKind::Secrets => ("millrace:plugin/secrets@0.1.1", "secret"),
    }
}

/// A configured instance of a hook. After a failure, or after a call was dropped, all calls fail.
#[derive(Debug)]
pub struct HookInstance {
    instance: ConnectorInstance,
    kind: HookKind,
    cpu_ns: Arc<AtomicU64>,
}

/// Gives a missing grant the name that it has in a hook file.
fn with_key_of_hook_file(failure: Failure) -> Failure {
    Failure {
        reason: failure.reason.replace("grants.network does not", "`network` in the hook file does not"),
        ..failure
    }
}

impl HookInstance {
    pub(crate) async fn start(
        host: &Host,
        plugin: &Plugin,
        options: ConnectorOptions,
        name: String,
        config: String,
    ) -> Result<Self, Failure> {
        let kind = plugin.hook_kind().ok_or_else(|| Failure::fatal("the plugin is no hook"))?;
        let label = Arc::clone(&options.plugin);
        let mut instance = ConnectorInstance::start(host, plugin, options).await?;
        let configure = instance.run(move |guest| {
            Box::pin(async move {
                let context = [("host", crate::instance::HOST), ("plugin", &*label), ("hook", name.as_str())];
                let setup = Setup { config: &config, context: &context };
                let (WithMemory(configured, memory),): (WithMemory<Result<(), String>>,) =
                    guest.call(LIFECYCLE, "configure", (setup,)).await?;
                guest.store.data_mut().base.tracer.memory = Some(memory);
                Ok(configured.map_err(Failure::fatal))
            })
        });
        configure.await.map_err(with_key_of_hook_file)?;
        let cpu_ns = Arc::default();
        instance.count_cpu_in(&cpu_ns);
        Ok(Self { instance, kind, cpu_ns })
    }

    /// Returns the answer to a question. Both are JSON. `credential` is removed from what the call logs, and from its error.
    pub fn ask(&mut self, question: String, credential: Option<String>) -> BoxFuture<'_, Result<String, Failure>> {
        Box::pin(async move {
            let (interface, function) = export_of(self.kind);
            let has_credential = credential.is_some();
            self.instance.add_secrets(Vec::from_iter(credential));
            let call = self.instance.run(move |guest| {
                Box::pin(async move {
                    let (answer,): (Result<String, String>,) = guest.call(interface, function, (question,)).await?;
                    let state = guest.store.data_mut();
                    if has_credential && answer.is_ok() {
                        state.log_printed();
                        state.base.secrets.pop();
                    }
                    Ok(answer.map_err(Failure::retriable))
                })
            });
            let answer = call.await.map_err(with_key_of_hook_file)?;
            self.instance.begins_inline = self.cpu_ns.swap(0, Ordering::Relaxed) < QUICK_NS;
            if answer.len() > MAX_ANSWER {
                return Err(Failure::retriable(format!("its answer has more than {MAX_ANSWER} bytes")));
            }
            Ok(answer)
        })
    }
}
