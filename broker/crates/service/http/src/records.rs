//! The routes that read and search records, list dead letters, and try plugins.

mod pages;

use crate::call::{Call, paged, to};
use crate::error::ApiError;
use crate::routes::Answer;
use crate::rule::Rule::{Each, Topic};
use crate::table::{Content, Parameter, Route};
use crate::{events, ingest};
use axum::http::{Method, StatusCode, header};
use axum::response::IntoResponse;
use millrace_access::Operation::{AlterConfigs, Read, Write};
use millrace_api::{
    DeadLetterTopicInfo, ErrorAnswer, ErrorKind, IngestAnswer, IngestFailure, KeysAnswer, PageQuery, ProduceRequest,
    RecordInfo, RecordPart, RecordQuery, RecordsAnswer, RecordsQuery, StateQuery, TrialAnswer, TrialRequest,
};
use millrace_control::ControlError;
use serde::Serialize;

const BYTES: &str = "application/octet-stream";

pub(crate) fn routes() -> Vec<Route> {
    let one = "/v1/topics/{name}/records/{partition}/{offset}";
    vec![
        Route::new(Method::GET, "/v1/topics/{name}/records", to(Topic(Read), list), "Reads or searches records")
            .query::<RecordsQuery>()
            .header(Parameter::of::<String>("Last-Event-ID", "A cursor, which takes the place of `cursor`."))
            .returns(Content::json::<RecordsAnswer>())
            .returns(Content::of(events::MEDIA_TYPE)),
        Route::new(Method::GET, one, to(Topic(Read), record), "Returns a record, or the bytes of its key or value")
            .query::<RecordQuery>()
            .returns(Content::json::<RecordInfo>())
            .returns(Content::of(BYTES)),
        Route::new(Method::GET, "/v1/topics/{name}/keys", to(Topic(Read), keys), "Looks up keys in a compacted topic")
            .query::<StateQuery>()
            .returns(Content::json::<KeysAnswer>())
            .answers(StatusCode::CONFLICT, Content::json::<ErrorAnswer>()),
        Route::new(Method::POST, "/v1/topics/{name}/produce", to(Topic(Write), ingest::produce), "Stores one record")
            .takes(Content::json::<ProduceRequest>())
            .returns(Content::json::<IngestAnswer>())
            .answers(StatusCode::UNPROCESSABLE_ENTITY, Content::json::<IngestFailure>()),
        Route::new(Method::POST, "/v1/topics/{name}/trial", to(Topic(AlterConfigs), trial), "Tries a file's plugins")
            .takes(Content::json::<TrialRequest>())
            .returns(Content::json::<TrialAnswer>()),
        Route::new(Method::GET, "/v1/dead-letters", to(Each, dead_letters), "Lists the dead-letter topics")
            .query::<PageQuery>()
            .returns(Content::json::<Vec<DeadLetterTopicInfo>>()),
    ]
}

async fn list(call: Call) -> Answer {
    let mut query: RecordsQuery = call.query()?;
    let text =
        |name: &str| call.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    query.cursor = text("last-event-id").filter(|id| !id.is_empty()).or(query.cursor);
    let control = &call.context.control;
    if query.stream || query.follow || text("accept").is_some_and(|types| types.contains(events::MEDIA_TYPE)) {
        let (pages, slot) = control.records.stream_records(&call.caller, call.name(), &query).await?;
        let advice = "continue at the last id on another node";
        return events::response(&call, slot, advice, |send| Box::pin(pages::read(pages, send)));
    }
    let page = control.records.read_records(&call.caller, call.name(), &query).await?;
    // This comes second, so that a refused read is audited once, and asks no other node.
    let open = control.transactions.of_topic(&call.caller, call.name()).await;
    held_json(&call, &RecordsAnswer { open_transactions: open.unwrap_or_default(), ..page })
}

async fn record(call: Call) -> Answer {
    let query: RecordQuery = call.query()?;
    let (Ok(partition), Ok(offset)) = (call.segment("partition").parse(), call.segment("offset").parse()) else {
        return Err(ApiError::new(ErrorKind::InvalidRequest, "the partition and the offset in the path are numbers"));
    };
    let (control, topic, at) = (&call.context.control, call.name(), (partition, offset));
    let Some(part) = query.download else {
        return held_json(&call, &control.records.read_record(&call.caller, topic, at, query).await?);
    };
    let bytes = control.records.download(&call.caller, topic, at, part).await?;
    // The topic exists, so its name needs no escapes.
    let part = if part == RecordPart::Key { "key" } else { "value" };
    let file = format!("attachment; filename=\"{topic}-{partition}-{offset}.{part}\"");
    let headers = [
        (header::CONTENT_TYPE, BYTES),
        (header::CONTENT_DISPOSITION, file.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, bytes).into_response())
}

async fn keys(call: Call) -> Answer {
    let query = call.query()?;
    held_json(&call, &call.context.control.records.read_keys(&call.caller, call.name(), &query).await?)
}

async fn trial(call: Call) -> Answer {
    let request = call.json().await?;
    held_json(&call, &call.context.control.trial.run(&call.caller, call.name(), &request).await?)
}

async fn dead_letters(call: Call) -> Answer {
    let page = call.query()?;
    Ok(paged(&call.control().records.dead_letter_topics(&call.caller, &page).await?))
}

/// Returns a response with records, whose memory counts until its client has read it.
pub(crate) fn held_json(call: &Call, body: &impl Serialize) -> Answer {
    let body = call.control().records.hold_response(serde_json::to_vec(body).map_err(ControlError::Encoding)?)?;
    Ok(([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], body).into_response())
}
