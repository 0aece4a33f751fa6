//! The routes of ad hoc queries.

use crate::query::Encode;
use crate::{SqlQuery, SqlService};
use bytes::Bytes;
use millrace_access::Operation::Read;
use millrace_api::{PageQuery, SqlEvent, SqlRequest, SqlTable, SqlTableColumns};
use millrace_http::Rule::{Each, Topic};
use millrace_http::events::{self, ErrorEvents, event};
use millrace_http::{Answer, Call, Content, Route, json, paged, to_service};
use std::sync::Arc;
use tokio::sync::mpsc;

impl SqlService {
    /// Returns the routes of this service.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let route = Route::post("/v1/sql", to_service(Each, self, run), "Runs a query over stored or arriving records");
        let stream = Content { media_type: events::MEDIA_TYPE, ..Content::json::<SqlEvent>() };
        vec![
            route.takes(Content::json::<SqlRequest>()).returns(stream),
            Route::get("/v1/sql/tables", to_service(Each, self, tables), "Lists the tables that a query can read")
                .query::<PageQuery>()
                .returns(Content::json::<Vec<SqlTable>>()),
            Route::get("/v1/sql/tables/{name}", to_service(Topic(Read), self, columns), "Lists the columns of a table")
                .returns(Content::json::<SqlTableColumns>()),
        ]
    }
}

async fn tables(service: Arc<SqlService>, call: Call) -> Answer {
    Ok(paged(&service.tables(&call.caller, &call.page_query()?)?))
}

async fn columns(service: Arc<SqlService>, call: Call) -> Answer {
    Ok(json(&service.table_columns(&call.caller, call.name()).await?))
}

async fn run(service: Arc<SqlService>, call: Call) -> Answer {
    let request = call.json().await?;
    let (query, slot) = service.start(&call.caller, request).await?;
    let is_follower = query.is_follower();
    let errors = ErrorEvents::of(&call);
    let response = events::response(
        &call,
        Box::new(slot),
        "run the query again on another node",
        Box::new(|send| Box::pin(write(query, errors, send))),
    )?;
    Ok(if is_follower { events::beyond_connections(&call, response) } else { response })
}

/// Continues the query whenever the client has taken its last event.
async fn write(mut query: SqlQuery, errors: ErrorEvents, send: mpsc::Sender<Bytes>) {
    let encode: Encode = Arc::new(move |next: &SqlEvent| encode(next, &errors));
    while let Ok(room) = send.reserve().await
        && let Some(next) = query.next_event(Arc::clone(&encode)).await
    {
        room.send(next.into());
    }
}

fn encode(next: &SqlEvent, errors: &ErrorEvents) -> Vec<u8> {
    let mut out = Vec::new();
    match next {
        SqlEvent::Plan(plan) => event(&mut out, "plan", None, plan),
        SqlEvent::Rows(rows) => event(&mut out, "rows", None, rows),
        SqlEvent::Progress(progress) => event(&mut out, "progress", None, progress),
        SqlEvent::End(progress) => event(&mut out, "end", None, progress),
        SqlEvent::Error(error) => errors.append(&mut out, error),
    }
    out
}
