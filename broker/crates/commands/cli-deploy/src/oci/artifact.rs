//! The "Wasm OCI Artifact layout" of the CNCF TAG Runtime: an image manifest with a config and one layer.

use millrace_files::oci::parse_digest;
use millrace_model::ContentHash;
use millrace_plugin_host::Interfaces;
use millrace_plugin_types::MAX_COMPONENT;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// The media type of the manifest.
pub(super) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.wasm.config.v0+json";
const LAYER: &str = "application/wasm";
/// Readers such as wkg require a time of creation. With a fixed one, the digest depends only on the component.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// The name of the file that `oras pull` writes. Without one, it writes none.
const TITLE: &str = "plugin.wasm";

/// What a registry stores beside a component.
pub(super) struct Artifact {
    pub config: Vec<u8>,
    pub manifest: Vec<u8>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
    /// Only an index has this field.
    manifests: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    size: usize,
}

impl Artifact {
    /// Describes a component. Fails if it is neither a plugin nor a connector.
    pub(crate) fn of(component: &[u8]) -> Result<Self, String> {
        let Interfaces { imports, exports } = plugin_interfaces(component)?;
        let config = json!({
            "architecture": "wasm",
            "component": {"exports": exports, "imports": imports},
            "created": CREATED,
            "layerDigests": [format!("sha256:{}", ContentHash::of(component))],
            "os": "wasip2",
        });
        let config = config.to_string().into_bytes();
        let mut layer = descriptor(LAYER, component);
        if let Some(layer) = layer.as_object_mut() {
            layer.insert("annotations".to_owned(), json!({"org.opencontainers.image.title": TITLE}));
        }
        let manifest = json!({
            "config": descriptor(CONFIG, &config),
            "layers": [layer],
            "mediaType": MANIFEST,
            "schemaVersion": 2,
        });
        Ok(Self { config, manifest: manifest.to_string().into_bytes() })
    }
}

fn descriptor(media_type: &str, blob: &[u8]) -> Value {
    json!({"digest": format!("sha256:{}", ContentHash::of(blob)), "mediaType": media_type, "size": blob.len()})
}

/// Returns the interfaces of a component. Fails if it is neither a plugin nor a connector.
pub(super) fn plugin_interfaces(component: &[u8]) -> Result<Interfaces, String> {
    let interfaces = Interfaces::of(component);
    if !interfaces.exports.iter().any(|name| name.starts_with("millrace:plugin/")) {
        return Err("this is no component that exports an interface of millrace:plugin; \
                    build one with `millrace plugin build`"
            .to_owned());
    }
    Ok(interfaces)
}

/// Returns the hash and the size of the component that a manifest describes.
pub(super) fn layer_of(manifest: &[u8]) -> Result<(ContentHash, usize), String> {
    let Manifest { config, layers, manifests } = serde_json::from_slice(manifest)
        .map_err(|error| format!("the registry has sent an invalid manifest: {:.200}", error.to_string()))?;
    let other = |found: &str| {
        format!(
            "this is not a WebAssembly artifact, because {found:.200}; push the component with `millrace plugin push`"
        )
    };
    if manifests.is_some() {
        return Err(other("it is an index of several manifests"));
    }
    let config = config.ok_or_else(|| other("it has no config"))?;
    if config.media_type != CONFIG {
        return Err(other(&format!("its config has the type {}", config.media_type)));
    }
    let [layer] = layers.as_slice() else { return Err(other(&format!("it has {} layers", layers.len()))) };
    if layer.media_type != LAYER {
        return Err(other(&format!("its layer has the type {}", layer.media_type)));
    }
    if layer.size > MAX_COMPONENT {
        return Err(format!("the component has {} bytes; the maximum is {MAX_COMPONENT}", layer.size));
    }
    Ok((parse_digest(&layer.digest).ok_or_else(|| other("the digest of its layer is not SHA-256"))?, layer.size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_manifest_with_one_component_of_a_bounded_size_is_accepted() {
        let (config, layer) = (descriptor(CONFIG, b"{}"), descriptor(LAYER, b"abc"));
        let read = |manifest: Value| layer_of(manifest.to_string().as_bytes());
        assert_eq!(read(json!({"config": config, "layers": [layer]})), Ok((ContentHash::of(b"abc"), 3)));
        let with = |field: &str, value: Value| {
            let mut layer = layer.clone();
            layer[field] = value;
            json!({"config": config, "layers": [layer]})
        };
        for (manifest, expected) in [
            (json!({"manifests": []}), "an index"),
            (json!({"config": descriptor("image", b""), "layers": [layer]}), "its config has the type image"),
            (json!({"config": config, "layers": [layer, layer]}), "2 layers"),
            (with("mediaType", json!("tar")), "its layer has the type tar"),
            (with("size", json!(MAX_COMPONENT + 1)), "the maximum is"),
            (with("size", json!(-1)), "invalid manifest"),
            (with("digest", json!("../other")), "not SHA-256"),
        ] {
            let reason = read(manifest).unwrap_err();
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
