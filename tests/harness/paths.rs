//! Directories of the repository and the test cache.

use std::fs::File;
use std::path::{Path, PathBuf};

/// Returns the root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent").to_path_buf()
}

/// Returns the directory for files that are built only once: the client drivers, Kafka's jars, a Python environment.
pub fn cache() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    let cache = target.join("clients");
    std::fs::create_dir_all(&cache).unwrap_or_else(|error| panic!("cannot create {}: {error}", cache.display()));
    cache
}

/// Waits for the lock with this name, which all test programs share. Dropping the file releases it.
pub fn lock(name: &str) -> File {
    let file = File::create(cache().join(format!("{name}.lock"))).expect("a lock file");
    file.lock().expect("the file can be locked");
    file
}

/// Returns a hash of the contents of some files. Files that are built from them have it in their name, so that a change
/// causes a new build.
pub fn fingerprint(files: &[PathBuf]) -> String {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for file in files {
        let bytes = std::fs::read(file).unwrap_or_else(|error| panic!("cannot read {}: {error}", file.display()));
        for byte in bytes {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
    format!("{hash:016x}")
}
