//! The commands for authors of plugins: `millrace plugin new`, `build`, `test`, `inspect`, `dev`, `replay` and `shadow`. The last three need a broker.

mod build;
mod cost;
mod dev;
mod inspect;
mod new;
mod pitfalls;
mod project;
mod properties;
mod records;
pub mod replay;
pub mod shadow;
mod test;
mod trial;

use super::arguments::{Kind, Language};
use super::error::CliError;
use super::remote::progress;
pub use build::build;
pub use dev::dev;
pub use inspect::inspect;
use millrace_model::{ContentHash, SystemClock, SystemRandom};
use millrace_plugin_host::{Compiler, LoadError, Plugin, Runtime, RuntimeOptions};
pub use new::new;
use project::{Project, Sources};
use std::path::PathBuf;
use std::sync::Arc;
pub use test::test;

impl Language {
    /// All languages.
    const ALL: [Self; 5] = [Self::Rust, Self::Js, Self::Python, Self::Go, Self::C];

    /// Returns the source file of a plugin in a project.
    const fn source(self) -> &'static str {
        match self {
            Self::Rust => "src/lib.rs",
            Self::Js => "plugin.js",
            Self::Python => "plugin.py",
            Self::Go => "plugin.go",
            Self::C => "plugin.c",
        }
    }

    /// Returns the file of a project that documents the SDK.
    const fn reference(self) -> &'static str {
        match self {
            Self::Rust => "sdk/src/examples.rs",
            Self::Js => "millrace.d.ts",
            Self::Python => "millrace.py",
            Self::Go => "millrace/millrace.go",
            Self::C => "millrace.h",
        }
    }

    /// Returns the folder of the language in `examples/plugin/` and `plugin-sdk/`.
    const fn folder(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Js => "javascript",
            Self::Python => "python",
            Self::Go => "go",
            Self::C => "c",
        }
    }
}

impl Kind {
    /// Returns the name of the kind's folder and sources in `examples/plugin/`.
    const fn name(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Transform => "transform",
            Self::Validate => "validate",
            Self::Route => "route",
            Self::Aggregate => "aggregate",
            Self::Source => "source",
            Self::Sink => "sink",
        }
    }
}

/// Returns the directory for the tools of languages and for compiled plugins.
fn cache() -> Result<PathBuf, CliError> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| variable("HOME").map(|home| home.join(".cache")));
    cache.map(|cache| cache.join("millrace")).ok_or_else(|| {
        CliError::new("there is no directory for caches").next("set HOME or XDG_CACHE_HOME to a directory")
    })
}

/// Compiles a component as a broker does, with the same limits. The compiled code is kept until another component is compiled.
fn load(component: &[u8]) -> Result<(Runtime, Result<Plugin, LoadError>), CliError> {
    let options = RuntimeOptions {
        cache: Some(cache()?.join("compiled")),
        compiler: Compiler::of_this_binary(),
        ..RuntimeOptions::default()
    };
    let runtime = Runtime::new(options, Arc::new(SystemClock::default()), Arc::new(SystemRandom));
    let runtime = runtime.map_err(|error| CliError::new(error.to_string()))?;
    let working = progress("compiling the plugin".to_owned());
    let (plugin, hash) = (runtime.load(component), ContentHash::of(component));
    working.finish_and_clear();
    // If this fails, the directory only takes more space.
    drop(runtime.retain_compiled(|other| other == hash));
    Ok((runtime, plugin))
}
