//! Azure's store with a shared access signature.
//!
//! A catalog vends a signature for the folder of one table. The usual store deletes with a batch, which is a request to the
//! whole container. So this one sends each deletion to its blob.

use crate::rest::encoded;
use bytes::Bytes;
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_bucket::{Condition, Listed, Network, Object, Store, StoreError, Version};
use millrace_config::bucket::{CloudOptions, Credentials};
use millrace_http_client::Request;
use millrace_metadata::security::Hidden;
use std::ops::Range;
use std::sync::Arc;

const LARGEST_ANSWER: usize = 64 << 10;

#[derive(Debug)]
struct WithSignature {
    store: Arc<dyn Store>,
    network: Network,
    /// The URL of the container.
    container: String,
    prefix: String,
    signature: Hidden,
}

/// Opens any object store.
pub(crate) fn open(network: &Network, options: CloudOptions) -> Result<Arc<dyn Store>, String> {
    let store = network.store(&options).map_err(|error| error.to_string())?;
    let CloudOptions { url, endpoint, account: Some(account), credentials: Credentials::SasToken(signature), .. } =
        options
    else {
        return Ok(store);
    };
    let service = endpoint.map_or_else(|| format!("https://{account}.blob.core.windows.net"), |it| it.to_string());
    let container = format!("{service}/{}", url.bucket);
    Ok(Arc::new(WithSignature { store, network: network.clone(), container, prefix: url.prefix, signature }))
}

impl Store for WithSignature {
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        when: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>> {
        self.store.put(key, pieces, when)
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>> {
        self.store.get(key, range)
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>> {
        self.store.list(folder, after)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        let path = format!("{}{key}", self.prefix).split('/').map(encoded).join("/");
        // Some catalogs do not encode the base64 in a signature.
        let query = String::from_utf8_lossy(&self.signature.0).trim_start_matches('?').replace('+', "%2B");
        let request = Request::delete(format!("{}/{path}?{query}", self.container)).body(Bytes::new());
        Box::pin(async move {
            let request = request.map_err(|_| StoreError::Denied("the SAS token is malformed".to_owned()))?;
            let answer = self.network.send(request, None, LARGEST_ANSWER).await;
            let answer = answer.map_err(|error| StoreError::Unavailable(error.to_string()))?;
            let code = answer.headers().get("x-ms-error-code").and_then(|it| it.to_str().ok()).unwrap_or("no code");
            let reason = format!("{} ({code:.100})", answer.status());
            match answer.status().as_u16() {
                200..300 if answer.body().is_empty() => Ok(()),
                404 if code == "BlobNotFound" => Ok(()),
                404 if code == "ContainerNotFound" => Err(StoreError::Denied(reason)),
                // A gateway whose store is down can answer with a page, a redirect or a 404 of its own.
                200..400 | 404 | 408 | 429 | 499.. => Err(StoreError::Unavailable(reason)),
                _ => Err(StoreError::Denied(reason)),
            }
        })
    }
}
