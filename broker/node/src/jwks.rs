//! Requests to an identity provider: for its key set, which can also be a file, and for the login of a browser.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use millrace_config::kafka_keys::{KeySource, TlsSettings};
use millrace_login::ProviderRequest;
use millrace_model::Offload;
use millrace_peer::{Dial, TcpDial};
use millrace_tls::Client;
use std::error::Error;

type Failure = Box<dyn Error + Send + Sync>;

const STOPS: &str = "the node stops";

/// Returns the key set. A redirect is an error, because it could lead to a host without TLS.
pub(crate) async fn fetch(source: &KeySource, offload: &dyn Offload) -> Result<Vec<u8>, Failure> {
    match source.clone() {
        KeySource::File(path) => Ok(offload.call(move || KeySource::read_file(&path)).await.ok_or(STOPS)??),
        KeySource::Url(url, tls) => {
            let (status, body) = send(ProviderRequest { url, form: None, authorization: None }, *tls, offload).await?;
            if status.is_success() { Ok(body) } else { Err(format!("the server answers {status}").into()) }
        }
    }
}

/// Returns the status and the body of the response. The trust store is read each time, so it can be replaced while the node runs.
pub(crate) async fn send(
    ProviderRequest { url, form, authorization }: ProviderRequest,
    tls: TlsSettings,
    offload: &dyn Offload,
) -> Result<(StatusCode, Vec<u8>), Failure> {
    let mut stream = TcpDial.dial(&url.address.to_string()).await?;
    if url.has_tls {
        let client = offload.call(move || Client::new(&tls)).await.ok_or(STOPS)??;
        stream = Box::new(client.connect(&url.address.host, stream).await?);
    }
    let request = match form {
        Some(_) => Request::post(&url.path).header("content-type", "application/x-www-form-urlencoded"),
        None => Request::get(&url.path),
    };
    let request = request.header("host", &url.authority).header("accept", "application/json");
    let request = authorization.into_iter().fold(request, |request, value| request.header("authorization", value));
    let request = request.header("user-agent", "millrace").body(Full::new(Bytes::from(form.unwrap_or_default())))?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when the sender is dropped.
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, Limited::new(body, KeySource::LARGEST).collect().await?.to_bytes().to_vec()))
    };
    futures::future::join(exchange, connection).await.0
}
