//! `POST /v1/topics/NAME/records`: stores one record, or one for each line of JSON. Status 200 means that all in-sync replicas have them.
//!
//! After a status from 400 to 499 nothing is stored, and the same request would fail again. Status 503 says whether the records may be stored.

use crate::MAX_REQUEST;
use crate::call::{Call, json, json_with};
use crate::error::ApiError;
use crate::routes::Answer;
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, PathRejection};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_api::ErrorKind;
use millrace_control::{ControlError, IngestError};
use serde::de::IgnoredAny;
use serde_json::json;

/// The most records of one request.
const MOST: usize = 100_000;

/// Returns the numbers of the lines that are records, and their values.
fn values(headers: &HeaderMap, body: Bytes) -> Result<(Vec<usize>, Vec<Bytes>), ApiError> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let invalid = |reason: String| ApiError::new(ErrorKind::InvalidRequest, reason);
    if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(ApiError::new(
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
            return Err(ApiError::new(ErrorKind::NotJson, reason));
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
fn unstored(ApiError(answer): ApiError) -> ApiError {
    ApiError::new(answer.kind, format!("{}; nothing is stored", answer.error))
}

fn unread(rejection: BytesRejection) -> ApiError {
    let mut error = ApiError::from(rejection);
    if error.0.kind == ErrorKind::TooLarge {
        error.0.error += &format!("; post at most {MAX_REQUEST} bytes at a time");
    }
    error
}

/// Unlike that of other routes, it says that no records are stored.
pub(super) fn invalid_path(rejection: PathRejection) -> Response {
    unstored(ApiError::new(ErrorKind::InvalidRequest, rejection.body_text())).into_response()
}

pub(super) async fn store(call: Call) -> Answer {
    let body = call.bytes().await;
    let to = call.query().map_err(|error| unstored(error.into()))?;
    let (lines, values) = body.map_err(unread).and_then(|body| values(call.headers(), body)).map_err(unstored)?;
    match call.control().ingest(&call.caller, call.name(), &to, &values).await {
        Err(ControlError::Ingest(IngestError::Refused(reason, records))) => {
            let line = |index: i32| lines.get(usize::try_from(index).ok()?);
            let records: Vec<_> =
                records.iter().map(|it| json!({"line": line(it.index), "reason": it.reason})).collect();
            let advice =
                if records.is_empty() { "" } else { "; correct or remove the refused lines, and post all again" };
            let answer =
                json!({"kind": "refused", "error": format!("{reason}{advice}; nothing is stored"), "refused": records});
            Ok(json_with(StatusCode::UNPROCESSABLE_ENTITY, &answer))
        }
        stored => Ok(json(&stored?)),
    }
}
