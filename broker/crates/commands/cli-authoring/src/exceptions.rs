//! Shows the author of a plugin the texts and stacks of its exceptions.
//!
//! They are no part of a result, so that `test/expected.jsonl` has the reasons that a broker gives.

use millrace_cli_base::output::Output;
use serde_json::Value;

/// The field of a result that carries an exception until [`take`] removes it.
const FIELD: &str = "exception";
/// Maximum number of exceptions that are shown.
const SHOWN: usize = 10;

/// Returns a result that carries the exception, if there is one.
pub(crate) fn add(mut result: Value, exception: Option<String>) -> Value {
    if let (Some(fields), Some(text)) = (result.as_object_mut(), exception) {
        fields.insert(FIELD.to_owned(), text.into());
    }
    result
}

/// Removes the exceptions from results, and returns each with the position of its result.
pub(crate) fn take(results: &mut [Value]) -> Vec<(usize, String)> {
    let of = |(at, result): (usize, &mut Value)| {
        // In a pipeline, a plugin can fail on some of the records that an earlier one has made of one.
        let inner = result.get_mut("emitted").and_then(Value::as_array_mut).and_then(|all| take(all).pop());
        let own = result.as_object_mut()?.remove(FIELD).and_then(|text| Some(text.as_str()?.to_owned()));
        Some((at, own.or(inner.map(|(_, text)| text))?))
    };
    results.iter_mut().enumerate().filter_map(of).collect()
}

/// Prints the first exceptions. `place` names the record at a position.
pub(crate) fn show(exceptions: &[(usize, String)], place: impl Fn(usize) -> String, output: &mut Output) {
    for (at, text) in exceptions.iter().take(SHOWN) {
        output.note(format!("{}: {text}", place(*at)));
    }
    if exceptions.len() > SHOWN {
        output.note("more exceptions are not shown");
    }
}
