//! `POST /v1/topics/NAME/records`: stores one record, or one for each line of JSON. Status 200 means that all in-sync replicas have them.
//!
//! Records that fit into one batch are stored together or not at all. More become several batches of one partition, one after the other. Every
//! error says what is stored, which is always the lines up to a certain one.

use super::json_lines::{self, JsonLines, Part, invalid};
use crate::RecordService;
use bytes::Bytes;
use millrace_access::Operation;
use millrace_api::{Destination, ErrorKind, IngestAnswer, IngestFailure, RefusedLine};
use millrace_control::{ControlError, IngestError};
use millrace_http::{
    Answer, ApiError, BytesRejection, Call, Content, HeaderMap, IntoResponse, MAX_REQUEST, PathRejection, Response,
    Route, Rule, StatusCode, header, json, json_with, status, to_service, with_messages,
};
use millrace_model::{Message, message};
use millrace_schema::Part as RecordPart;
use serde_json::Value;
use std::sync::Arc;

/// The ends of the errors about one batch.
const UNSTORED: &str = "; nothing is stored";
const UNKNOWN: &str = "; the records may be stored";

pub(super) fn routes(service: &Arc<RecordService>) -> Vec<Route> {
    let endpoint = to_service(Rule::Topic(Operation::Write), service, store).on_invalid_path(invalid_path);
    let route = Route::post("/v1/topics/{name}/records", endpoint, "Stores one record, or one for each line")
        .query::<Destination>()
        .takes(Content::json::<Value>())
        .takes(Content::of("application/x-ndjson"))
        .takes(Content::of("application/jsonl"))
        .takes(Content::of("application/octet-stream"))
        .returns(Content::json::<IngestAnswer>());
    let failures = [400, 403, 404, 409, 413, 422, 503].into_iter().flat_map(StatusCode::from_u16);
    vec![failures.fold(route, |route, status| route.answers(status, Content::json::<IngestFailure>()))]
}

enum Format {
    Bytes,
    Json,
    JsonLines,
}

fn format(headers: &HeaderMap) -> Result<Format, ApiError> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let reason = match kind.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        _ if headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") => {
            "a compressed body is not supported; send it without Content-Encoding"
        }
        "application/octet-stream" => return Ok(Format::Bytes),
        "application/json" => return Ok(Format::Json),
        "application/x-ndjson" | "application/jsonl" => return Ok(Format::JsonLines),
        // A web page can post other types to this port.
        _ => {
            "the Content-Type is application/json or application/octet-stream for one record, or application/x-ndjson for one in each line"
        }
    };
    Err(ApiError::new(ErrorKind::NotJson, reason))
}

/// Adds to the error about records that have not reached a log.
fn unstored(ApiError(answer): ApiError) -> ApiError {
    ApiError::new(answer.kind, message!("{}{UNSTORED}", answer.error))
}

fn unread(rejection: BytesRejection) -> ApiError {
    let mut error = ApiError::from(rejection);
    if error.0.kind == ErrorKind::TooLarge {
        error.0.error.push(&message!("; post at most {MAX_REQUEST} bytes at a time"));
    }
    error
}

/// Unlike that of other routes, it says that no records are stored.
fn invalid_path(rejection: PathRejection) -> Response {
    unstored(invalid(rejection.body_text())).into_response()
}

/// The reason why a request ends before its last record is stored.
enum Failure {
    /// The topic refuses a batch: the error, and the lines at fault with their reasons.
    Refused(Message, Vec<RefusedLine>),
    /// No record of the batch is stored.
    Unstored(ApiError),
    /// The batch may be stored, although it was not acknowledged.
    Unknown(ApiError),
    /// The error is not about a batch.
    Other(ApiError),
}

impl Failure {
    /// Returns the failure for an error about the records of these lines.
    fn new(error: ControlError, lines: &[usize]) -> Self {
        let (reason, records) = match error {
            ControlError::Ingest(IngestError::Refused(reason, records)) => (reason, records),
            ControlError::Ingest(IngestError::Unavailable(_)) => return Self::Unknown(error.into()),
            ControlError::Ingest(_) => return Self::Unstored(error.into()),
            _ => return Self::Other(error.into()),
        };
        let line = |index: i32| lines.get(usize::try_from(index).ok()?);
        let records = records
            .iter()
            .filter(|_| !lines.is_empty())
            .map(|it| RefusedLine { line: line(it.index).copied(), reason: it.reason.to_string() });
        Self::Refused(reason, records.collect())
    }

    /// `stored` has the records that the request has stored before, and the line of the last one.
    fn response(self, stored: Option<(IngestAnswer, usize)>) -> Response {
        let (ending, others) = match self {
            Self::Refused(..) | Self::Unstored(_) => (UNSTORED, "no others"),
            Self::Unknown(_) => (UNKNOWN, "the next batch may be stored, too"),
            Self::Other(_) => ("", "no others"),
        };
        let (kind, error, refused) = match self {
            Self::Unstored(ApiError(answer)) | Self::Unknown(ApiError(answer)) | Self::Other(ApiError(answer)) => {
                (answer.kind, answer.error, None)
            }
            Self::Refused(reason, records) => {
                let advice = match (records.is_empty(), &stored) {
                    (true, _) => "",
                    (false, None) => "; correct or remove the refused lines, and post all again",
                    (false, Some(_)) => "; correct or remove the refused lines",
                };
                (ErrorKind::Refused, message!("{reason}{advice}", advice = Message::from(advice)), Some(records))
            }
        };
        let mut answer = IngestFailure {
            error: message!("{error}{ending}", ending = Message::from(ending)),
            kind,
            next_line: None,
            refused,
            stored: None,
        };
        if let Some((stored, line)) = stored {
            let next = line + 1;
            answer.error = message!(
                "{error}; the lines up to {line} are stored, and {others}; continue at line {next}",
                others = Message::from(others)
            );
            (answer.stored, answer.next_line) = (Some(stored), Some(next));
        }
        with_messages(json_with(status(kind), &answer), vec![answer.error])
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Unstored(error)
    }
}

/// The progress of a request.
struct Upload<'a> {
    service: &'a Arc<RecordService>,
    call: &'a Call,
    partition: Option<i32>,
    key: Option<Bytes>,
    /// Whether the records are JSON, which is encoded for a typed topic.
    is_json: bool,
    is_exact: bool,
    /// The stored records, and the line of the last one.
    stored: Option<(IngestAnswer, usize)>,
}

impl Upload<'_> {
    async fn store_one(&mut self) -> Result<(), Failure> {
        let body = self.call.bytes().await.map_err(unread)?;
        let value = if self.is_json { json_lines::whole(&body)? } else { body };
        self.store(Part { lines: vec![1], values: vec![value] }).await
    }

    async fn store_lines(&mut self, body: &mut JsonLines<'_>) -> Result<(), Failure> {
        while let Some(part) = body.next().await? {
            self.store(part).await?;
        }
        Ok(())
    }

    async fn encode(&self, part: RecordPart, all: Vec<Bytes>) -> Result<Vec<Bytes>, ControlError> {
        match self.is_json && !all.is_empty() {
            true => self.service.encode(&self.call.caller, self.call.name(), (part, self.is_exact), None, all).await,
            false => Ok(all),
        }
    }

    async fn store(&mut self, Part { lines, values }: Part) -> Result<(), Failure> {
        let call = self.call;
        let mut done = 0;
        let key = self.encode(RecordPart::Key, Vec::from_iter(self.key.clone())).await;
        let key = key.map_err(|error| Failure::new(error, &[]))?.pop();
        let values = self.encode(RecordPart::Value, values).await.map_err(|error| Failure::new(error, &lines))?;
        while let Some(rest @ [_, ..]) = values.get(done..) {
            let lines = lines.get(done..).unwrap_or_default();
            let batch = self.service.ingest(&call.caller, call.name(), (self.partition, key.as_deref()), rest).await;
            let batch = batch.map_err(|error| Failure::new(error, lines))?;
            let line = |index: usize| lines.get(index).copied();
            let count = batch.records;
            let last = line(batch.records - 1).unwrap_or_default();
            self.partition = Some(batch.partition);
            let all = self.stored.take().map_or(batch, |(it, _)| IngestAnswer { records: it.records + count, ..it });
            self.stored = Some((all, last));
            done += count;
        }
        Ok(())
    }
}

async fn store(service: Arc<RecordService>, call: Call) -> Answer {
    let (to, format) = match call.query().map_err(ApiError::from).and_then(|to| Ok((to, format(call.headers())?))) {
        Ok(request) => request,
        Err(error) => {
            call.discard(call.chunks()).await;
            return Err(unstored(error));
        }
    };
    let Destination { key, partition, exact } = to;
    let is_json = !matches!(format, Format::Bytes);
    let mut upload = Upload {
        service: &service,
        call: &call,
        partition,
        key: key.map(Bytes::from),
        is_json,
        is_exact: exact,
        stored: None,
    };
    let outcome = match format {
        Format::Bytes | Format::Json => upload.store_one().await,
        Format::JsonLines => {
            let mut body = JsonLines::new(call.chunks(), call.counted());
            let outcome = upload.store_lines(&mut body).await;
            if outcome.is_err() {
                call.discard(body.into_unread()).await;
            }
            outcome
        }
    };
    match (outcome, &upload.stored) {
        (Ok(()), Some((stored, _))) => Ok(json(stored)),
        (Ok(()), None) => Err(unstored(invalid("the body has no record; send at least one".to_owned()))),
        (Err(failure), _) => Ok(failure.response(upload.stored)),
    }
}

/// `POST /v1/topics/NAME/produce`: stores one record with headers. Its errors are those of [`store`].
pub(super) async fn produce(service: Arc<RecordService>, call: Call) -> Answer {
    let record = call.json().await.map_err(|rejection| unstored(ApiError::from(rejection)))?;
    match service.produce(&call.caller, call.name(), record).await {
        Ok(stored) => Ok(json(&stored)),
        Err(error) => Ok(Failure::new(error, &[]).response(None)),
    }
}
