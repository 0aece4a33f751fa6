//! Configures `object_store` for each provider.
//!
//! The library asks a metadata service whenever it has no credentials. So each builder gets its credentials from one `match`,
//! and none reads the environment.

use super::Service;
use super::uploads::Signature;
use crate::SetupError;
use async_trait::async_trait;
use hyper::Method;
use hyper::header::HeaderValue;
use millrace_config::bucket::{CloudOptions, Credentials, Provider, virtual_host};
use millrace_metadata::security::Hidden;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureAccessKey, AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, RetryConfig};
use std::sync::Arc;

/// Gives the library one client, for the store and for the services that issue tokens.
#[derive(Debug)]
struct Connector(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

/// Returns the store, and the means to sign one of its requests again.
pub(super) fn build(options: &CloudOptions, client: HttpClient) -> Result<(Box<dyn Service>, Signature), SetupError> {
    match options.url.provider {
        Provider::S3 => {
            let store = s3(options, client)?;
            let credentials = Arc::clone(store.credentials());
            Ok((Box::new(store), Signature::Amazon { credentials, region: region(options).to_owned() }))
        }
        Provider::Azure => azure(options, client),
        Provider::Google => Ok((google(options, client)?, Signature::None)),
    }
}

fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn text(secret: &Hidden) -> String {
    String::from_utf8_lossy(&secret.0).into_owned()
}

fn region(options: &CloudOptions) -> &str {
    options.region.as_deref().unwrap_or("us-east-1")
}

pub(super) fn s3(options: &CloudOptions, client: HttpClient) -> Result<AmazonS3, SetupError> {
    // A signed payload would be hashed with SHA-256. The signature covers a cheaper checksum instead.
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(Connector(client))
        .with_retry(no_retries())
        .with_bucket_name(&options.url.bucket)
        .with_region(region(options))
        .with_unsigned_payload(true)
        .with_disable_bulk_delete(true);
    builder = match &options.endpoint {
        Some(endpoint) if options.is_virtual_host => {
            let url = virtual_host(endpoint, &options.url.bucket)?;
            builder.with_endpoint(url.to_string()).with_virtual_hosted_style_request(true)
        }
        Some(endpoint) => builder.with_endpoint(endpoint.to_string()),
        // Amazon's certificates do not cover a host name that has a bucket with dots.
        None => builder.with_virtual_hosted_style_request(!options.url.bucket.contains('.')),
    };
    if let Some(key) = &options.kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    match &options.credentials {
        Credentials::AccessKey { id, secret, session_token } => {
            builder = builder.with_access_key_id(id).with_secret_access_key(text(secret));
            if let Some(token) = session_token {
                builder = builder.with_token(text(token));
            }
        }
        Credentials::Workload(variables) => {
            for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("AWS_")) {
                let key = match *name {
                    "AWS_EC2_METADATA_SERVICE_ENDPOINT" => AmazonS3ConfigKey::MetadataEndpoint,
                    name => name.to_ascii_lowercase().parse().map_err(|_| SetupError::Variable(name))?,
                };
                builder = builder.with_config(key, value.trim_end_matches('/'));
            }
        }
        _ => return Err(SetupError::OtherProvider),
    }
    builder.build().map_err(|error| SetupError::S3(Box::new(error)))
}

fn azure(options: &CloudOptions, client: HttpClient) -> Result<(Box<dyn Service>, Signature), SetupError> {
    let account = options.account.as_deref().ok_or(SetupError::NoAccount)?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_http_connector(Connector(client))
        .with_retry(no_retries())
        .with_container_name(&options.url.bucket)
        .with_account(account);
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_endpoint(endpoint.to_string());
    }
    match &options.credentials {
        Credentials::AccountKey(key) => builder = builder.with_access_key(text(key)),
        Credentials::SasToken(token) => builder = builder.with_config(AzureConfigKey::SasKey, text(token)),
        Credentials::AccessToken(token) => builder = builder.with_bearer_token_authorization(text(token)),
        Credentials::Application { tenant, id, secret, authority_host } => {
            builder = builder.with_tenant_id(tenant).with_client_id(id).with_client_secret(text(secret));
            if let Some(host) = authority_host {
                builder = builder.with_authority_host(host.trim_end_matches('/'));
            }
        }
        Credentials::Workload(variables) => {
            for (name, value) in variables.iter().filter(|(name, _)| !name.starts_with("AWS_")) {
                let key = name.to_ascii_lowercase().parse().map_err(|_| SetupError::Variable(name))?;
                builder = builder.with_config(key, value.trim_end_matches('/'));
            }
        }
        _ => return Err(SetupError::OtherProvider),
    }
    // The library's errors can quote the secret.
    let signature = match &options.credentials {
        Credentials::AccountKey(key) => {
            let key = AzureCredential::AccessKey(
                AzureAccessKey::try_new(&text(key)).map_err(|_| SetupError::AzureCredentials)?,
            );
            Signature::Azure { key, account: account.to_owned() }
        }
        _ => Signature::None,
    };
    Ok((Box::new(builder.build().map_err(|_| SetupError::AzureCredentials)?), signature))
}

fn google(options: &CloudOptions, mut client: HttpClient) -> Result<Box<dyn Service>, SetupError> {
    if let Some(key) = &options.kms_key {
        let key = HeaderValue::from_str(key).map_err(|_| SetupError::KmsKey)?;
        client = HttpClient::new(WithKmsKey { client, key });
    }
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_http_connector(Connector(client))
        .with_retry(no_retries())
        .with_bucket_name(&options.url.bucket)
        .with_disable_bulk_delete(true);
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_base_url(&endpoint.to_string());
    }
    let place = match &options.credentials {
        Credentials::ServiceAccount(key) => {
            builder = builder.with_service_account_key(text(key));
            "service-account".to_owned()
        }
        Credentials::AccessToken(token) => {
            builder = builder.with_bearer_token(text(token));
            "the token".to_owned()
        }
        Credentials::CredentialsFile(path) => {
            builder = builder.with_application_credentials(path.display().to_string());
            path.display().to_string()
        }
        Credentials::Workload(_) => "~/.config/gcloud/application_default_credentials.json".to_owned(),
        _ => return Err(SetupError::OtherProvider),
    };
    // The library's errors can quote the secret.
    Ok(Box::new(builder.build().map_err(|_| SetupError::GoogleCredentials { place })?))
}

/// Names Google's KMS key in each write. The library has no option for it.
#[derive(Debug)]
struct WithKmsKey {
    client: HttpClient,
    key: HeaderValue,
}

#[async_trait]
impl HttpService for WithKmsKey {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            request.headers_mut().insert("x-goog-encryption-kms-key-name", self.key.clone());
        }
        self.client.execute(request).await
    }
}
