//! The digest of the inputs of a build, which the component carries in its last section.
//!
//! A component in JavaScript or Python is a snapshot of a running interpreter, so two builds differ in their bytes. If
//! their digests are equal, one can stand for the other. A build that is not sure of its inputs writes no digest.
//!
//! ```text
//! the component │ HEAD │ the digest of the inputs │ the hash of all bytes before it
//! ```
//!
//! Tools that rewrite a component keep its custom sections. The last hash makes the digest void in that case.

use millrace_model::ContentHash;
use std::path::Path;
use std::{fs, io};

/// The beginning of a custom section: its id, its size, and its name with the length of that.
const HEAD: &[u8] = b"\x00\x50\x0fmillrace-inputs";
const _: () = assert!(HEAD.len() - 2 + 2 * 32 == 0x50);

/// Returns the digest of the inputs from which a component was built, unless it has none or was changed afterwards.
pub fn inputs_of(component: &[u8]) -> Option<ContentHash> {
    let (hashed, hash) = component.split_last_chunk::<32>()?;
    let (before, inputs) = hashed.split_last_chunk::<32>()?;
    (before.ends_with(HEAD) && ContentHash::of(hashed).bytes() == hash).then(|| ContentHash::new(*inputs))
}

/// Returns what a function makes of a component with one more input. If the component has a digest, so has the result.
pub fn with_further_input(component: &[u8], input: ContentHash, rewrite: &dyn Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let Some(digest) = inputs_of(component) else { return rewrite(component) };
    let (code, _) = component.split_at(component.len() - HEAD.len() - 2 * 32);
    let mut rewritten = rewrite(code);
    append(&mut rewritten, &[digest, input]);
    rewritten
}

/// Appends the digest of these inputs and of the version of Millrace, which decides how the tools are called.
pub(crate) fn append(component: &mut Vec<u8>, inputs: &[ContentHash]) {
    let mut all = env!("CARGO_PKG_VERSION").as_bytes().to_vec();
    all.extend(inputs.iter().flat_map(ContentHash::bytes));
    component.extend_from_slice(HEAD);
    component.extend_from_slice(ContentHash::of(&all).bytes());
    let hash = ContentHash::of(component);
    component.extend_from_slice(hash.bytes());
}

/// Returns a hash of the names and contents of the files below a directory. It follows symbolic links. `is_left_out`
/// gets paths from that directory.
pub(crate) fn hash_directory(dir: &Path, is_left_out: &dyn Fn(&Path) -> bool) -> io::Result<ContentHash> {
    hash_below(dir, Path::new(""), is_left_out)
}

fn hash_below(root: &Path, dir: &Path, is_left_out: &dyn Fn(&Path) -> bool) -> io::Result<ContentHash> {
    let entries = fs::read_dir(root.join(dir))?.map(|entry| entry.map(|entry| dir.join(entry.file_name())));
    let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !is_left_out(path));
    paths.sort();
    let mut listing = Vec::new();
    for path in paths {
        let metadata = fs::metadata(root.join(&path))?;
        let hash = if metadata.is_dir() {
            hash_below(root, &path, is_left_out)?
        } else if metadata.is_file() {
            ContentHash::of(&fs::read(root.join(&path))?)
        } else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        listing.extend_from_slice(path.as_os_str().as_encoded_bytes());
        listing.extend([0, u8::from(metadata.is_dir())]);
        listing.extend_from_slice(hash.bytes());
    }
    Ok(ContentHash::of(&listing))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn built(snapshot: &str, source: &str) -> Vec<u8> {
        let mut component = snapshot.as_bytes().to_vec();
        append(&mut component, &[ContentHash::of(source.as_bytes())]);
        component
    }

    #[test]
    fn the_digest_depends_on_the_inputs_and_not_on_the_snapshot() {
        let digest = inputs_of(&built("one", "source")).unwrap();
        assert_eq!(inputs_of(&built("two", "source")), Some(digest));
        assert_ne!(inputs_of(&built("one", "edited")).unwrap(), digest);
        let with_file = |snapshot, file: &[u8]| {
            let add = |code: &[u8]| [code, file].concat();
            inputs_of(&with_further_input(&built(snapshot, "source"), ContentHash::of(file), &add)).unwrap()
        };
        assert_eq!(with_file("one", b"old"), with_file("two", b"old"));
        assert_ne!(with_file("one", b"old"), with_file("one", b"new"));
    }

    #[test]
    fn a_component_that_was_changed_after_its_build_has_no_digest() {
        let component = built("one", "source");
        for at in 0..component.len() {
            let mut changed = component.clone();
            changed[at] ^= 1;
            assert_eq!(inputs_of(&changed), None, "byte {at}");
        }
        assert_eq!(inputs_of(b"short"), None);
    }
}
