//! Builds the test programs with cargo.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, io};

/// An executable with tests.
pub struct Program {
    /// The name of its target, such as `clients` or `millrace_storage`.
    pub name: String,
    /// The name of its package.
    pub package: String,
    /// The folder of its package.
    pub folder: PathBuf,
    pub executable: PathBuf,
    /// True for the unit tests of a library or a binary.
    pub has_unit_tests: bool,
}

impl Program {
    /// Returns a command that starts the program where cargo would.
    pub fn command(&self) -> Command {
        let mut command = without_own_package(Command::new(&self.executable));
        command.current_dir(&self.folder);
        command.env("CARGO_MANIFEST_DIR", &self.folder).env("CARGO_PKG_NAME", &self.package);
        command
    }
}

/// Returns `cargo test` for the workspace.
fn cargo_test(options: &[String]) -> Command {
    let mut command = without_own_package(Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into())));
    command.args(["test", "--workspace"]).args(options);
    command
}

/// Removes the variables with which `cargo run` has described this package. Some build scripts watch them, so another
/// cargo would compile their libraries again.
fn without_own_package(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Builds the test programs that the options select. Cargo shows its progress and its errors itself.
pub fn build(options: &[String]) -> io::Result<Vec<Program>> {
    let mut cargo = cargo_test(options);
    let output =
        cargo.args(["--no-run", "--message-format=json-render-diagnostics"]).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(io::Error::other("the tests cannot be built"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).lines().filter_map(program).collect())
}

/// Returns the test program that a message of cargo announces, if it does.
fn program(line: &str) -> Option<Program> {
    let message: Value = serde_json::from_str(line).ok()?;
    let text = |pointer| message.pointer(pointer)?.as_str();
    if !message.pointer("/profile/test")?.as_bool()? {
        return None;
    }
    // An id ends with `#NAME@VERSION`, because no package of ours has the name of its folder.
    let (_, package) = text("/package_id")?.rsplit_once('#')?;
    Some(Program {
        package: package.split('@').next()?.to_owned(),
        name: text("/target/name")?.to_owned(),
        folder: Path::new(text("/manifest_path")?).parent()?.to_owned(),
        executable: text("/executable")?.into(),
        has_unit_tests: text("/target/kind/0")? != "test",
    })
}
