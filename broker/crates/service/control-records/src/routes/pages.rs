//! A stream of records as server-sent events.

use crate::read::RecordStream;
use bytes::Bytes;
use millrace_api::{ErrorAnswer, ReadProgress, RecordsAnswer};
use millrace_http::events::{ErrorEvents, event};
use tokio::sync::mpsc;

/// Reads a page whenever the client has taken the one before it.
pub(super) async fn read(mut pages: RecordStream, errors: ErrorEvents, send: mpsc::Sender<Bytes>) {
    let mut last = None;
    while !pages.has_ended() {
        let Ok(room) = send.reserve().await else { return };
        let mut out = Vec::new();
        match pages.next_page().await {
            Ok(page) => page_events(&mut out, page, &mut last, pages.has_ended()),
            Err(error) => errors.append(&mut out, &ErrorAnswer::from(error)),
        }
        if !out.is_empty() {
            room.send(out.into());
        }
    }
}

/// Appends the events of a page. `last` has the cursor and the progress that the client knows.
fn page_events(out: &mut Vec<u8>, mut page: RecordsAnswer, last: &mut Option<(String, ReadProgress)>, is_last: bool) {
    let records = std::mem::take(&mut page.records);
    let before = last.replace((page.next.clone(), page.progress.clone()));
    let mut id = Some(page.next.as_str()).filter(|next| before.as_ref().is_none_or(|(known, _)| known != next));
    if !records.is_empty() {
        event(out, "records", id.take(), &records);
    }
    if before != *last {
        event(out, "progress", id, &page.progress);
    }
    if is_last {
        event(out, "end", None, &page);
    }
}
