//! Hides the topics that a caller may not describe in the errors of all routes, and in the warnings of their responses.

use crate::HttpContext;
use axum::body::{Body, to_bytes};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millrace_access::Caller;
use millrace_model::{IntoOrdered as _, Message};
use serde_json::Value;
use std::collections::BTreeMap;

/// The fields at the top of a body that have texts for people.
const TEXTS: [&str; 6] = ["error", "message", "problems", "warnings", "impacts", "reason"];

/// The field with a list of objects that have such fields.
const REFUSALS: &str = "refusals";

/// The fields of a problem that have its place in the caller's own files.
const PLACES: [&str; 2] = ["file", "key"];

/// The messages from which some of these texts were written. Any other text is one operand. A successful response has texts
/// only if it has this extension.
#[derive(Clone, Debug, Default)]
pub(crate) struct Messages(BTreeMap<String, Message>);

impl Messages {
    pub(crate) fn attach(messages: Vec<Message>, mut response: Response) -> Response {
        let by_text = messages.into_iter().map(|message| (message.to_string(), message));
        response.extensions_mut().insert(Self(by_text.into_map()));
        response
    }
}

/// Returns true if a response can name topics that its caller may not describe.
pub(crate) fn can_name_topics(context: &HttpContext, caller: &Caller, response: &Response) -> bool {
    let has_texts = response.status() >= StatusCode::BAD_REQUEST || response.extensions().get::<Messages>().is_some();
    let is_json = || {
        let media_type = response.headers().get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
        media_type.is_some_and(|it| it.contains("json"))
    };
    has_texts && is_json() && context.guard.authorizer().hides_topics_from(caller)
}

/// Returns a response without those topics. `request` is the path and the body to which it responds.
pub(crate) async fn hide_topics(context: &HttpContext, caller: &Caller, request: &str, response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let Ok(bytes) = to_bytes(body, usize::MAX).await else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    let mut value: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let image = context.metadata.image();
    let hidden = context.guard.authorizer().hidden_topics(&image, caller, request);
    let Messages(messages) = head.extensions.remove::<Messages>().unwrap_or_default();
    let show = |text: &str| messages.get(text).map_or_else(|| hidden.hide(text), |message| hidden.render(message));
    if !hide_in(&mut value, false, &show) {
        return Response::from_parts(head, Body::from(bytes));
    }
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, Body::from(value.to_string()))
}

/// Returns true if something was hidden. `is_text` says whether the value is within one of the [`TEXTS`].
fn hide_in(value: &mut Value, is_text: bool, show: &dyn Fn(&str) -> String) -> bool {
    let mut has_changed = false;
    match value {
        Value::String(text) if is_text => {
            let shown = show(text);
            has_changed = shown != *text;
            *text = shown;
        }
        Value::Array(items) => items.iter_mut().for_each(|item| has_changed |= hide_in(item, is_text, show)),
        Value::Object(fields) => {
            for (name, field) in fields {
                let name = name.as_str();
                let has_text = if is_text { !PLACES.contains(&name) } else { TEXTS.contains(&name) };
                if has_text || name == REFUSALS {
                    has_changed |= hide_in(field, has_text, show);
                }
            }
        }
        _ => {}
    }
    has_changed
}
