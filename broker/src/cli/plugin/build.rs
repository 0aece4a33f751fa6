//! `millrace plugin build`: runs the tools of the plugin's language.

mod javascript;
mod python;

use super::language::Language;
use super::local::cache;
use super::project::{ProjectOptions, Sources};
use crate::cli::error::CliError;
use crate::cli::output::Output;
use millrace_config::units::show_bytes;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME as ADAPTER_NAME, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER as ADAPTER,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

const INSTALL_C: &str = "run `apt install clang lld wasi-libc libclang-rt-dev-wasm32`, or set WASI_SDK_PATH to the directory of \
                         https://github.com/WebAssembly/wasi-sdk";

/// `millrace plugin build`
pub fn build(options: &ProjectOptions, output: &mut Output) -> Result<(), CliError> {
    let sources = Sources::open(&options.dir)?;
    sources.check_component_path()?;
    match sources.language()? {
        Language::Rust => rust(&sources),
        Language::Js => javascript::build(&sources),
        Language::Python => python::build(&sources, output),
        Language::Go => go(&sources),
        Language::C => c(&sources),
    }?;
    let component = sources.component_path();
    let built = std::fs::metadata(&component);
    let size = built.map_err(|error| CliError::of_path(&component, error))?.len();
    let component = component.display().to_string();
    let line = format!("built {component} ({})", show_bytes(size));
    output.result(output.is_json(), &serde_json::json!({"built": component, "size": size}), line)
}

fn rust(sources: &Sources) -> Result<(), CliError> {
    const TARGET: &str = "wasm32-wasip2";
    let install = "install Rust 1.95 or later: https://rustup.rs, or `rustup update`";
    check_version(sources.command("rustc").arg("--version"), [1, 95], install)?;
    let libraries = run(sources.command("rustc").args(["--print", "target-libdir", "--target", TARGET]), install)?;
    if !Path::new(libraries.trim()).is_dir() {
        let missing = format!("the Rust toolchain of this directory cannot compile for {TARGET}");
        return Err(CliError::new(missing).next(format!("run `rustup target add {TARGET}` there")));
    }
    let mut cargo = sources.command("cargo");
    cargo.args(["build", "--release", "--target", TARGET, "--message-format", "json-render-diagnostics"]);
    let messages = run(&mut cargo, install)?;
    let files = messages.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?.get("filenames").cloned());
    let files: Vec<String> =
        files.filter_map(|files| serde_json::from_value(files).ok()).flat_map(Vec::into_iter).collect();
    let built: Option<&String> = files.iter().rfind(|file| file.ends_with(".wasm"));
    let built = built.ok_or_else(|| {
        CliError::new("cargo has built no component").next("Cargo.toml needs `crate-type = [\"cdylib\"]` in [lib]")
    })?;
    // `fs::copy` would empty the file if the topic file names cargo's own.
    sources.write_component(&std::fs::read(built).map_err(|error| CliError::new(format!("{built}: {error}")))?)
}

fn go(sources: &Sources) -> Result<(), CliError> {
    let install = "install Go 1.24 or later: https://go.dev/dl";
    check_version(sources.command("go").arg("version"), [1, 24], install)?;
    let (mut go, module) = (sources.command("go"), module_path()?);
    go.env("GOOS", "wasip1").env("GOARCH", "wasm");
    // The SDK calls a function of Go's runtime by its link name.
    go.args(["build", "-buildmode=c-shared", "-buildvcs=false", "-trimpath", "-ldflags=-checklinkname=0 -s -w"]);
    run(go.arg("-o").arg(&module), install)?;
    componentize(sources, &module)
}

fn c(sources: &Sources) -> Result<(), CliError> {
    let (program, target) = match std::env::var_os("WASI_SDK_PATH") {
        Some(sdk) => (Path::new(&sdk).join("bin/clang"), "--target=wasm32-wasip1"),
        None => ("clang".into(), "--target=wasm32-wasi"),
    };
    let files = std::fs::read_dir(&sources.dir).map_err(|error| CliError::of_path(&sources.dir, error))?;
    let mut files: Vec<_> = files.flatten().map(|file| Path::new(".").join(file.file_name())).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "c"));
    files.sort();
    let (mut clang, module) = (sources.command(&program), module_path()?);
    clang.args([target, "-O2", "-Wall", "-msimd128", "-mbulk-memory", "-mexec-model=reactor"]);
    // With the stack at the lowest addresses, its overflow traps instead of overwriting data.
    clang.args(["-Wl,--strip-all,--stack-first", "-o"]).arg(&module).args(files);
    run(&mut clang, INSTALL_C).map_err(|error| {
        // If even an empty file cannot be linked, the mistake is not in the plugin.
        let mut empty = sources.command(&program);
        empty.args([target, "-mexec-model=reactor", "-xc", "/dev/null", "-o"]).arg(&module);
        let is_incomplete = empty.output().is_ok_and(|output| !output.status.success());
        drop(std::fs::remove_file(&module));
        if is_incomplete { CliError::new("clang cannot link for WebAssembly").next(INSTALL_C) } else { error }
    })?;
    componentize(sources, &module)
}

/// Returns the path to which a compiler writes its core module.
fn module_path() -> Result<PathBuf, CliError> {
    let dir = cache()?;
    let absolute = std::fs::create_dir_all(&dir).and_then(|()| dir.canonicalize());
    let absolute = absolute.map_err(|error| CliError::of_path(&dir, error))?;
    Ok(absolute.join(format!("module-{}.wasm", std::process::id())))
}

/// Makes the component from a core module for WASI 0.1 and the world in `wit/`, and removes the module.
fn componentize(sources: &Sources, module: &Path) -> Result<(), CliError> {
    let read = std::fs::read(module).and_then(|bytes| std::fs::remove_file(module).map(|()| bytes));
    let mut module = read.map_err(|error| CliError::of_path(module, error))?;
    let mut wit = Resolve::default();
    let component = wit.push_dir(sources.path("wit")).and_then(|(package, _)| {
        embed_component_metadata(&mut module, &wit, wit.select_world(&[package], None)?, StringEncoding::UTF8)?;
        // A broker validates the component when it compiles it.
        ComponentEncoder::default().module(&module)?.adapter(ADAPTER_NAME, ADAPTER)?.encode()
    });
    sources.write_component(&component.map_err(|error| {
        CliError::new(format!("the compiled module cannot become a component: {error:#}"))
            .next("wit/world.wit must name the kind of the plugin, and all interfaces that it imports")
    })?)
}

impl Sources {
    fn write_component(&self, component: &[u8]) -> Result<(), CliError> {
        let path = self.component_path();
        std::fs::write(&path, component).map_err(|error| CliError::of_path(&path, error))
    }

    /// Returns a command that runs in the directory of the project.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir);
        command
    }
}

/// Fails if the first version that a command prints is below `least`. A tool whose answer has no version is given a try.
fn check_version(command: &mut Command, least: [u32; 2], install: &str) -> Result<(), CliError> {
    let printed = run(command, install)?;
    let version = printed.split(|character: char| !character.is_ascii_digit() && character != '.').find_map(|word| {
        let mut numbers = word.split('.').map(str::parse::<u32>);
        Some([numbers.next()?.ok()?, numbers.next()?.ok()?])
    });
    match version {
        Some(found @ [major, minor]) if found < least => {
            let program = command.get_program().to_string_lossy();
            Err(CliError::new(format!("{program} {major}.{minor} is too old")).next(install))
        }
        _ => Ok(()),
    }
}

/// Runs a tool and returns its stdout, unless the command sends that elsewhere. `install` says how to get the tool if it is missing.
fn run(command: &mut Command, install: &str) -> Result<String, CliError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.stderr(Stdio::inherit()).output().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => CliError::new(format!("{program} is missing")).next(install),
        _ => CliError::new(format!("{program}: {error}")),
    })?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(CliError::new(format!("{program} failed: {}", output.status)))
    }
}
