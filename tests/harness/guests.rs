//! The WebAssembly components that tests load. They are built on first use, in the directory in which the
//! broker's build has already compiled the first-party plugins and all libraries.

#[path = "../../broker/crates/processing/builtins/components.rs"]
mod components;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Returns the component of a crate in `tests/guests`.
///
/// # Panics
/// Panics if the build fails.
#[allow(clippy::panic, reason = "called by tests only")]
pub fn guest(name: &str) -> Vec<u8> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built =
        BUILT.get_or_init(|| components::build(&repository().join("plugins"), &profile_dir(), &["--workspace"]));
    let dir = built.as_ref().unwrap_or_else(|error| panic!("{error}"));
    let path = dir.join(name.replace('-', "_")).with_extension("wasm");
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the component of a first-party plugin. It panics like [`guest`].
#[allow(dead_code, reason = "not every test needs it")]
pub fn plugin(name: &str) -> Vec<u8> {
    guest(name)
}

/// Returns a component in which another text of the same length stands in place of one that it contains.
#[allow(dead_code, reason = "not every test needs it")]
pub fn replaced(component: &[u8], old: &str, new: &str) -> Vec<u8> {
    let mut changed = component.to_vec();
    let starts = component.windows(old.len()).enumerate().filter(|(_, text)| *text == old.as_bytes());
    for (start, _) in starts {
        changed.splice(start..start + old.len(), new.bytes());
    }
    assert!(changed != component, "the component does not contain {old}");
    changed
}

/// Returns the root of the repository: the nearest parent directory that contains `wit/`.
fn repository() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().find(|dir| dir.join("wit").is_dir()).unwrap_or(here).to_owned()
}

/// Returns `<target>/<profile>` of the running test program. Cargo puts the binaries there.
///
/// # Panics
/// Panics if the program is not where cargo has built it.
#[allow(clippy::panic, reason = "called by tests only")]
pub fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().unwrap_or_else(|error| panic!("a test cannot find its own path: {error}"));
    components::profile_dir(&program).unwrap_or_else(|error| panic!("{error}")).to_owned()
}
