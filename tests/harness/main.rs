//! The `millrace` binary, built with the tests.
//!
//! A broker compiles each component in a child process of its own binary. Hundreds of brokers would compile the same
//! few, so these children keep their results beside the binary, where later builds with the same compiler find them.

use millrace_model::ContentHash;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command, ExitCode};
use std::{env, ffi};

/// The file in which a child keeps its result. It is set when the child has found none.
const RESULT: &str = "MILLRACE_TEST_COMPILED";

/// What decides about compiled code, besides the component: the version of wasmtime, and the options that it gets.
const LOCK_FILE: &str = include_str!("../../Cargo.lock");
const OPTIONS: [&str; 2] = [
    include_str!("../../broker/crates/processing/plugin-host/src/compiler.rs"),
    include_str!("../../broker/crates/processing/plugin-host/src/layout.rs"),
];

fn main() -> io::Result<ExitCode> {
    if let Some(result) = env::var_os(RESULT) {
        let code = millrace::cli::main();
        if code == ExitCode::SUCCESS {
            // Without the copy, the next broker compiles again.
            drop(keep(Path::new(&result)));
        }
        return Ok(code);
    }
    match &Vec::from_iter(env::args_os().skip(1))[..] {
        [command, layout] if command == "compile-component" => reuse_or_compile(command, layout),
        _ => Ok(millrace::cli::main()),
    }
}

fn reuse_or_compile(command: &ffi::OsStr, layout: &ffi::OsStr) -> io::Result<ExitCode> {
    let mut component = Vec::new();
    io::stdin().read_to_end(&mut component)?;
    let results = env::current_exe()?.with_file_name(format!("compiled-{}", compiler_hash()));
    let result = results.join(format!("{}-{}", ContentHash::of(&component), layout.display()));
    // If the lock fails, the component is at worst compiled twice.
    let _lock = lock(&result);
    if let Ok(mut code) = File::open(&result) {
        return io::copy(&mut code, &mut io::stdout()).map(|_| ExitCode::SUCCESS);
    }
    let mut stdin = tempfile::tempfile()?;
    stdin.write_all(&component)?;
    stdin.rewind()?;
    // The process stays the same, so the broker sees the limits and signals of the real compiler.
    Err(Command::new("/proc/self/exe").args([command, layout]).env(RESULT, result).stdin(stdin).exec())
}

fn compiler_hash() -> ContentHash {
    let wasmtime = LOCK_FILE.split("[[package]]").find(|package| package.starts_with("\nname = \"wasmtime\"\n"));
    let wasmtime = wasmtime.unwrap_or(LOCK_FILE);
    ContentHash::of([wasmtime, OPTIONS[0], OPTIONS[1]].concat().as_bytes())
}

/// Waits while another child compiles the same component. The lock outlasts `exec`, and ends with the process.
fn lock(result: &Path) -> io::Result<File> {
    result.parent().map_or(Ok(()), fs::create_dir_all)?;
    let file = File::create(result.with_extension("lock"))?;
    file.lock()?;
    rustix::io::fcntl_setfd(&file, rustix::io::FdFlags::empty())?;
    Ok(file)
}

/// Copies the file that is the standard output.
fn keep(result: &Path) -> io::Result<()> {
    let part = result.with_extension(process::id().to_string());
    fs::copy("/proc/self/fd/1", &part)?;
    fs::rename(part, result)
}
