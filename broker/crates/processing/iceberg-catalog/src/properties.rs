//! Turns Iceberg's properties into the options of a store. They come from the settings and from a REST catalog.

use crate::location::Location;
use crate::settings::WORKLOAD;
use millrace_config::HostPort;
use millrace_config::bucket::{CloudOptions, Credentials, Provider};
use millrace_config::client::{HttpUrl, get};
use millrace_config::kafka_keys::TlsSettings;
use millrace_metadata::security::Hidden;
use std::collections::BTreeMap;

/// Properties under Iceberg's names. They can have secrets, so no `Debug` may show them.
pub(crate) type Properties = BTreeMap<String, String>;

/// Sets of properties, of which a later one overrides an earlier one.
pub(crate) struct Layers<'a>(pub Vec<&'a Properties>);

fn secret(properties: &Properties, key: &str) -> Option<Hidden> {
    get(properties, key).map(|text| Hidden(text.into()))
}

/// Returns the access key whose properties begin with `s3` or `rest`.
pub(crate) fn access_key(properties: &Properties, prefix: &str) -> Option<Credentials> {
    Some(Credentials::AccessKey {
        id: get(properties, &format!("{prefix}.access-key-id"))?.to_owned(),
        secret: secret(properties, &format!("{prefix}.secret-access-key"))?,
        session_token: secret(properties, &format!("{prefix}.session-token")),
    })
}

fn of_azure(properties: &Properties, location: &Location) -> Option<Credentials> {
    let first = |keys: &[&str]| keys.iter().find_map(|key| secret(properties, key));
    let [of_host, of_account] = [&location.host, location.account()].map(|name| format!("adls.sas-token.{name}"));
    let application = || {
        Some(Credentials::Application {
            tenant: get(properties, "adls.tenant-id")?.to_owned(),
            id: get(properties, "adls.client-id")?.to_owned(),
            secret: secret(properties, "adls.client-secret")?,
            authority_host: None,
        })
    };
    first(&[&of_host, &of_account, "adls.sas-token"])
        .map(Credentials::SasToken)
        .or_else(|| first(&["adls.account-key", "adls.auth.shared-key.account.key"]).map(Credentials::AccountKey))
        .or_else(|| first(&["adls.token"]).map(Credentials::AccessToken))
        .or_else(application)
}

/// Returns the options of a provider's own store.
pub(crate) fn plain_options(root: &Location, credentials: Credentials) -> Result<CloudOptions, String> {
    let url = root.cloud_url().ok_or("it is not in an object store")?;
    let account = (url.provider == Provider::Azure).then(|| root.account().to_owned());
    // The network has the TLS and the proxy of all its stores.
    let tls = TlsSettings::from_properties(&Properties::new()).map_err(|error| error.to_string())?;
    Ok(CloudOptions {
        url,
        endpoint: None,
        region: None,
        account,
        credentials,
        kms_key: None,
        tls,
        is_virtual_host: false,
        proxy: None,
    })
}

impl<'a> Layers<'a> {
    /// Returns a property that can have several names.
    pub fn get(&self, names: &[&str]) -> Option<&'a str> {
        self.0.iter().rev().find_map(|layer| names.iter().find_map(|name| get(layer, name)))
    }

    /// Credentials come from one layer, so that no key gets the session token of another.
    pub fn credentials(&self, location: &Location) -> Option<Credentials> {
        self.0.iter().rev().find_map(|layer| match location.provider? {
            Provider::S3 => access_key(layer, "s3"),
            Provider::Azure => of_azure(layer, location),
            Provider::Google => secret(layer, "gcs.oauth2.token")
                .map(Credentials::AccessToken)
                .or_else(|| secret(layer, "gcs.credentials-json").map(Credentials::ServiceAccount)),
        })
    }

    fn region(&self) -> Result<&'a str, String> {
        let region = self.get(&["s3.region", "client.region"]).or(self.get(&["rest.signing-region"]));
        match region.or(self.get(&["s3.endpoint"]).map(|_| "us-east-1")) {
            Some(region) if region.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it)) => Ok(region),
            _ => {
                Err("set s3.region to a region such as eu-west-1, or s3.endpoint for another store than Amazon's"
                    .into())
            }
        }
    }

    /// Returns the address of a store, unless it is the provider's usual one.
    fn endpoint(&self, location: &Location) -> Result<Option<HttpUrl>, String> {
        let is_path_style = self.get(&["s3.path-style-access"]).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let (key, default) = match location.provider {
            Some(Provider::S3) if is_path_style => {
                ("s3.endpoint", Some(format!("s3.{}.amazonaws.com", self.region()?)))
            }
            Some(Provider::S3) => ("s3.endpoint", None),
            Some(Provider::Azure) => {
                let host = location.host.replacen(".dfs.", ".blob.", 1);
                ("adls.endpoint", (host != format!("{}.blob.core.windows.net", location.account())).then_some(host))
            }
            Some(Provider::Google) => ("gcs.service.host", None),
            None => return Ok(None),
        };
        let url = self.get(&[key]).map(str::to_owned).or(default.map(|host| format!("https://{host}")));
        url.map(|url| url.parse().map_err(|reason| format!("{key} {reason}"))).transpose()
    }

    /// Returns the address to which the requests for a location go.
    pub fn address(&self, location: &Location) -> Option<HostPort> {
        if let Some(endpoint) = self.endpoint(location).ok()? {
            return Some(endpoint.address);
        }
        let host = match location.provider? {
            Provider::S3 if location.bucket.contains('.') => format!("s3.{}.amazonaws.com", self.region().ok()?),
            Provider::S3 => format!("{}.s3.{}.amazonaws.com", location.bucket, self.region().ok()?),
            Provider::Azure => format!("{}.blob.core.windows.net", location.account()),
            Provider::Google => "storage.googleapis.com".to_owned(),
        };
        Some(HostPort { host, port: 443 })
    }

    /// Files must not be written with less encryption than the catalog asks for. S3 applies its own keys by itself.
    fn kms_key(&self) -> Result<Option<String>, String> {
        let key = self.get(&["s3.sse.key"]);
        match self.get(&["s3.sse.type"]).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(key.map(str::to_owned)),
            Some("kms") => Ok(Some(key.unwrap_or("alias/aws/s3").to_owned())),
            Some("none" | "s3") => Ok(None),
            Some(other) => {
                Err(format!("the catalog asks for s3.sse.type = {other:.20}, but only s3 and kms are supported"))
            }
        }
    }

    /// Returns the options of the store whose keys begin at `root`.
    pub(crate) fn store_options(
        &self,
        root: &Location,
        workload: Option<&Credentials>,
    ) -> Result<CloudOptions, String> {
        let (endpoint, is_s3) = (self.endpoint(root)?, root.provider == Some(Provider::S3));
        let credentials = match (self.credentials(root), workload) {
            (Some(credentials), _) => credentials,
            // Any server could use a bearer token of the node. With a path, a bucket could be reached under another name.
            (None, Some(_)) if endpoint.as_ref().is_some_and(|url| !is_s3 || url.path != "/") => {
                return Err(format!(
                    "{WORKLOAD} cannot be used with this endpoint; give the connector keys of its own"
                ));
            }
            (None, Some(identity)) => identity.clone(),
            (None, None) => {
                let keys = match root.provider {
                    Some(Provider::Azure) => "adls.sas-token, adls.account-key or adls.client-secret",
                    Some(Provider::Google) => "gcs.credentials-json",
                    _ => "s3.access-key-id and s3.secret-access-key",
                };
                return Err(format!(
                    "there are no credentials for the store; set {keys}, or let a REST catalog vend them"
                ));
            }
        };
        let (region, kms_key) = if is_s3 { (Some(self.region()?.to_owned()), self.kms_key()?) } else { (None, None) };
        Ok(CloudOptions { endpoint, region, kms_key, ..plain_options(root, credentials)? })
    }
}
