//! Tests whether a store permits and implements everything that a bucket needs.

use crate::{Bucket, BucketError, Condition, Operation, StoreError, Version, keys};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_metadata::Span;
use millrace_model::Random;
use thiserror::Error;

/// The attempts after which a store counts as unfit. One can fail because its object was deleted as garbage.
const ATTEMPTS: usize = 3;
const FIRST: &[u8] = b"Millrace tests this store";
const SECOND: &[u8] = b"Millrace tests this store again";
const REFUSED: &[u8] = b"This store ignores conditions";

/// Why a store cannot have a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProbeError {
    /// A request has failed.
    #[error("{0}{hint}", hint = advice(.0))]
    Request(#[from] BucketError),
    /// The store breaks a rule.
    #[error(
        "the store of {url} cannot be used, because it {fault}; use a store or a release of it that has conditional \
         writes and consistent reads"
    )]
    Unfit {
        /// The URL of the bucket.
        url: String,
        /// What the store does.
        fault: &'static str,
    },
}

impl ProbeError {
    /// Returns true if the store is down or refuses the credentials, so that a later probe may succeed.
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Request(error) if error.is_outage())
    }
}

fn advice(error: &BucketError) -> String {
    let BucketError::Store { operation, object, source: StoreError::Denied(_) } = error else { return String::new() };
    let scheme = object.split_once(':').map_or("", |(scheme, _)| scheme);
    let (rule, [s3, google, sas]) = match operation {
        // Google takes the replacement of an object for its deletion, too.
        Operation::Put => (
            "check [bucket], and that its credentials may write objects",
            ["s3:PutObject", "storage.objects.create, storage.objects.delete", "w"],
        ),
        // S3 reports a missing object as forbidden to those who may not list.
        Operation::Get => (
            "the credentials must be allowed to read objects",
            ["s3:GetObject, s3:ListBucket", "storage.objects.get", "r"],
        ),
        Operation::List => {
            ("the credentials must be allowed to list objects", ["s3:ListBucket", "storage.objects.list", "l"])
        }
        Operation::Delete => {
            ("the credentials must be allowed to delete objects", ["s3:DeleteObject", "storage.objects.delete", "d"])
        }
    };
    match scheme {
        "s3" => format!("; {rule} ({s3})"),
        "gs" => format!("; {rule} ({google})"),
        "az" => format!("; {rule} (the role Storage Blob Data Contributor, or the permission {sas} in a SAS token)"),
        "file" => {
            "; the user of the node must be allowed to read and write the directory, on a writable volume".to_owned()
        }
        _ => format!("; {rule}"),
    }
}

/// Writes, replaces, reads, lists and deletes an object in the folder [`keys::PROBES`]. Several probes can run at once. One
/// that is interrupted leaves its object, which anybody may delete at any time.
///
/// # Errors
/// Fails with the first request that the store refuses, or the first rule that it breaks.
pub fn probe<'a>(bucket: &'a Bucket, random: &'a dyn Random) -> BoxFuture<'a, Result<(), ProbeError>> {
    Box::pin(async move {
        let mut attempts = 0;
        loop {
            let probe = Probe { bucket, key: keys::probe(random.u64()) };
            let Err(error) = probe.run().await else { return Ok(()) };
            // A store that does not answer would double the wait.
            if !matches!(error, ProbeError::Request(BucketError::Store { source: StoreError::Unavailable(_), .. })) {
                drop(bucket.delete(&probe.key).await);
            }
            attempts += 1;
            if error.is_outage() || attempts == ATTEMPTS {
                return Err(error);
            }
        }
    })
}

struct Probe<'a> {
    bucket: &'a Bucket,
    key: String,
}

impl Probe<'_> {
    async fn run(&self) -> Result<(), ProbeError> {
        let Self { bucket, key } = self;
        let first = self.write(FIRST, Condition::Absent, "does not return an object that was just created").await?;
        self.expect_conflict(Condition::Absent, "ignores the condition that an object must not exist").await?;
        let unchanged = Condition::Unchanged(first);
        self.write(SECOND, unchanged.clone(), "does not replace an object whose version is as expected").await?;
        self.expect_conflict(unchanged, "ignores the condition that an object must not have changed").await?;

        let range = bucket.read(key, Span { position: 9, len: 5 }).await?;
        self.require(range == "tests", "returns wrong bytes for a range")?;
        let before = bucket.list(keys::PROBES, key.get(..key.len() - 1)).await?;
        self.require(before.iter().any(|object| object.key == *key), "does not list an object that was just written")?;
        self.require(before.is_sorted_by(|a, b| a.key < b.key), "does not list objects in the order of their keys")?;

        bucket.delete(key).await?;
        match bucket.get(key).await {
            Err(error) if error.is_missing() => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => self.require(false, "returns an object that was deleted"),
        }
    }

    /// Writes the object, reads it back, and returns its version.
    async fn write(
        &self,
        content: &'static [u8],
        condition: Condition,
        fault: &'static str,
    ) -> Result<Version, ProbeError> {
        // After a lost answer, a write conflicts with itself.
        let written = self.put(content, condition).await?;
        let read = self.bucket.get(&self.key).await?;
        self.require(read.bytes == content, fault)?;
        Ok(written.unwrap_or(read.version))
    }

    async fn expect_conflict(&self, condition: Condition, fault: &'static str) -> Result<(), ProbeError> {
        let written = self.put(REFUSED, condition).await?;
        self.require(written.is_none(), fault)
    }

    /// Returns `None` for a conflict.
    async fn put(&self, content: &'static [u8], condition: Condition) -> Result<Option<Version>, BucketError> {
        match self.bucket.put(&self.key, vec![Bytes::from_static(content)], condition).await {
            Err(error) if error.is_conflict() => Ok(None),
            result => result.map(Some),
        }
    }

    fn require(&self, holds: bool, fault: &'static str) -> Result<(), ProbeError> {
        if holds { Ok(()) } else { Err(ProbeError::Unfit { url: self.bucket.url().to_owned(), fault }) }
    }
}
