//! `millrace plugin build`: runs the tools of the plugin's language.

use super::{Language, Sources, cache};
use crate::cli::arguments::ProjectOptions;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::config::units::show_bytes;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const COMPONENTIZE_QJS: &str = "componentize-qjs@0.4.5";
const COMPONENTIZE_PY: &str = "componentize-py==0.25.1";
/// `jco embed` of version 1.35 fails on Node.js 20.
const JCO: &str = "@bytecodealliance/jco@1.17.0";
const INSTALL_NODE: &str = "install Node.js 18 or later with npm: https://nodejs.org";
const INSTALL_C: &str = "run `apt install clang lld wasi-libc libclang-rt-dev-wasm32`, or set WASI_SDK_PATH to the directory of \
                         https://github.com/WebAssembly/wasi-sdk";
const INSTALL_PYTHON: &str =
    "install Python 3.10 or later with venv: https://www.python.org, or `apt install python3-venv`";

/// `millrace plugin build`
pub fn build(options: &ProjectOptions, output: &mut Output) -> Result<(), CliError> {
    let sources = Sources::open(&options.dir)?;
    match sources.language()? {
        Language::Rust => rust(&sources),
        Language::Js => javascript(&sources),
        Language::Python => python(&sources),
        Language::Go => go(&sources),
        Language::C => c(&sources),
    }?;
    let component = sources.component_path();
    let built = std::fs::metadata(&component);
    let size = built.map_err(|error| CliError::new(format!("{}: {error}", component.display())))?.len();
    output.line(format!("built {} ({})", component.display(), show_bytes(size)));
    Ok(())
}

fn rust(sources: &Sources) -> Result<(), CliError> {
    const TARGET: &str = "wasm32-wasip2";
    let install = "install Rust: https://rustup.rs";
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
    let copied = std::fs::copy(built, sources.component_path());
    copied.map(drop).map_err(|error| CliError::new(format!("{built}: {error}")))
}

fn javascript(sources: &Sources) -> Result<(), CliError> {
    let mut npx = sources.command("npx");
    // The broker calls plugins synchronously.
    npx.args([
        "--yes",
        COMPONENTIZE_QJS,
        "--sync",
        "--wit",
        "wit",
        "--js",
        "plugin.js",
        "--output",
        &sources.component,
    ]);
    run(npx.stdout(io::stderr()), INSTALL_NODE).map(drop)
}

fn python(sources: &Sources) -> Result<(), CliError> {
    let tool = componentize_py()?;
    let mut command = sources.command(tool);
    command.args(["--wit-path", "wit", "componentize", "plugin", "--output", &sources.component]);
    run(command.stdout(io::stderr()), INSTALL_PYTHON).map(drop)
}

fn go(sources: &Sources) -> Result<(), CliError> {
    let mut go = sources.command("go");
    go.env("GOOS", "wasip1").env("GOARCH", "wasm");
    // The SDK calls a function of Go's runtime by its link name.
    go.args(["build", "-buildmode=c-shared", "-buildvcs=false", "-trimpath", "-ldflags=-checklinkname=0 -s -w"]);
    run(go.args(["-o", &sources.module()]), "install Go 1.24 or later: https://go.dev/dl")?;
    componentize(sources)
}

fn c(sources: &Sources) -> Result<(), CliError> {
    let (program, target) = match std::env::var_os("WASI_SDK_PATH") {
        Some(sdk) => (Path::new(&sdk).join("bin/clang"), "--target=wasm32-wasip1"),
        None => ("clang".into(), "--target=wasm32-wasi"),
    };
    let files = std::fs::read_dir(&sources.dir)
        .map_err(|error| CliError::new(format!("{}: {error}", sources.dir.display())))?;
    let mut files: Vec<_> = files.flatten().map(|file| Path::new(".").join(file.file_name())).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "c"));
    files.sort();
    let mut clang = sources.command(program);
    clang.args([target, "-O2", "-Wall", "-msimd128", "-mbulk-memory", "-mexec-model=reactor"]);
    // With the stack at the lowest addresses, its overflow traps instead of overwriting data.
    clang.args(["-Wl,--strip-all,--stack-first", "-o", &sources.module()]).args(files);
    run(&mut clang, INSTALL_C).map_err(|error| match error.next {
        Some(_) => error,
        None => error.next(format!("if the linker or the C library is missing, {INSTALL_C}")),
    })?;
    componentize(sources)
}

/// Makes the component from a core module for WASI 0.1, and removes the module.
fn componentize(sources: &Sources) -> Result<(), CliError> {
    let jco = |arguments: &[&str]| {
        let mut npx = sources.command("npx");
        npx.args(["--yes", "--ignore-scripts", "--prefer-offline", JCO]).args(arguments);
        run(npx.stdout(io::stderr()), INSTALL_NODE)
    };
    let module = sources.module();
    jco(&["embed", &module, "--wit", "wit", "--output", &module])?;
    jco(&["new", &module, "--wasi-reactor", "--output", &sources.component])?;
    std::fs::remove_file(sources.path(&module)).map_err(|error| CliError::new(format!("{module}: {error}")))
}

/// Returns the path of componentize-py. The first call installs it in a virtual environment, which all projects share.
fn componentize_py() -> Result<PathBuf, CliError> {
    let dir = cache()?.join(COMPONENTIZE_PY.replace("==", "-"));
    let tool = dir.join("bin/componentize-py");
    if !tool.exists() {
        let mut venv = Command::new("python3");
        run(venv.args(["-m", "venv", "--clear"]).arg(&dir).stdout(io::stderr()), INSTALL_PYTHON)?;
        let mut pip = Command::new(dir.join("bin/pip"));
        pip.args(["install", "--quiet", "--disable-pip-version-check", COMPONENTIZE_PY]);
        run(pip.stdout(io::stderr()), INSTALL_PYTHON)?;
    }
    Ok(tool)
}

impl Sources {
    /// Returns the path, from the directory, of the core module from which the component is made.
    fn module(&self) -> String {
        format!("{}.core.wasm", self.component)
    }

    /// Returns a command that runs in the directory of the project.
    fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir);
        command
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
