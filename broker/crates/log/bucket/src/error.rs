//! The errors of the bucket.

use crate::{Operation, StoreError};
use millrace_config::bucket::{StoreOptions, VirtualHostError, WeakKey};
use millrace_model::codec::CodecError;
use millrace_model::{BatchError, Offset};
use millrace_storage::{LogStateError, StorageError};
use millrace_tls::TlsError;
use thiserror::Error;

/// Why the options of a bucket cannot be used.
#[derive(Debug, Error)]
#[error("cannot use the bucket {url}: {source}")]
pub struct OpenError {
    url: String,
    source: SetupError,
}

impl OpenError {
    pub(crate) fn new(options: &StoreOptions, source: SetupError) -> Self {
        Self { url: options.url().to_owned(), source }
    }
}

/// Why a store, a signer or a cipher cannot be made from its options. It has no secret.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum SetupError {
    #[error("no thread can be started: {0}")]
    Threads(#[source] std::io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    VirtualHost(#[from] VirtualHostError),
    #[error(transparent)]
    S3(Box<object_store::Error>),
    #[error("the credentials are those of another provider")]
    OtherProvider,
    #[error("{0} is not supported")]
    Variable(&'static str),
    #[error("a signature needs a region")]
    NoRegion,
    #[error("the storage account is missing")]
    NoAccount,
    #[error("the credentials are malformed: an account key is base64, and a SAS token has the form sv=…&sig=…")]
    AzureCredentials,
    #[error("{place} cannot be read as the JSON key of a service account")]
    GoogleCredentials { place: String },
    #[error("kms-key is not the name of a key")]
    KmsKey,
    #[error(transparent)]
    WeakKey(#[from] WeakKey),
    #[error("{0}")]
    Cipher(ring::error::Unspecified),
}

/// Why the content of an object cannot be built or decoded. The caller adds the name of the object.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum FormatError {
    #[error("it ends before byte {0}")]
    Truncated(u64),
    #[error("a section has only {0} bytes")]
    ShortSection(usize),
    #[error("a section has the format {found}, and this release reads only {known}")]
    SectionVersion { found: u8, known: u8 },
    #[error("a section has a wrong checksum")]
    SectionChecksum,
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("an encrypted object has only {0} bytes")]
    ShortSeal(usize),
    #[error("it is encrypted in the format {found}, and this release reads only {known}")]
    SealVersion { found: u8, known: u8 },
    #[error("it has changed, or was encrypted with another `key` than that in [bucket]")]
    BrokenSeal,
    #[error(transparent)]
    Disk(#[from] StorageError),
    #[error(transparent)]
    State(#[from] LogStateError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("the last batch is incomplete")]
    IncompleteBatch,
    #[error("there is no batch")]
    NoBatch,
    #[error("the batches before offset {end} have a wrong checksum")]
    ChunkChecksum { end: Offset },
    #[error("a batch that begins at offset {start} follows offset {end}")]
    BatchOrder { start: Offset, end: Offset },
    #[error("a part that begins at offset {start} follows one that ends at {end}")]
    PartOrder { start: Offset, end: Offset },
}

/// Why an object was not read or written. It names the object.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BucketError {
    /// The request has failed.
    #[error("cannot {operation} {object}: {source}")]
    Store {
        /// The request.
        operation: Operation,
        /// The URL of the object.
        object: String,
        /// The reason.
        source: StoreError,
    },
    /// The object is not what was written, or has a format of a later release.
    #[error("{object} is damaged: {reason}")]
    Damaged {
        /// The URL of the object.
        object: String,
        /// The reason.
        reason: String,
    },
}

impl BucketError {
    /// Returns true if the object does not exist.
    pub const fn is_missing(&self) -> bool {
        matches!(self, Self::Store { source: StoreError::NotFound, .. })
    }

    /// Returns true if the condition of a write did not hold.
    pub const fn is_conflict(&self) -> bool {
        matches!(self, Self::Store { source: StoreError::Conflict, .. })
    }

    /// Returns true if the store as a whole has a fault, and not this object.
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Store { source: StoreError::Denied(_) | StoreError::Unavailable(_), .. })
    }
}
