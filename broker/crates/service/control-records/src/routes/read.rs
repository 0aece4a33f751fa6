//! The routes that read and search records, and list dead letters.

use super::{ingest, pages};
use crate::RecordService;
use millrace_access::Operation::{Read, Write};
use millrace_api::{
    DeadLetterTopicInfo, ErrorAnswer, ErrorKind, IngestAnswer, IngestFailure, KeysAnswer, PageQuery, ProduceRequest,
    RecordInfo, RecordPart, RecordQuery, RecordsAnswer, RecordsQuery, StateQuery,
};
use millrace_control::{ControlError, open_transactions};
use millrace_http::Rule::{Each, Topic};
use millrace_http::{
    Answer, ApiError, Call, Content, IntoResponse, Parameter, Route, StatusCode, events, header, paged, to_service,
};
use serde::Serialize;
use std::sync::Arc;

const BYTES: &str = "application/octet-stream";

pub(super) fn routes(service: &Arc<RecordService>) -> Vec<Route> {
    let one = "/v1/topics/{name}/records/{partition}/{offset}";
    vec![
        Route::get("/v1/topics/{name}/records", to_service(Topic(Read), service, list), "Reads or searches records")
            .query::<RecordsQuery>()
            .header(Parameter::of::<String>("Last-Event-ID", "A cursor, which takes the place of `cursor`."))
            .returns(Content::json::<RecordsAnswer>())
            .returns(Content::of(events::MEDIA_TYPE)),
        Route::get(one, to_service(Topic(Read), service, record), "Returns a record, or the bytes of its key or value")
            .query::<RecordQuery>()
            .returns(Content::json::<RecordInfo>())
            .returns(Content::of(BYTES)),
        Route::get(
            "/v1/topics/{name}/keys",
            to_service(Topic(Read), service, keys),
            "Looks up keys in a compacted topic",
        )
        .query::<StateQuery>()
        .returns(Content::json::<KeysAnswer>())
        .answers(StatusCode::CONFLICT, Content::json::<ErrorAnswer>()),
        Route::post(
            "/v1/topics/{name}/produce",
            to_service(Topic(Write), service, ingest::produce),
            "Stores one record",
        )
        .takes(Content::json::<ProduceRequest>())
        .returns(Content::json::<IngestAnswer>())
        .answers(StatusCode::UNPROCESSABLE_ENTITY, Content::json::<IngestFailure>()),
        Route::get("/v1/dead-letters", to_service(Each, service, dead_letters), "Lists the dead-letter topics")
            .query::<PageQuery>()
            .returns(Content::json::<Vec<DeadLetterTopicInfo>>()),
    ]
}

async fn list(service: Arc<RecordService>, call: Call) -> Answer {
    let mut query: RecordsQuery = call.query()?;
    let text =
        |name: &str| call.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    query.cursor = text("last-event-id").filter(|id| !id.is_empty()).or(query.cursor);
    if query.stream || query.follow || text("accept").is_some_and(|types| types.contains(events::MEDIA_TYPE)) {
        let (pages, slot) = service.stream_records(&call.caller, call.name(), &query).await?;
        let advice = "continue at the last id on another node";
        let errors = events::ErrorEvents::of(&call);
        let write: events::Writer = Box::new(|send| Box::pin(pages::read(pages, errors, send)));
        return events::response(&call, Box::new(slot), advice, write);
    }
    let page = service.read_records(&call.caller, call.name(), &query).await?;
    // This comes second, so that a refused read is audited once, and asks no other node.
    let open = open_transactions(&service.guard, &*service.metadata, &service.stats, &call.caller, call.name()).await;
    held_json(&service, &RecordsAnswer { open_transactions: open.unwrap_or_default(), ..page })
}

async fn record(service: Arc<RecordService>, call: Call) -> Answer {
    let query: RecordQuery = call.query()?;
    let (Ok(partition), Ok(offset)) = (call.segment("partition").parse(), call.segment("offset").parse()) else {
        return Err(ApiError::new(ErrorKind::InvalidRequest, "the partition and the offset in the path are numbers"));
    };
    let topic = call.name();
    let at = (partition, offset);
    let Some(part) = query.download else {
        return held_json(&service, &service.read_record(&call.caller, topic, at, query).await?);
    };
    let bytes = service.download(&call.caller, topic, at, part).await?;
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

async fn keys(service: Arc<RecordService>, call: Call) -> Answer {
    let query = call.query()?;
    held_json(&service, &service.read_keys(&call.caller, call.name(), &query).await?)
}

async fn dead_letters(service: Arc<RecordService>, call: Call) -> Answer {
    let page = call.page_query()?;
    Ok(paged(&service.dead_letter_topics(&call.caller, &page).await?))
}

/// Returns a response with records, whose memory counts until its client has read it.
pub(super) fn held_json(service: &RecordService, body: &impl Serialize) -> Answer {
    let body = service.hold_response(serde_json::to_vec(body).map_err(ControlError::Encoding)?)?;
    Ok(([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], body).into_response())
}
