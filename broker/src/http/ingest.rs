//! `POST /v1/topics/NAME/records`: stores one record, or one for each line of JSON. Status 200 means that all in-sync replicas have them.

use super::{ErrorAnswer, ErrorKind, HttpContext};
use crate::processor::IngestError;
use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

/// The most records of one request.
const MOST: usize = 100_000;

/// Where the records go.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Destination {
    key: Option<String>,
    partition: Option<i32>,
}

/// Returns the numbers of the lines that are records, and their values.
fn values(headers: &HeaderMap, body: Bytes) -> Result<(Vec<usize>, Vec<Bytes>), ErrorAnswer> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let invalid = |reason: String| ErrorAnswer::new(ErrorKind::InvalidRequest, reason);
    if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(ErrorAnswer::new(
            ErrorKind::NotJson,
            "a compressed body is not supported; send it without Content-Encoding",
        ));
    }
    let records: Vec<_> = match kind.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/octet-stream" => return Ok((vec![1], vec![body])),
        "application/json" => vec![(1, body)],
        "application/x-ndjson" | "application/jsonl" => {
            let lines = (1..).zip(body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
            lines
                .filter(|(_, line)| !line.is_empty())
                .take(MOST + 1)
                .map(|(at, line)| (at, body.slice_ref(line)))
                .collect()
        }
        // A web page can post other types to this port.
        _ => {
            let reason = "the Content-Type is application/json or application/octet-stream for one record, or application/x-ndjson for one in each line";
            return Err(ErrorAnswer::new(ErrorKind::NotJson, reason));
        }
    };
    if !(1..=MOST).contains(&records.len()) {
        return Err(invalid(format!("a request has 1 to {MOST} records")));
    }
    for (line, value) in &records {
        let checked = serde_json::from_slice::<IgnoredAny>(value);
        checked
            .map_err(|error| invalid(format!("the record in line {line} is not JSON ({error}); nothing is stored")))?;
    }
    Ok(records.into_iter().unzip())
}

pub(super) async fn store(
    State(context): State<HttpContext>,
    Path(topic): Path<String>,
    destination: Result<Query<Destination>, QueryRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ErrorAnswer> {
    let to = destination.map_err(|error| ErrorAnswer::new(ErrorKind::InvalidRequest, error.body_text()))?;
    let (lines, values) = values(&headers, body?)?;
    let processor =
        context.processor.ok_or_else(|| ErrorAnswer::new(ErrorKind::Unavailable, "this node stores no records"))?;
    match processor.ingest(&topic, to.partition, to.key.as_deref().map(str::as_bytes), &values).await {
        Ok((partition, offset)) => {
            Ok(Json(json!({"topic": topic, "partition": partition, "offset": offset, "records": values.len()}))
                .into_response())
        }
        Err(IngestError::Refused(reason, records)) => {
            let line = |index: i32| lines.get(usize::try_from(index).ok()?);
            let records: Vec<_> =
                records.iter().map(|it| json!({"line": line(it.index), "reason": it.reason})).collect();
            let answer =
                json!({"kind": "refused", "error": format!("{reason}; nothing is stored"), "refused": records});
            Ok((StatusCode::UNPROCESSABLE_ENTITY, Json(answer)).into_response())
        }
        Err(IngestError::NotFound(reason)) => Err(ErrorAnswer::new(ErrorKind::NotFound, reason)),
        Err(IngestError::Unavailable(reason)) => {
            Err(ErrorAnswer::new(ErrorKind::Unavailable, format!("{reason}; the records may be stored")))
        }
    }
}
