//! Makes another build of the same inputs no change for `millrace plan` and `apply`.
//!
//! The request then names the component that the topic already has. So the broker still knows components only by the
//! hash of their bytes, and need not compile the new build. If anything is unknown, the request stays as it is.

use millrace_api::bundle::Bundle;
use millrace_api::{TopicInfo, Upload};
use millrace_cli_base::client::Client;
use millrace_files::TopicFile;
use millrace_files::topic::{Component, parse_each};
use millrace_metadata::topic_of_file;
use millrace_model::{ContentHash, IntoOrdered as _};
use millrace_toolchains::inputs_of;
use std::collections::BTreeMap;

/// Replaces each component of a topic file by an attached one that was built from the same inputs, if there is one.
pub(crate) fn keep_attached_builds(bundle: &mut Bundle, client: &Client) {
    let inputs = bundle.components.iter().filter_map(|it| Some((it.hash, inputs_of(&it.bytes)?))).into_map();
    if inputs.is_empty() {
        return;
    }
    let files = parse_each(&bundle.request.files).unwrap_or_default();
    let topics = client.topics().unwrap_or_default();
    let mut downloaded = BTreeMap::new();
    for upload in &mut bundle.request.components {
        let Some(wanted) = inputs.get(&upload.hash) else { continue };
        let attached = attached_builds(upload, &files, &topics);
        if attached.contains(&upload.hash) {
            continue;
        }
        let same = attached.into_iter().find_map(|hash| {
            let (found, size) = (*downloaded.entry(hash).or_insert_with(|| download(client, hash)))?;
            (found == *wanted).then_some((hash, size))
        });
        if let Some((hash, size)) = same {
            upload.hash = hash;
            upload.size = size;
        }
    }
    let uploads = &bundle.request.components;
    bundle.components.retain(|component| uploads.iter().any(|upload| upload.hash == component.hash));
}

/// Returns the components from files that are attached to the topics whose plugins name an upload.
fn attached_builds(upload: &Upload, files: &[TopicFile], topics: &[TopicInfo]) -> Vec<ContentHash> {
    let names_it = |file: &&TopicFile| {
        file.plugins.iter().any(|plugin| {
            plugin.component.place.file == upload.file
                && matches!(&plugin.component.value, Component::File(path) if *path == upload.path)
        })
    };
    let names: Vec<&str> = files.iter().filter(names_it).map(|file| file.name.value.as_str()).collect();
    let named = topics.iter().filter(|topic| names.contains(&topic_of_file(&topic.name)));
    let builds = named.flat_map(|topic| &topic.plugins).filter(|it| it.plugin.contains("@0.0.0+"));
    builds.filter_map(|it| it.hash.parse().ok()).collect()
}

/// Returns the digest of the inputs of a component on the broker, and its size.
fn download(client: &Client, hash: ContentHash) -> Option<(ContentHash, u64)> {
    let bytes = client.get_bytes(&format!("/v1/components/{hash}")).ok()?;
    Some((inputs_of(&bytes)?, u64::try_from(bytes.len()).ok()?))
}
