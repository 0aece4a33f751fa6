//! The bucket of a cluster: where it is, how to log in, and when it is written. No error and no `Debug` shows a secret.

use crate::client::HttpUrl;
use crate::kafka_keys::{Proxy, TlsSettings};
use millrace_metadata::security::Hidden;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// Says how to make a key.
pub const KEY_ADVICE: &str = "make one with `openssl rand -base64 32 > bucket.key`, give it to all nodes as \
    key = \"${file:/PATH/bucket.key}\", and keep a copy elsewhere, because a restore needs it";

/// The `[bucket]` table of a node file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketOptions {
    /// The store that has the bucket.
    pub store: StoreOptions,
    /// The secret that encrypts the metadata and the components in the bucket.
    pub key: Hidden,
    /// The time between restore points.
    pub interval: Duration,
    /// The time after which a restore point expires.
    pub keep: Duration,
    /// The size of the cache for records that were read from the bucket.
    pub cache_bytes: u64,
    /// The size at which a part is complete.
    pub part_bytes: u64,
    /// The time after which records become a part, even if it is small.
    pub part_age: Duration,
    /// The time for which the store keeps a deleted object, as a version or under a lock, if the operator has stated it.
    pub versions_kept: Option<Duration>,
}

impl BucketOptions {
    /// Returns the defaults for a store. The key must pass [`check_key`].
    pub fn new(store: StoreOptions, key: Hidden) -> Self {
        Self {
            store,
            key,
            interval: Duration::from_secs(5),
            keep: Duration::from_hours(24),
            cache_bytes: 1 << 30,
            part_bytes: 32 << 20,
            part_age: Duration::from_hours(1),
            versions_kept: None,
        }
    }

    /// Returns the defaults for a bucket in a directory. The key needs 32 characters, of which 8 differ.
    pub fn directory(path: &Path, key: &str) -> Self {
        Self::new(StoreOptions::directory(path), Hidden(key.into()))
    }
}

/// A `[[read-replica]]` table of a node file: topics that are served from the bucket of another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadReplicaOptions {
    /// The store that has the bucket.
    pub store: StoreOptions,
    /// The names of the replicas, each with that of its original.
    pub topics: BTreeMap<String, String>,
    /// The key of the bucket, with which the replicas get the configs and the schemas of their originals.
    pub key: Option<Hidden>,
    /// The context that gets the schemas, such as `.east`. Without it, they keep theirs.
    pub schema_context: Option<String>,
    /// The age of a replica's restore point above which it is listed as a problem.
    pub max_age: Duration,
    /// The time between two looks for a new restore point.
    pub interval: Duration,
    /// The size of the cache for records that were read from the bucket.
    pub cache_bytes: u64,
}

/// A key of a bucket that is plainly not random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the key is too weak: it needs at least 32 random characters; {KEY_ADVICE}")]
pub struct WeakKey;

/// Refuses a key that is plainly not random. Whoever can read the bucket can try keys at full speed.
///
/// # Errors
/// Fails if the key is short, or has few different characters.
pub fn check_key(key: &Hidden) -> Result<(), WeakKey> {
    if key.0.len() >= 32 && key.0.iter().into_set().len() >= 8 {
        return Ok(());
    }
    Err(WeakKey)
}

/// Where a bucket is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOptions {
    url: String,
    location: Location,
}

/// The kinds of stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory, which all nodes of a cluster must share.
    Directory(PathBuf),
    /// An object store.
    Cloud(Box<CloudOptions>),
}

impl StoreOptions {
    /// Returns the options for a directory.
    pub fn directory(path: &Path) -> Self {
        let url = format!("file:{}{}", if path.is_absolute() { "//" } else { "" }, path.display());
        Self { url, location: Location::Directory(path.to_owned()) }
    }

    /// Returns the options for an object store.
    pub fn cloud(options: CloudOptions) -> Self {
        let CloudUrl { provider, bucket, prefix } = &options.url;
        let url = format!("{}://{bucket}/{prefix}", provider.scheme()).trim_end_matches('/').to_owned();
        Self { url, location: Location::Cloud(Box::new(options)) }
    }

    /// Returns the URL of the bucket. It has no secret.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the store.
    pub const fn location(&self) -> &Location {
        &self.location
    }
}

/// The protocol of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, and the stores that are compatible with it.
    S3,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Google,
}

impl Provider {
    /// Returns the scheme of its URLs.
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Azure => "az",
            Self::Google => "gs",
        }
    }
}

/// A URL such as `s3://BUCKET/PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudUrl {
    /// The protocol.
    pub provider: Provider,
    /// The name of the bucket, or of Azure's container.
    pub bucket: String,
    /// The beginning of all keys. It is empty, or ends with `/`.
    pub prefix: String,
}

impl CloudUrl {
    /// Reads a URL. Returns `None` if it is wrong.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let provider =
            [Provider::S3, Provider::Azure, Provider::Google].into_iter().find(|it| it.scheme() == scheme)?;
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-=".contains(&byte);
        let is_name = |name: &str| !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_legal);
        let names = format!("{}/", rest.strip_suffix('/').unwrap_or(rest));
        let (bucket, prefix) = names.split_once('/')?;
        let url = Self { provider, bucket: bucket.to_owned(), prefix: prefix.to_owned() };
        names.split_terminator('/').all(is_name).then_some(url)
    }
}

/// How to reach an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CloudOptions {
    /// The bucket.
    pub url: CloudUrl,
    /// The address of the store, unless it is the provider's own.
    pub endpoint: Option<HttpUrl>,
    /// The region of S3.
    pub region: Option<String>,
    /// The storage account of Azure.
    pub account: Option<String>,
    /// The credentials.
    pub credentials: Credentials,
    /// The key of the provider's KMS with which the store encrypts the objects.
    pub kms_key: Option<String>,
    /// The settings for HTTPS.
    pub tls: TlsSettings,
    /// Whether a store of S3 with an endpoint gets the bucket in the host, and not in the path.
    pub is_virtual_host: bool,
    /// The proxy through which the store is reached.
    pub proxy: Option<Proxy>,
}

/// The reason why a bucket cannot be named in the host of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum VirtualHostError {
    #[error("the endpoint is an IP address, which cannot have the bucket in its host; write a name")]
    IpAddress,
    #[error("the name of the bucket cannot be a part of a host name")]
    BucketName,
}

/// Returns the URL of a bucket that is named in the host of its store.
///
/// # Errors
/// Fails if the two make no host name.
pub fn virtual_host(endpoint: &HttpUrl, bucket: &str) -> Result<HttpUrl, VirtualHostError> {
    if endpoint.address.host.parse::<IpAddr>().is_ok() {
        return Err(VirtualHostError::IpAddress);
    }
    let url = endpoint.to_string().replacen("://", &format!("://{bucket}."), 1);
    url.parse().map_err(|_| VirtualHostError::BucketName)
}

/// How a node logs in at an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// An access key of S3.
    AccessKey {
        /// Its id.
        id: String,
        /// Its secret.
        secret: Hidden,
        /// The token of a temporary key.
        session_token: Option<Hidden>,
    },
    /// The key of an Azure storage account.
    AccountKey(Hidden),
    /// A shared access signature of Azure.
    SasToken(Hidden),
    /// An access token of OAuth 2.0, for Azure or Google.
    AccessToken(Hidden),
    /// An application of Microsoft Entra ID.
    Application {
        /// Its tenant.
        tenant: String,
        /// Its client id.
        id: String,
        /// Its secret.
        secret: Hidden,
        /// The address of Entra ID, unless it is the public one.
        authority_host: Option<String>,
    },
    /// The JSON key of a service account of Google.
    ServiceAccount(Hidden),
    /// A file with Google's application default credentials.
    CredentialsFile(PathBuf),
    /// The identity of the machine or the pod, with those [`WORKLOAD_VARIABLES`] that are set. These are the only
    /// credentials for which a metadata service is asked.
    Workload(BTreeMap<&'static str, String>),
}

/// The variables by which a platform says where a workload gets its identity. None is a secret.
pub const WORKLOAD_VARIABLES: [&str; 13] = [
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
    "AZURE_CLIENT_ID",
    "AZURE_TENANT_ID",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_AUTHORITY_HOST",
    "IDENTITY_ENDPOINT",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_bucket_and_a_prefix_of_plain_names() {
        for (text, prefix) in [("s3://b", ""), ("s3://b/", ""), ("gs://b/x", "x/"), ("az://b/x/env=1/", "x/env=1/")] {
            let url = CloudUrl::parse(text).unwrap();
            assert_eq!((url.bucket.as_str(), url.prefix.as_str()), ("b", prefix), "{text}");
        }
        for text in ["b", "s3://", "s3:///x", "s3://b//x", "s3://b/../x", "s3://id:secret@b", "az://b?sig=1", "ftp://b"]
        {
            assert_eq!(CloudUrl::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_short_or_monotonous_key_is_refused() {
        let check = |key: &str| check_key(&Hidden(key.into()));
        assert_eq!(check("0123456789abcdef0123456789abcdef"), Ok(()));
        for key in ["", "0123456789abcdef0123456789abcde", &"hunter2".repeat(9)] {
            assert!(check(key).unwrap_err().to_string().contains("openssl rand"), "{key}");
        }
    }
}
