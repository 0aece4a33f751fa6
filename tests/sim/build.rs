//! Compiles the test guest `scripted-source`. The simulation contains it, so that a run needs no other file and no cargo.

#[path = "../../broker/crates/processing/builtins/components.rs"]
mod components;

use std::path::PathBuf;
use std::{env, fs};

const COMPONENT: &str = "scripted_source.wasm";

fn main() {
    if let Err(error) = build() {
        // A value ends with its line.
        error.lines().for_each(|line| println!("cargo::error={line}"));
    }
}

fn build() -> Result<(), String> {
    let package = directory("CARGO_MANIFEST_DIR")?;
    let root = package.ancestors().nth(2).ok_or("CARGO_MANIFEST_DIR is not in the repository")?;
    for watched in ["plugin-sdk", "wit", "tests/guests/scripted-source"] {
        println!("cargo::rerun-if-changed={}", root.join(watched).display());
    }
    let out = directory("OUT_DIR")?;
    let profile = components::profile_dir(&out)?;
    // The other tests build all guests, too. One guest alone would need its libraries with other features.
    let component = components::build(&root.join("plugins"), profile, &["--workspace"])?.join(COMPONENT);
    fs::copy(&component, out.join(COMPONENT)).map(drop).map_err(|error| format!("{}: {error}", component.display()))
}

fn directory(variable: &str) -> Result<PathBuf, String> {
    env::var_os(variable).map(PathBuf::from).ok_or_else(|| format!("{variable} is not set"))
}
