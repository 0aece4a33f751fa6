//! Gives each upload a checksum. The store refuses a body that does not match it, and Object Lock demands one.
//!
//! | store | header |
//! |---|---|
//! | Amazon's S3, and MinIO | `x-amz-checksum-crc32c` |
//! | Google | `x-goog-hash` with a CRC-32C |
//! | Azure, and any other store with the API of S3 | `Content-MD5` |
//!
//! Every store verifies MD5, but it takes about as much processor time as the rest of an upload, and CRC-32C almost
//! none. Older stores refuse or ignore the headers for a CRC, so only those that are known to verify one get it.
//!
//! The library can send none of these headers. They are added to its request, which is then signed again.

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderValue, SERVER};
use md5::{Digest, Md5};
use millrace_config::bucket::{CloudOptions, Provider};
use millrace_model::BoxError;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use std::sync::atomic::{AtomicBool, Ordering};

/// The bytes that are hashed before the other requests of the thread get a turn. MD5 takes half a millisecond for them.
const STRIDE: usize = 256 << 10;

/// The signature that covers the headers of a request.
pub(super) enum Signature {
    /// The request has a token, which does not depend on its headers.
    None,
    /// Amazon's Signature Version 4.
    Amazon { credentials: AwsCredentialProvider, region: String },
    /// Azure's Shared Key.
    Azure { key: AzureCredential, account: String },
}

/// The checksum and the signature of the uploads to one store.
pub(super) struct Uploads {
    provider: Provider,
    signature: Signature,
    /// Whether the store is known to verify the CRC-32C of S3.
    verifies_crc: AtomicBool,
}

impl Uploads {
    pub(super) fn new(options: &CloudOptions, signature: Signature) -> Self {
        let is_amazon = options.endpoint.as_ref().is_none_or(|url| url.address.host.ends_with(".amazonaws.com"));
        Self { provider: options.url.provider, signature, verifies_crc: AtomicBool::new(is_amazon) }
    }

    /// Adds the checksum of its body to a request that the library has signed.
    pub(super) async fn add_checksum(&self, request: &mut HttpRequest) -> Result<(), BoxError> {
        let body = request.body().clone();
        let (name, value) = match self.provider {
            Provider::S3 if self.verifies_crc.load(Ordering::Relaxed) => {
                request.headers_mut().insert("x-amz-sdk-checksum-algorithm", HeaderValue::from_static("CRC32C"));
                ("x-amz-checksum-crc32c", crc_of(body).await?)
            }
            Provider::Google => ("x-goog-hash", format!("crc32c={}", crc_of(body).await?)),
            Provider::S3 | Provider::Azure => ("content-md5", md5_of(body).await?),
        };
        request.headers_mut().insert(name, HeaderValue::from_str(&value)?);
        match &self.signature {
            Signature::None => {}
            Signature::Amazon { credentials, region } => {
                let key = credentials.get_credential().await?;
                AwsAuthorizer::new(&key, "s3", region).with_sign_payload(false).try_authorize(request, None)?;
            }
            Signature::Azure { key, account } => {
                request.headers_mut().remove(AUTHORIZATION);
                AzureAuthorizer::new(key, account).try_authorize(request)?;
            }
        }
        Ok(())
    }

    /// Recognizes MinIO by its answer to an upload. Its releases with conditional writes all verify a CRC.
    pub(super) fn note_answer(&self, headers: &HeaderMap) {
        if headers.get(SERVER).is_some_and(|name| name.as_bytes().starts_with(b"MinIO")) {
            self.verifies_crc.store(true, Ordering::Relaxed);
        }
    }
}

/// Passes all bytes of a body to a function. Readers of history share the thread, so it yields to them.
async fn feed(mut body: HttpRequestBody, mut update: impl FnMut(&[u8]) + Send) -> Result<(), BoxError> {
    let mut since_turn = 0;
    while let Some(frame) = body.frame().await {
        let piece = frame?.into_data().unwrap_or_default();
        for bytes in piece.chunks(STRIDE) {
            update(bytes);
            since_turn += bytes.len();
            if since_turn >= STRIDE {
                since_turn = 0;
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(())
}

async fn crc_of(body: HttpRequestBody) -> Result<String, BoxError> {
    let mut crc = 0_u32;
    feed(body, |bytes| crc = crc32c::crc32c_append(crc, bytes)).await?;
    Ok(BASE64_STANDARD.encode(crc.to_be_bytes()))
}

async fn md5_of(body: HttpRequestBody) -> Result<String, BoxError> {
    let mut hash = Md5::new();
    feed(body, |bytes| hash.update(bytes)).await?;
    Ok(BASE64_STANDARD.encode(<[u8; 16]>::from(hash.finalize())))
}
