//! `POST /v1/topics/NAME/records`: stores one record, or one for each line of JSON. Status 200 means that all in-sync replicas have them.
//!
//! After a status from 400 to 499 nothing is stored, and the same request would fail again. Status 503 says whether the records may be stored.

use super::{ErrorAnswer, ErrorKind, HttpContext, MAX_REQUEST};
use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_processor::IngestError;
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
        return Err(invalid(format!(
            "a request has 1 to {MOST} records; send at least one, and divide more among several requests"
        )));
    }
    for (line, value) in &records {
        let checked = serde_json::from_slice::<IgnoredAny>(value);
        checked.map_err(|error| {
            invalid(format!(
                "the record in line {line} is not JSON ({error}); correct it, or post it as application/octet-stream"
            ))
        })?;
    }
    Ok(records.into_iter().unzip())
}

/// Adds to the error of a request that has not reached a log.
fn unstored(answer: ErrorAnswer) -> ErrorAnswer {
    ErrorAnswer { error: format!("{}; nothing is stored", answer.error), ..answer }
}

fn unread(rejection: BytesRejection) -> ErrorAnswer {
    match ErrorAnswer::from(rejection) {
        ErrorAnswer { kind: kind @ ErrorKind::TooLarge, error, .. } => {
            ErrorAnswer::new(kind, format!("{error}; post at most {MAX_REQUEST} bytes at a time"))
        }
        other => other,
    }
}

pub(super) async fn store(
    State(context): State<HttpContext>,
    topic: Result<Path<String>, PathRejection>,
    destination: Result<Query<Destination>, QueryRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, ErrorAnswer> {
    let refused = |kind, reason: String| unstored(ErrorAnswer::new(kind, reason));
    let Path(topic) = topic.map_err(|error| refused(ErrorKind::InvalidRequest, error.body_text()))?;
    let to = destination.map_err(|error| refused(ErrorKind::InvalidRequest, error.body_text()))?;
    let (lines, values) = body.map_err(unread).and_then(|body| values(&headers, body)).map_err(unstored)?;
    let processor =
        context.processor.ok_or_else(|| refused(ErrorKind::Unavailable, "this node stores no records".to_owned()))?;
    match processor.ingest(&topic, to.partition, to.key.as_deref().map(str::as_bytes), &values).await {
        Ok((partition, offset)) => {
            Ok(Json(json!({"topic": topic, "partition": partition, "offset": offset, "records": values.len()}))
                .into_response())
        }
        Err(IngestError::Refused(reason, records)) => {
            let line = |index: i32| lines.get(usize::try_from(index).ok()?);
            let records: Vec<_> =
                records.iter().map(|it| json!({"line": line(it.index), "reason": it.reason})).collect();
            let advice =
                if records.is_empty() { "" } else { "; correct or remove the refused lines, and post all again" };
            let answer =
                json!({"kind": "refused", "error": format!("{reason}{advice}; nothing is stored"), "refused": records});
            Ok((StatusCode::UNPROCESSABLE_ENTITY, Json(answer)).into_response())
        }
        Err(IngestError::NotFound(reason)) => Err(refused(ErrorKind::NotFound, reason)),
        Err(IngestError::Closed(reason)) => Err(refused(ErrorKind::Conflict, reason)),
        Err(IngestError::NotNow(reason)) => Err(refused(ErrorKind::Unavailable, format!("{reason}; try again later"))),
        Err(IngestError::Unavailable(reason)) => {
            Err(ErrorAnswer::new(ErrorKind::Unavailable, format!("{reason}; the records may be stored")))
        }
    }
}
