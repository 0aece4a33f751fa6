//! An image as JSON, as snapshots and restore points store it.
//!
//! serde compiles the code for all types of the metadata in each crate that calls it. This crate has that code for its log,
//! so the others call these functions.

use millrace_metadata::Image;

/// Returns the JSON of an image.
///
/// # Errors
/// Fails if a part of the image has no JSON form.
#[inline(never)]
pub fn encode_image(image: &Image) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(image)
}

/// Reads an image from its JSON.
///
/// # Errors
/// Fails if the JSON is no image, or has a metadata version that this release does not know.
#[inline(never)]
pub fn decode_image(json: &[u8]) -> serde_json::Result<Image> {
    serde_json::from_slice(json)
}
