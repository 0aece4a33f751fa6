//! Fetches the key set of an identity provider from a file or a URL.

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::Request;
use hyper_util::rt::TokioIo;
use millrace_config::client::HttpUrl;
use millrace_config::kafka_keys::KeySource;
use millrace_model::Offload;
use millrace_peer::{Dial, PeerStream, TcpDial};
use millrace_tls::Client;
use std::error::Error;

type Failure = Box<dyn Error + Send + Sync>;

/// Returns the document. The trust store is read each time, so it can be replaced while the node runs.
pub(crate) async fn fetch(source: &KeySource, offload: &dyn Offload) -> Result<Vec<u8>, Failure> {
    const STOPS: &str = "the node stops";
    match source.clone() {
        KeySource::File(path) => Ok(offload.call(move || KeySource::read_file(&path)).await.ok_or(STOPS)??),
        KeySource::Url(url, tls) => {
            let mut stream = TcpDial.dial(&url.address.to_string()).await?;
            if url.has_tls {
                let client = offload.call(move || Client::new(&tls)).await.ok_or(STOPS)??;
                stream = Box::new(client.connect(&url.address.host, stream).await?);
            }
            get(&url, stream).await
        }
    }
}

/// A redirect is an error, because it could lead to a host without TLS.
async fn get(url: &HttpUrl, stream: Box<dyn PeerStream>) -> Result<Vec<u8>, Failure> {
    let request = Request::get(&url.path).header("host", &url.authority).header("accept", "application/json");
    let request = request.header("user-agent", "millrace").body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when the sender is dropped.
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        if !head.status.is_success() {
            return Err(format!("the server answers {}", head.status).into());
        }
        Ok(Limited::new(body, KeySource::LARGEST).collect().await?.to_bytes().to_vec())
    };
    futures::future::join(exchange, connection).await.0
}
