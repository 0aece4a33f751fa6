//! Lists the files of the console, which the binary contains, and chooses options of the linker.
//!
//! The files belong to the topmost crate, so that a change of one compiles no other crate again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// The first glibc that can load packed relocations.
const FIRST_GLIBC: (u32, u32) = (2, 36);

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=console");
    // The loader reads all relocations at each start, and unpacked they are 3 MB. The C library of another target is not known.
    if env::var("HOST") == env::var("TARGET") && glibc().is_some_and(|version| version >= FIRST_GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    let mut files = Vec::new();
    list("", &mut files)?;
    files.sort();
    let entry = |path: &String| {
        format!("({path:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/console/\", {path:?}))),\n")
    };
    let out = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(out.join("console.rs"), format!("&[\n{}]\n", files.iter().map(entry).collect::<String>()))
}

/// Adds the files that a browser needs from a folder of the console. `folder` is empty, or ends with a slash.
fn list(folder: &str, files: &mut Vec<String>) -> io::Result<()> {
    let entries = match fs::read_dir(Path::new("console").join(folder)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{folder}{name}");
        if name.starts_with('.') || name == "node_modules" {
            continue;
        }
        if entry.path().is_dir() {
            list(&format!("{path}/"), files)?;
        } else if is_needed(&path) {
            files.push(path);
        }
    }
    Ok(())
}

/// Types and configs are only for the checks of the code.
fn is_needed(path: &str) -> bool {
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| path.ends_with(ending));
    match path.split_once('/') {
        Some(("src" | "vendor", _)) => !ends_with(&[".ts", ".mts", ".json", "~"]),
        _ => path == "index.html" || ends_with(&[".css", ".svg"]),
    }
}

/// Returns the version of this machine's glibc, if it has one.
fn glibc() -> Option<(u32, u32)> {
    let output = String::from_utf8(Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout).ok()?;
    let mut numbers = output.trim().strip_prefix("glibc ")?.split('.').map(|number| number.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}
