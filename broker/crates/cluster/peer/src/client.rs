//! A connection to any Kafka broker for one user, with requests and responses in order.

use super::error::PeerError;
use super::frames::{Frames, LARGEST_RESPONSE, send_frame};
use super::introduction::Welcome;
use super::request::{AnyRequest, RawResponse, newest_version};
use bytes::BytesMut;
use millrace_model::IntoOrdered as _;
use millrace_protocol::message::{common_versions, decode_response, encode_request};
use millrace_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use millrace_protocol::{ApiKey, ErrorCode, Request, StrBytes};
use std::collections::BTreeMap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};

/// The most bytes of a response to ApiVersions. The first bytes of another protocol, such as a TLS alert, are a larger size.
const LARGEST_VERSIONS: usize = 1 << 20;

/// A connection to a broker.
#[derive(Debug)]
pub struct Peer<S = TcpStream> {
    stream: S,
    client_id: String,
    served: BTreeMap<i16, (i16, i16)>,
    next: i32,
    input: Frames,
}

/// A request that was sent. Call [`Peer::receive`] for its response, in the order of the requests.
#[derive(Debug)]
#[must_use]
pub struct Sent<R> {
    correlation: i32,
    version: i16,
    request: std::marker::PhantomData<fn() -> R>,
}

impl Peer {
    /// Connects to a broker and negotiates the versions.
    ///
    /// # Errors
    /// Fails if the connection fails or the other side is not a broker.
    pub async fn connect(address: impl ToSocketAddrs, client_id: &str) -> Result<Self, PeerError> {
        let stream = TcpStream::connect(address).await.map_err(PeerError::io("connect"))?;
        stream.set_nodelay(true).map_err(PeerError::io("connect"))?;
        Peer::over(stream, client_id).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Peer<S> {
    /// Uses a connected stream and negotiates the versions.
    ///
    /// # Errors
    /// Fails if the connection fails or the other side is not a broker.
    pub async fn over(stream: S, client_id: &str) -> Result<Self, PeerError> {
        Self::with_limit(stream, client_id, LARGEST_RESPONSE).await
    }

    /// Like [`Peer::over`], for a broker whose responses may have only this many bytes.
    ///
    /// # Errors
    /// Fails like [`Peer::over`].
    pub async fn with_limit(stream: S, client_id: &str, limit: usize) -> Result<Self, PeerError> {
        let mut peer = Self::new(stream, client_id.to_owned(), BTreeMap::new());
        peer.input = Frames::with_limit(limit.min(LARGEST_VERSIONS));
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("millrace"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let sent = peer.send_version(3, &request).await?;
        let versions: ApiVersionsResponse = peer.receive(sent).await?;
        if let Some(error) = ErrorCode::from_code(versions.error_code).filter(|error| !error.is_none()) {
            return Err(PeerError::Refused(error));
        }
        peer.input = Frames::with_limit(limit);
        peer.served = versions.api_keys.iter().map(|key| (key.api_key, (key.min_version, key.max_version))).into_map();
        Ok(peer)
    }

    /// Uses a stream on which this node has introduced itself to another node.
    pub(super) fn of_node(stream: S, welcome: Welcome) -> Self {
        Self::new(stream, "millrace".to_owned(), welcome.versions)
    }

    fn new(stream: S, client_id: String, served: BTreeMap<i16, (i16, i16)>) -> Self {
        Self { stream, client_id, served, next: 0, input: Frames::default() }
    }

    /// Returns the newest version of a request that both sides support.
    ///
    /// # Errors
    /// Fails with [`PeerError::Version`] if there is none.
    pub fn version<R: Request>(&self) -> Result<i16, PeerError> {
        newest_version(R::KEY, common_versions::<R>(), &self.served)
    }

    /// Sends a request in no newer version than this one from now on.
    pub fn limit_version(&mut self, key: ApiKey, newest: i16) {
        self.served.entry(key.code()).and_modify(|(_, max)| *max = newest.min(*max));
    }

    /// Sends a request in the newest common version.
    ///
    /// # Errors
    /// Fails if there is no common version, or if the request cannot be encoded or sent.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<Sent<R>, PeerError> {
        let version = self.version::<R>()?;
        self.send_version(version, request).await
    }

    /// Sends a request in this version.
    ///
    /// # Errors
    /// Fails if the request cannot be encoded or sent.
    pub async fn send_version<R: Request>(&mut self, version: i16, request: &R) -> Result<Sent<R>, PeerError> {
        let (correlation, mut out) = (self.correlation(), BytesMut::new());
        encode_request(&mut out, version, correlation, &self.client_id, request)?;
        send_frame(&mut self.stream, &out).await?;
        Ok(Sent { correlation, version, request: std::marker::PhantomData })
    }

    /// Waits until the next response has arrived. Nothing is lost if this is cancelled.
    ///
    /// # Errors
    /// Fails if the connection fails.
    pub async fn arrived(&mut self) -> Result<(), PeerError> {
        self.input.fill(&mut self.stream).await.map(drop)
    }

    /// Receives the response to a request.
    ///
    /// # Errors
    /// Fails if the connection fails or the response is malformed.
    pub async fn receive<R: Request>(&mut self, sent: Sent<R>) -> Result<R::Response, PeerError> {
        let frame = self.input.next(&mut self.stream).await?;
        Ok(decode_response::<R>(frame, sent.version, sent.correlation)?)
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// Fails like [`Peer::send`] and [`Peer::receive`].
    pub async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, PeerError> {
        let sent = self.send(request).await?;
        self.receive(sent).await
    }

    /// Like [`Peer::ask`], for a request of any type.
    pub async fn exchange(&mut self, request: &dyn AnyRequest) -> Result<RawResponse, PeerError> {
        let version = newest_version(request.key(), request.versions(), &self.served)?;
        let correlation = self.correlation();
        let frame = request.frame(version, correlation, &self.client_id)?;
        send_frame(&mut self.stream, &frame).await?;
        Ok(RawResponse { frame: self.input.next(&mut self.stream).await?, version, correlation })
    }

    const fn correlation(&mut self) -> i32 {
        let correlation = self.next;
        self.next = correlation.wrapping_add(1);
        correlation
    }
}
