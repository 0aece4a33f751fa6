//! The requests that prepare or empty an index or a data stream.

use crate::client::{Client, failure, mentions, parse};
use crate::config::TimeEncoding;
use http_client::percent_encoded;
use json_scan::types::Type;
use millrace::connector::Error;
use millrace::connector::http::Response;
use serde_json::{Map, Value, json};
use sink_records::Schema;

/// Creates a data stream unless there is one, or an alias of that name. Without a template for data streams, the first
/// write would create an ordinary index.
pub fn create_data_stream(client: &mut Client, name: &str) -> Result<(), Error> {
    let encoded = percent_encoded(name);
    // A user who may only write is not told what exists.
    if matches!(client.send("HEAD", &format!("/{encoded}"), b"")?.status, 200 | 403) {
        return Ok(());
    }
    let path = format!("/_data_stream/{encoded}");
    let mut response = client.send("PUT", &path, b"")?;
    if mentions(&response, "no matching index template") {
        let template = json!({"index_patterns": [name], "data_stream": {}}).to_string();
        parse::<Value>(&client.send("PUT", &format!("/_index_template/{encoded}"), template.as_bytes())?)?;
        response = client.send("PUT", &path, b"")?;
    }
    created(&response)
}

/// Another task may have been faster.
fn created(response: &Response) -> Result<(), Error> {
    let exists = response.status == 200 || mentions(response, "resource_already_exists_exception");
    if exists { Ok(()) } else { Err(failure(response)) }
}

/// Adds the fields of a schema that the mapping lacks. The server would choose their types by the first values: `long`
/// for a decimal that is 10, or `date` for a name that looks like one.
pub fn add_mappings(client: &mut Client, name: &str, schema: &Schema, times: TimeEncoding) -> Result<(), Error> {
    let index = format!("/{}", percent_encoded(name));
    let path = format!("{index}/_mapping");
    let mut response = client.send("GET", &path, b"")?;
    if response.status == 404 {
        // The index gets the mappings of its templates first, so that those take precedence.
        created(&client.send("PUT", &index, b"")?)?;
        response = client.send("GET", &path, b"")?;
    }
    // An alias can stand for several indexes.
    for (index, described) in parse::<Map<String, Value>>(&response)? {
        let existing = &described["mappings"];
        let has_own_rules = existing["dynamic_templates"].as_array().is_some_and(|rules| !rules.is_empty());
        let Some(missing) = missing(schema, existing, times).filter(|_| !has_own_rules) else { continue };
        let path = format!("/{}/_mapping", percent_encoded(&index));
        let response = client.send("PUT", &path, missing.to_string().as_bytes())?;
        if response.status == 400 {
            // The documents that have such a field are refused one by one.
            let reason = failure(&response);
            millrace::log(millrace::Level::Warn, &format!("the mapping of {index} is not extended: {reason}"));
        } else {
            parse::<Value>(&response)?;
        }
    }
    Ok(())
}

/// Returns the mapping for the parts of a schema that an existing one lacks.
fn missing(schema: &Schema, existing: &Value, times: TimeEncoding) -> Option<Value> {
    let is_iso = times == TimeEncoding::Iso;
    let kind = match schema.of {
        Type::Array => return missing(schema.items.as_deref()?, existing, times),
        Type::Object => return missing_properties(schema, existing, times),
        _ if !existing.is_null() => return None,
        Type::Boolean => "boolean",
        Type::Float | Type::Decimal => "double",
        Type::Bytes => "binary",
        Type::String => {
            return Some(json!({"type": "text", "fields": {"keyword": {"type": "keyword", "ignore_above": 256}}}));
        }
        Type::TimestampText => "date",
        Type::TimestampMillis if !schema.is_of_debezium => "date",
        of if is_iso && of.is_time_of_day() => "keyword",
        of if is_iso && of.is_temporal() => "date",
        of if of == Type::Integer || of.is_temporal() => "long",
        _ => return None,
    };
    Some(json!({"type": kind}))
}

fn missing_properties(schema: &Schema, existing: &Value, times: TimeEncoding) -> Option<Value> {
    // The owner of the index has decided what happens to the new fields of such an object.
    let is_dynamic = existing["dynamic"].is_null() || existing["dynamic"] == "true";
    if !is_dynamic || !existing["type"].is_null() {
        return None;
    }
    let mut properties = Map::new();
    // The server reads a dot as a path.
    for field in schema.fields.iter().filter(|field| !field.name.contains('.')) {
        let mapping = missing(field, &existing["properties"][&field.name], times);
        properties.extend(mapping.map(|mapping| (field.name.clone(), mapping)));
    }
    (!properties.is_empty()).then(|| json!({"properties": properties}))
}

/// Deletes all documents, and keeps the index with its mapping.
pub fn truncate(client: &mut Client, name: &str) -> Result<(), Error> {
    let index = format!("/{}", percent_encoded(name));
    // A query finds only the documents from before the last refresh.
    let response = client.send("POST", &format!("{index}/_refresh"), b"")?;
    if response.status == 404 {
        return Ok(());
    }
    if parse::<Value>(&response)?["_shards"]["failed"] != 0 {
        return Err(Error::retriable("some shards were not refreshed before a truncation"));
    }
    let response = client.send("POST", &format!("{index}/_delete_by_query"), br#"{"query":{"match_all":{}}}"#)?;
    // An earlier attempt can still be deleting, which gives conflicts.
    if response.status == 409 {
        return Err(Error::retriable("documents have changed during a truncation"));
    }
    let result: Value = parse(&response)?;
    if result["timed_out"] == true || result["failures"] != json!([]) {
        return Err(Error::retriable(format!("a truncation is incomplete: {:.400}", result["failures"].to_string())));
    }
    Ok(())
}
