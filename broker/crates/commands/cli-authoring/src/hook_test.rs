//! Runs the hook of a project in this process, with the config, the grants and the limits of its hook file.
//!
//! The result of a question is `{"answer": ANSWER}`, or `{"fault": "REASON"}` if a broker would count it as a failure.

use crate::exceptions;
use crate::hook_questions::{Question, parser};
use crate::local::load;
use crate::query_test::path_of;
use crate::records::JsonRecord;
use crate::samples::{Samples, read_lines};
use millrace_access::hooks::check_answer;
use millrace_cli_base::error::CliError;
use millrace_config::Problems;
use millrace_config::builtin::Builtin;
use millrace_connector_config::ConnectorPolicy;
use millrace_files::component::read_component;
use millrace_files::hook::{HookFile, parse_hooks};
use millrace_files::topic::read_files;
use millrace_metadata::{Hook, HookKind, HookLimits, PluginReference};
use millrace_plugin_host::connector::{ConnectorOptions, Failure, HookInstance};
use millrace_plugin_host::{Plugin, Runtime, RuntimeOptions};
use millrace_toolchains::{Sources, below};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A project that `millrace plugin new` has created for a hook.
pub(crate) struct HookProject {
    pub sources: Sources,
    path: PathBuf,
    file: HookFile,
}

/// A compiled hook.
pub(crate) struct LocalHook<'a> {
    project: &'a HookProject,
    runtime: Runtime,
    plugin: Plugin,
    kind: HookKind,
    options: ConnectorOptions,
    /// With the values of its references.
    config: String,
}

/// Returns the hook file, if the path is that file or its directory.
fn hook_file(path: &Path) -> Option<PathBuf> {
    let file = if path.ends_with("hook.toml") { path.to_owned() } else { below(path, "hook.toml") };
    Some(file).filter(|file| file.exists())
}

/// Fails if the directory has a hook. `what` is a command that works only with records.
pub(crate) fn refuse_hook(dir: &Path, what: &str) -> Result<(), CliError> {
    hook_file(dir).map_or(Ok(()), |file| Err(not_for_hooks(&file, what)))
}

/// Returns the error of a command that works only with records and has got a hook file.
pub(crate) fn not_for_hooks(file: &Path, what: &str) -> CliError {
    let error = CliError::new(format!("{what} is for plugins that get records, and {} has a hook", file.display()));
    error.next("try the hook with `millrace plugin test`, and attach it with `millrace apply`")
}

impl HookProject {
    /// Reads the hook file of a directory, if it has one.
    pub fn open(dir: &Path) -> Result<Option<Self>, CliError> {
        let Some(path) = hook_file(dir) else { return Ok(None) };
        let file = parse_hooks(&read_files(&[&path]).map_err(Problems::from)?)?.pop();
        let component = file.as_ref().and_then(|file| path_of(&file.plugin)).cloned();
        let (Some(file), Some(component)) = (file, component) else {
            return Err(CliError::of_path(&path, "the file must have [hook] with a path"));
        };
        let dir = if dir.is_dir() { dir } else { dir.parent().unwrap_or(dir) };
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        Ok(Some(Self { sources: Sources { dir: dir.to_owned(), component }, path, file }))
    }

    /// Compiles the hook, and resolves its grants and its references on this machine.
    pub fn load(&self, builtins: &[Builtin]) -> Result<LocalHook<'_>, CliError> {
        let path = self.sources.component_path();
        let bytes = read_component(&path)
            .map_err(|reason| CliError::new(reason).next("build the hook with `millrace plugin build`"))?;
        let certificates = Some(Arc::new(millrace_tls::ConnectorCertificates) as _);
        let (runtime, plugin) = load(&bytes, builtins, RuntimeOptions { certificates, ..RuntimeOptions::default() })?;
        let plugin = plugin.map_err(|error| CliError::of_path(&path, error))?;
        let kind = plugin.hook_kind().ok_or_else(|| CliError::of_path(&path, "this plugin is no hook"))?;

        let HookFile { name, plugin: used, wait, .. } = &self.file;
        let [time_ms, wait_ms] = [used.time, *wait].map(|limit| u32::try_from(limit.as_millis()).unwrap_or(u32::MAX));
        let hook = Hook {
            name: name.value.clone(),
            kind,
            plugin: PluginReference {
                name: used.component.value.name(),
                version: "0.0.0".to_owned(),
                hash: plugin.hash(),
            },
            config: used.config.value.clone(),
            grants: used.grants.clone(),
            limits: HookLimits { memory_bytes: used.memory, time_ms, wait_ms },
            cache_ms: 0,
        };
        let (options, config) = millrace_plugins::resolve_hook(&hook, &ConnectorPolicy::default())
            .map_err(|failure| CliError::of_path(&self.path, failure.0))?;
        Ok(LocalHook { project: self, runtime, plugin, kind, options, config })
    }
}

impl LocalHook<'_> {
    /// Reads `test/input.jsonl`. The samples have only the line of each question.
    pub fn questions(&self) -> Result<(Vec<Question>, Samples), CliError> {
        let path = self.project.sources.path("test/input.jsonl");
        let advice = format!("write a question of `interface {}` in hooks.wit in each line", self.kind.name());
        let lines = read_lines(&path, parser(self.kind)).map_err(|error| error.next(advice))?;
        let (records, questions) =
            lines.into_iter().map(|(line, question)| (JsonRecord { line, ..JsonRecord::default() }, question)).unzip();
        Ok((questions, Samples { path, records, has_json: false }))
    }

    async fn start(&self) -> Result<HookInstance, CliError> {
        let name = self.project.file.name.value.clone();
        let started = self.runtime.start_hook(&self.plugin, self.options.clone(), name, self.config.clone()).await;
        started.map_err(|failure| CliError::of_path(&self.project.path, format!("the hook does not start: {failure}")))
    }

    /// Returns the result of each question, and the bytes of memory that an instance has used. Faults carry their stacks as exceptions.
    pub async fn ask(&self, questions: Vec<Question>) -> Result<(Vec<Value>, u64), CliError> {
        let mut instance = self.start().await?;
        let mut memory = self.runtime.connector_memory();
        let mut results = Vec::new();
        for Question { json, credential } in questions {
            let answer = instance.ask(json, credential).await.and_then(|answer| self.checked(&answer));
            memory = memory.max(self.runtime.connector_memory());
            match answer {
                Ok(answer) => results.push(json!({"answer": answer})),
                Err(Failure { reason, .. }) => {
                    results.push(exceptions::add(json!({"fault": reason.lines().next()}), Some(reason)));
                    // A broker discards the instance, too.
                    drop(instance);
                    instance = self.start().await?;
                }
            }
        }
        Ok((results, memory))
    }

    fn checked(&self, answer: &str) -> Result<Value, Failure> {
        check_answer(self.kind, answer).map_err(Failure::fatal)?;
        serde_json::from_str(answer).map_err(Failure::fatal)
    }
}
