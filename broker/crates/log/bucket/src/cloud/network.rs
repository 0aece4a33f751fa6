//! Stores and other services of a cloud, for a caller that decides which addresses can be reached.

use super::transport::Transport;
use super::{Cloud, OnThreads, RequestError, Sockets, Threads, failure, providers};
use crate::{SetupError, Store};
use bytes::Bytes;
use millrace_config::bucket::CloudOptions;
use millrace_config::kafka_keys::Proxy;
use millrace_http_client::{Request, Response};
use millrace_tls::{Client, TlsError};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use std::sync::Arc;

/// Connections that are kept alive. Requests for credentials also use them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Network {
    transport: Transport,
    threads: Arc<Threads>,
}

/// Signs requests with Amazon's Signature Version 4.
#[derive(Clone, Debug)]
pub struct Signer {
    credentials: AwsCredentialProvider,
    service: String,
    region: String,
}

impl Network {
    /// Opens no connection yet. An error in `tls` waits for a request that needs it.
    ///
    /// # Errors
    /// Fails if no thread can be started.
    pub fn new(
        sockets: Arc<dyn Sockets>,
        tls: Result<Client, TlsError>,
        proxy: Option<Proxy>,
    ) -> Result<Self, SetupError> {
        Ok(Self { transport: Transport::through(sockets, tls, proxy), threads: Threads::shared()? })
    }

    /// Opens a store, with the TLS and the proxy of this network. That is cheap, so new credentials get a new store. It
    /// blocks if the credentials are in a file.
    ///
    /// # Errors
    /// Fails if the credentials are malformed.
    pub fn store(&self, options: &CloudOptions) -> Result<Arc<dyn Store>, SetupError> {
        let store = Cloud::with_client(options, HttpClient::new(self.transport.clone()))?;
        Ok(Arc::new(OnThreads { store: Arc::new(store), threads: Arc::clone(&self.threads) }))
    }

    /// Returns a signer for a service such as `glue`, with the credentials and the region of a store.
    ///
    /// # Errors
    /// Fails without a region, or if the credentials are not Amazon's.
    pub fn signer(&self, options: &CloudOptions, service: &str) -> Result<Signer, SetupError> {
        let store = providers::s3(options, HttpClient::new(self.transport.clone()))?;
        let region = options.region.clone().ok_or(SetupError::NoRegion)?;
        Ok(Signer { credentials: Arc::clone(store.credentials()), service: service.to_owned(), region })
    }

    /// Sends a request with an absolute URL once, and reads an answer of at most `limit` bytes. It follows no redirect.
    ///
    /// # Errors
    /// Fails without an answer, also if the request stalls.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        signer: Option<Signer>,
        limit: usize,
    ) -> Result<Response<Bytes>, RequestError> {
        let (transport, mut request) = (self.transport.clone(), request.map(HttpRequestBody::from));
        let answer = self.threads.run(Box::pin(async move {
            if let Some(signer) = signer {
                signer.sign(&mut request).await.map_err(|error| {
                    RequestError::NotSent(format!("cannot sign the request: {}", failure::of_store(&error)))
                })?;
            }
            transport.exchange(request, limit).await
        }));
        answer.await.map_err(RequestError::Unanswered)?
    }
}

impl Signer {
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let key = self.credentials.get_credential().await?;
        AwsAuthorizer::new(&key, &self.service, &self.region).try_authorize(request, None)
    }
}
