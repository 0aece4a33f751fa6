//! Compiles the first-party plugins and connectors, and lists the sources from which `millrace plugin new` makes a project.

mod components;
#[path = "../../base/config/src/optional.rs"]
mod optional;

use optional::OPTIONAL;
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The variable with the directory of the optional plugins that the binary is to contain.
const BUNDLE: &str = "MILLRACE_BUNDLE_PLUGINS";

fn main() {
    if let Err(error) = build() {
        // A value ends with its line.
        error.lines().for_each(|line| println!("cargo::error={line}"));
    }
}

fn build() -> Result<(), String> {
    let package = directory("CARGO_MANIFEST_DIR")?;
    let root = package.ancestors().nth(4).ok_or("CARGO_MANIFEST_DIR is not in the repository")?;
    for watched in ["plugin-sdk", "wit", "broker/crates/processing/builtins", "examples/plugin"] {
        println!("cargo::rerun-if-changed={}", root.join(watched).display());
    }
    let workspace = root.join("plugins");
    watch_code(&workspace).map_err(|error| format!("{}: {error}", workspace.display()))?;
    println!("cargo::rustc-env=PLUGINS_VERSION={}", version(&workspace)?);
    let out = directory("OUT_DIR")?;
    list_sources(root, &out.join("sources.rs")).map_err(|error| format!("the sources cannot be listed: {error}"))?;
    list_optional(&workspace.join("optional"), &out)?;
    let built = components::build(&workspace, components::profile_dir(&out)?, &[])?;
    copy_components(&built, &out).map_err(|error| format!("{}: {error}", built.display()))
}

/// Tells cargo to run this script again when the code of a plugin changes. A changed page is no reason to compile the broker
/// again. A new file is noticed through the file that names it, and a new crate through the lock file.
fn watch_code(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("target") && !path.ends_with("optional") {
            watch_code(&path)?;
        } else if path.is_file() && path.extension().is_none_or(|extension| extension != "md") {
            println!("cargo::rerun-if-changed={}", path.display());
        }
    }
    Ok(())
}

/// Writes an array with the optional plugins. It is empty unless a variable names the directory of their components.
fn list_optional(workspace: &Path, out: &Path) -> Result<(), String> {
    println!("cargo::rerun-if-env-changed={BUNDLE}");
    let mut entries = String::new();
    if let Some(built) = env::var_os(BUNDLE).map(PathBuf::from) {
        println!("cargo::rerun-if-changed={}", workspace.join("Cargo.toml").display());
        let version = version(workspace)?;
        for name in OPTIONAL {
            let file = built.join(name.replace('-', "_")).with_extension("wasm");
            if !file.is_absolute() || !file.is_file() {
                let next = "set it to the absolute path that plugins/optional/build prints";
                return Err(format!("{BUNDLE}: there is no component {}; {next}", file.display()));
            }
            println!("cargo::rerun-if-changed={}", file.display());
            copy_component(&file, out).map_err(|error| format!("{}: {error}", file.display()))?;
            entries.push_str(&format!("builtin!({name:?}, {version:?}),\n"));
        }
    }
    fs::write(out.join("optional.rs"), format!("&[\n{entries}]\n")).map_err(|error| error.to_string())
}

/// Copies the components, so that the crate finds them after the target directory was moved, and writes their hashes.
fn copy_components(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wasm") {
            copy_component(&path, to)?;
        }
    }
    Ok(())
}

fn copy_component(path: &Path, to: &Path) -> io::Result<()> {
    let component = fs::read(path)?;
    let copy = to.join(path.file_name().unwrap_or_default().to_string_lossy().replace('_', "-"));
    fs::write(copy.with_extension("sha256"), Sha256::digest(&component))?;
    fs::write(copy, component)
}

/// Writes an array with the path and the text of each file of the templates, the SDKs and the plugin interface.
fn list_sources(root: &Path, list: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    let mut paths: Vec<PathBuf> =
        ["examples/plugin", "plugin-sdk", "wit"].iter().map(|folder| root.join(folder)).collect();
    while let Some(path) = paths.pop() {
        if !path.is_dir() {
            files.push(path);
        } else if path.file_name().is_none_or(|name| name != "target" && name != "__pycache__") {
            for entry in fs::read_dir(path)? {
                paths.push(entry?.path());
            }
        }
    }
    files.sort();
    let line = |path: &PathBuf| {
        let short = path.strip_prefix(root).unwrap_or(path).display().to_string();
        format!("({short:?}, include_str!({:?})),\n", path.display().to_string())
    };
    fs::write(list, format!("&[\n{}]\n", files.iter().map(line).collect::<String>()))
}

/// The version that all first-party plugins share.
fn version(workspace: &Path) -> Result<String, String> {
    let manifest = workspace.join("Cargo.toml");
    let text = fs::read_to_string(&manifest).map_err(|error| format!("{}: {error}", manifest.display()))?;
    let mut lines = text.lines().skip_while(|line| line.trim() != "[workspace.package]");
    let version =
        lines.find_map(|line| line.strip_prefix("version = ")).map(|version| version.trim_matches('"').to_owned());
    version.ok_or_else(|| format!("{} has no version", manifest.display()))
}

fn directory(variable: &str) -> Result<PathBuf, String> {
    env::var_os(variable).map(PathBuf::from).ok_or_else(|| format!("{variable} is not set"))
}
