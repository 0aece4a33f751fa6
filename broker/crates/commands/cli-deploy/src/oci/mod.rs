//! Shares components through OCI registries: `millrace plugin push FILE oci://…`, and `use = "oci://…"` in files.
//!
//! Only the command line talks to a registry. It uploads what it has pulled like a component from a file, so a node
//! knows the component by the hash of its bytes, and a tag that moves changes nothing until the next apply.
//!
//! Errors are texts without a place, because the callers know the file and the line. They may quote a registry.

mod artifact;
mod challenge;
mod credentials;
mod registry;
mod transport;

use artifact::Artifact;
use millrace_api::bundle::Bundle;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, printable};
use millrace_config::FileLocation;
use millrace_config::units::show_bytes;
use millrace_files::oci::OciReference;
use millrace_model::ContentHash;
use registry::{Access, Registry};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// What a reference has resolved to.
#[derive(Clone, Debug, Serialize)]
pub struct Pulled {
    /// The reference as the file writes it.
    reference: String,
    /// The digest of the manifest, with which a file can pin the component.
    digest: String,
    /// The hash of the component, whose beginning is in the version of the plugin.
    hash: ContentHash,
}

/// Reads files for a plan or an apply, pulls the components that they name in registries, and notes the digests.
pub fn read_bundle(paths: &[PathBuf], output: &mut Output) -> Result<(Bundle, Vec<Pulled>), CliError> {
    // Each reference is resolved once, so all files get the same component even if its tag moves meanwhile.
    let mut known = BTreeMap::new();
    let bundle = Bundle::read(paths, &mut |reference: &OciReference, place: &FileLocation| {
        let outcome = known.entry(reference.clone()).or_insert_with(|| pull(reference));
        match outcome {
            Ok((_, component)) => Ok(component.clone()),
            Err(reason) => Err(place.problem(printable(&format!("{reference}: {reason}")))),
        }
    })?;
    let pulled: Vec<Pulled> = known.into_values().flatten().map(|(pulled, _)| pulled).collect();
    if !output.is_json() {
        for Pulled { reference, digest, hash } in &pulled {
            output.note(format!("pulled {reference}: digest {digest}, component {:.12}", hash.to_string()));
        }
    }
    Ok((bundle, pulled))
}

/// Returns the component that a reference names.
pub fn download(reference: &OciReference) -> Result<Vec<u8>, CliError> {
    let (_, component) =
        pull(reference).map_err(|reason| CliError::new(printable(&format!("{reference}: {reason}"))))?;
    Ok(component)
}

fn pull(reference: &OciReference) -> Result<(Pulled, Vec<u8>), String> {
    let mut registry = Registry::open(reference, Access::Pull)?;
    let manifest = registry.manifest()?;
    let (hash, size) = artifact::layer_of(&manifest)?;
    let component = registry.blob(hash, size)?;
    artifact::plugin_interfaces(&component)?;
    let digest = format!("sha256:{}", ContentHash::of(&manifest));
    Ok((Pulled { reference: reference.to_string(), digest, hash }, component))
}

/// `millrace plugin push FILE REFERENCE`
pub fn push(component: &[u8], to: &OciReference, as_json: bool, output: &mut Output) -> Result<(), CliError> {
    let digest = upload(component, to).map_err(|reason| CliError::new(printable(&format!("{to}: {reason}"))))?;
    let pinned = OciReference { digest: Some(digest), ..to.clone() };
    let size = u64::try_from(component.len()).unwrap_or(u64::MAX);
    let result = json!({
        "reference": pinned.to_string(),
        "digest": format!("sha256:{digest}"),
        "hash": ContentHash::of(component),
        "size": size,
    });
    let text = format!("pushed {to} ({})\nname it in a file with: use = \"{pinned}\"", show_bytes(size));
    output.result(as_json, &result, text)
}

/// Returns the digest of the manifest.
fn upload(component: &[u8], to: &OciReference) -> Result<ContentHash, String> {
    let Artifact { config, manifest } = Artifact::of(component)?;
    let digest = ContentHash::of(&manifest);
    if to.digest.is_some_and(|named| named != digest) {
        return Err(format!("this component has the digest sha256:{digest}; name that one, or only a tag"));
    }
    let mut registry = Registry::open(to, Access::Push)?;
    registry.put_blob(component)?;
    registry.put_blob(&config)?;
    registry.put_manifest(&manifest)?;
    Ok(digest)
}
