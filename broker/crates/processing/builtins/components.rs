//! Compiles the workspace `plugins/` to WebAssembly components with cargo, from within a build script or a test.
//!
//! The inner cargo has a target directory of its own, so that it does not wait for the lock that the outer one holds. It
//! shares the outer cargo's jobserver and ignores the other settings of the outer build.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles components beside the folder of the outer build's profile, and returns the directory that contains them.
/// `packages` are cargo's arguments that select them; without any, these are the built-in plugins and connectors.
pub(crate) fn build(workspace: &Path, profile_dir: &Path, packages: &[&str]) -> Result<PathBuf, String> {
    // All profiles share one build of the plugins.
    let target_dir = profile_dir.with_file_name("guests");
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace)
        .args(["build", "--release", "--locked", "--target", "wasm32-wasip2", "--target-dir"])
        .arg(&target_dir)
        .args(packages);
    for (name, _) in env::vars_os() {
        if is_of_the_outer_build(&name.to_string_lossy()) {
            command.env_remove(name);
        }
    }
    let output = command.output().map_err(|error| format!("cargo does not run: {error}"))?;
    if output.status.success() {
        return Ok(target_dir.join("wasm32-wasip2/release"));
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    Err(format!("{} does not compile: {}\n{reason}", workspace.display(), output.status))
}

/// Returns `<target>/<profile>` for `OUT_DIR` or for the path of a test program. Cargo has both in its folder `build`.
pub(crate) fn profile_dir(output: &Path) -> Result<&Path, String> {
    let build = output.ancestors().skip(1).find(|dir| dir.ends_with("build"));
    build.and_then(Path::parent).ok_or_else(|| format!("{} is not in a folder `build` of cargo", output.display()))
}

/// Returns true for variables that cargo or rustc set, or that are meant for the host's code. Those that say where registries,
/// proxies, caches and the jobserver are, are kept.
fn is_of_the_outer_build(name: &str) -> bool {
    const KEPT: [&str; 5] = ["CARGO_HOME", "CARGO_HTTP_", "CARGO_MAKEFLAGS", "CARGO_NET_", "CARGO_REGISTR"];
    const REMOVED: [&str; 9] =
        ["CARGO", "RUSTC", "RUSTFLAGS", "RUSTDOC", "MAKEFLAGS", "OUT_DIR", "TARGET", "HOST", "OPT_LEVEL"];
    let starts = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    starts(&REMOVED) && !starts(&KEPT)
}
