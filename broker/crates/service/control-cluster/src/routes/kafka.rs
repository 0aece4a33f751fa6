//! The routes through which a client sends Kafka's requests, if it can reach only this port.

use crate::{ClusterService, RelayedResponse};
use bytes::Bytes;
use futures::{StreamExt, stream};
use millrace_api::{ErrorKind, RelayInfo, RelayQuery};
use millrace_http::Rule::Each;
use millrace_http::{
    Answer, ApiError, Body, Call, Content, IntoResponse, KafkaGate, Response, Route, header, json, to_service,
};
use millrace_model::message;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const BYTES: &str = "application/octet-stream";
/// The most bytes of a request: the default of `socket.request.max.bytes`.
const LARGEST: usize = 100 << 20;
/// A response is handed to its connection in pieces of this size, so that it counts as unread until it has left.
const PIECE: usize = 64 << 10;
/// The longest time for which a request waits until the node has applied its topic files.
const OPENING: Duration = Duration::from_secs(60);

pub(super) fn routes(service: &Arc<ClusterService>) -> Vec<Route> {
    vec![
        Route::get("/v1/kafka", to_service(Each, service, describe), "Lists the Kafka requests that are passed on")
            .returns(Content::json::<RelayInfo>()),
        Route::post("/v1/kafka", to_service(Each, service, relay), "Passes a Kafka request to a broker")
            .query::<RelayQuery>()
            .takes(Content::of(BYTES))
            .returns(Content::of(BYTES)),
    ]
}

async fn describe(service: Arc<ClusterService>, call: Call) -> Answer {
    Ok(json(&service.relay_info(&call.caller)?))
}

async fn relay(service: Arc<ClusterService>, call: Call) -> Answer {
    // A client that is still sending would miss any other error.
    let request = body(&call).await?;
    let RelayQuery { broker } = call.query()?;
    if call.headers().get(header::CONTENT_TYPE).is_none_or(|kind| kind != BYTES) {
        return Err(ApiError::new(ErrorKind::NotJson, message!("the body needs the header Content-Type: {BYTES}")));
    }
    let KafkaGate { mut opened, mut stopped } = call.context.kafka.clone();
    if !matches!(tokio::time::timeout(OPENING, opened.wait_for(|it| *it)).await, Ok(Ok(_))) || *stopped.borrow() {
        return Err(ApiError::new(ErrorKind::Unavailable, "the node starts or stops; try again, or ask another node"));
    }
    let stop = async { stopped.wait_for(|it| *it).await.is_ok() };
    tokio::select! {
        biased;
        true = stop => Err(ApiError::new(ErrorKind::TimedOut, "the node stops; the request may have taken effect")),
        response = service.relay(&call.caller, broker, request) => Ok(in_pieces(response?)),
    }
}

async fn body(call: &Call) -> Result<Bytes, ApiError> {
    let (mut chunks, mut body) = (call.chunks(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        let incomplete = |error| ApiError::new(ErrorKind::InvalidRequest, message!("the body is incomplete: {error}"));
        let chunk = chunk.map_err(incomplete)?;
        if body.len() + chunk.len() > LARGEST {
            drop(body);
            call.counted().into_iter().for_each(|counted| counted.keep_only(0));
            call.discard(chunks).await;
            let error = message!("a Kafka request can have {LARGEST} bytes on the HTTP port; use a Kafka port");
            return Err(ApiError::new(ErrorKind::TooLarge, error));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.into())
}

fn in_pieces(response: RelayedResponse) -> Response {
    let size: usize = response.parts.iter().map(Bytes::len).sum();
    let pieces = stream::unfold(response, |mut response| async move {
        let part = response.parts.iter_mut().find(|part| !part.is_empty())?;
        // A slice would keep the whole response in memory.
        let piece = Bytes::copy_from_slice(&part.split_to(part.len().min(PIECE)));
        Some((Ok::<_, Infallible>(piece), response))
    });
    let head = [(header::CONTENT_TYPE, BYTES.to_owned()), (header::CONTENT_LENGTH, size.to_string())];
    (head, Body::from_stream(pieces)).into_response()
}
