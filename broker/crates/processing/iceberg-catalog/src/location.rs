//! The URIs of files and folders. As in Iceberg's own libraries, their paths are literal: `%20` is three characters of a name.

use crate::TableName;
use millrace_config::bucket::{CloudUrl, Provider};
use std::fmt;
use std::path::{Path, PathBuf};

const FORMS: &str = "write an absolute path, s3://BUCKET/PATH, gs://BUCKET/PATH or \
                     abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PATH";

/// A file or a folder. No name in its path is empty, `.` or `..`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// `None` for the file system.
    pub provider: Option<Provider>,
    /// The bucket, or Azure's container.
    pub bucket: String,
    /// The host of Azure's storage account.
    pub host: String,
    /// The names, each with a `/` before it.
    path: String,
}

impl Location {
    pub fn parse(uri: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = if uri.starts_with('/') { ("file", uri) } else { uri.split_once(':').ok_or(FORMS)? };
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None => ("", rest),
        };
        let is_name = |name: &str| {
            name.starts_with(char::is_alphanumeric)
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_".contains(&it))
        };
        let (provider, bucket, host) = match (scheme, authority.split_once('@')) {
            ("file", _) if authority.is_empty() && path.starts_with('/') => (None, "", ""),
            ("s3" | "s3a" | "s3n", _) if is_name(authority) => (Some(Provider::S3), authority, ""),
            ("gs", _) if is_name(authority) => (Some(Provider::Google), authority, ""),
            ("abfs" | "abfss" | "wasb" | "wasbs", Some((container, host))) if is_name(container) && is_name(host) => {
                (Some(Provider::Azure), container, host)
            }
            _ => return Err(FORMS),
        };
        // In the key of an object, a second slash counts.
        let names = path.trim_end_matches('/').split('/').skip(1).filter(|name| provider.is_some() || !name.is_empty());
        if names.clone().any(|name| ["", ".", ".."].contains(&name) || name.contains(char::is_control)) {
            return Err("its path must not have an empty name, . or .., or a control character");
        }
        let path = names.flat_map(|name| ["/", name]).collect();
        Ok(Self { provider, bucket: bucket.to_owned(), host: host.to_owned(), path })
    }

    pub fn s3(bucket: &str) -> Self {
        Self { provider: Some(Provider::S3), bucket: bucket.to_owned(), host: String::new(), path: String::new() }
    }

    /// Reads the URL of a cluster's bucket.
    pub fn of_bucket(url: &str) -> Option<Self> {
        let Some(CloudUrl { provider, bucket, prefix }) = CloudUrl::parse(url) else { return Self::parse(url).ok() };
        let path = format!("/{prefix}").trim_end_matches('/').to_owned();
        Some(Self { provider: Some(provider), bucket, host: String::new(), path })
    }

    pub fn of_directory(path: &Path) -> Option<Self> {
        Self::parse(path.to_str()?).ok()
    }

    /// Returns the place of a table below this folder. A namespace is one name with dots, so no table is within another.
    pub fn of_table(&self, name: &TableName) -> Self {
        Self { path: format!("{}/{}/{}", self.path, name.namespace().join("."), name.name()), ..self.clone() }
    }

    /// Returns the whole bucket.
    pub fn top(&self) -> Self {
        Self { path: String::new(), ..self.clone() }
    }

    /// Returns the path of another location from here, if it is this one or below it. A store can have several addresses, so
    /// buckets of the same name count as one.
    pub fn key_of<'a>(&self, other: &'a Self) -> Option<&'a str> {
        let is_same_bucket = self.provider == other.provider && self.bucket.eq_ignore_ascii_case(&other.bucket);
        let rest = other.path.strip_prefix(&self.path).filter(|_| is_same_bucket)?;
        if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
    }

    /// Returns true if another location is this one or below it, in the same account.
    pub fn contains(&self, other: &Self) -> bool {
        self.key_of(other).is_some() && self.account() == other.account()
    }

    /// Returns Azure's storage account.
    pub fn account(&self) -> &str {
        self.host.split('.').next().unwrap_or_default()
    }

    pub fn directory(&self) -> Option<PathBuf> {
        self.provider.is_none().then(|| Path::new("/").join(&self.path))
    }

    pub fn cloud_url(&self) -> Option<CloudUrl> {
        let prefix = format!("{}/", self.path).trim_start_matches('/').to_owned();
        Some(CloudUrl { provider: self.provider?, bucket: self.bucket.clone(), prefix })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { provider, bucket, host, path } = self;
        f.pad(&match provider {
            None => format!("file://{path}"),
            Some(Provider::Azure) => format!("abfss://{bucket}@{}{path}", host.replacen(".blob.", ".dfs.", 1)),
            Some(provider) => format!("{}://{bucket}{path}", provider.scheme()),
        })
    }
}
