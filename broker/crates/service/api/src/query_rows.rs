//! Shows the binary rows in the dead letter of a query as JSON. `plugins/sql-steps/src/rows.rs` has their format.
//!
//! Only the dead letter itself is used, so a reader learns nothing that its bytes do not say. Anybody can forge those.

use millrace_dead_letter_format::QueryHeaders;
use millrace_dead_letter_format::times::Header;
use serde_json::{Value as Json, json};
use sql_expr::time::{DAY, Zone, check_date, check_timestamp};
use sql_expr::{Value, cast, codec};

/// The first byte of a value that has rows.
const FORMAT: u8 = 2;
/// The header in which rows pass a function.
const ROWS_HEADER: &[u8] = b"millrace.sql.rows";
/// No row is added to a text of this size.
const ENOUGH: usize = 1 << 20;
/// Maximum number of bytes that are read. The text of a number can be hundreds of times as long as its bytes.
const MAX_BYTES: usize = 64 << 10;

/// Returns the rows of a dead letter as JSON, if it has any: an object for a single row, and otherwise an array.
pub fn dead_letter_rows(headers: &[Header<'_>], value: Option<&[u8]>) -> Option<Vec<u8>> {
    let sides: Vec<Vec<String>> = serde_json::from_str(QueryHeaders::read(headers.iter().copied()).columns?).ok()?;
    let (port, all) = match (headers.iter().rfind(|(name, _)| *name == ROWS_HEADER), value) {
        (Some((_, Some(rows))), _) => (0, *rows),
        (_, Some([FORMAT, port, rows @ ..])) => (usize::from(*port), rows),
        _ => return None,
    };
    let (names, mut bytes) = (sides.get(port).or(sides.first())?, all.get(..MAX_BYTES).unwrap_or(all));
    let (mut rows, mut size) = (Vec::new(), 0);
    while size < ENOUGH
        && let Some(row) = row(names, &mut bytes)
    {
        size += row.len();
        rows.push(row);
    }
    if !rows.is_empty() && (!bytes.is_empty() || all.len() > MAX_BYTES) {
        rows.push(json!("further rows are not shown").to_string());
    }
    if rows.len() > 1 { Some(format!("[{}]", rows.join(","))) } else { rows.pop() }.map(String::into_bytes)
}

/// Reads one change. The text keeps the order of the columns, and also those that have the same name.
fn row(names: &[String], bytes: &mut &[u8]) -> Option<String> {
    let (&[kind, low, high], rest) = bytes.split_first_chunk::<3>()?;
    *bytes = rest;
    let values = (0..u16::from_le_bytes([low, high])).map(|_| codec::read(bytes).ok()).collect::<Option<Vec<_>>>()?;
    // A row that has failed within the earlier step has the columns of that one.
    if !matches!(kind, b'+' | b'-') {
        return shown(&Value::row(values));
    }
    let fields = names.iter().zip(&values).map(|(name, value)| Some(format!("{}:{}", json!(name), shown(value)?)));
    let retracted = (kind == b'-').then(|| Some(r#""_retracted":true"#.to_owned()));
    Some(format!("{{{}}}", fields.chain(retracted).collect::<Option<Vec<_>>>()?.join(",")))
}

fn shown(value: &Value) -> Option<String> {
    let text = || cast::to_text(value, &Zone::UTC).ok().map(|text| str::to_owned(&text));
    let json = match value {
        Value::Null => Json::Null,
        Value::Boolean(truth) => json!(truth),
        Value::Integer(_) | Value::Numeric(_) | Value::Json(_) => return text(),
        Value::Real(float) if float.is_finite() => return text(),
        Value::Double(float) if float.is_finite() => return text(),
        Value::Bytes(bytes) => json!(str::from_utf8(bytes).map(str::to_owned).ok().or_else(text)),
        Value::Array(parts) | Value::Row(parts) => {
            return Some(format!("[{}]", parts.iter().map(shown).collect::<Option<Vec<_>>>()?.join(",")));
        }
        Value::Date(days) if check_date((*days).into()).is_err() => json!(days),
        Value::Time(micros) if !(0..=DAY).contains(micros) => json!(micros),
        Value::Timestamp(micros) | Value::TimestampTz(micros) if check_timestamp(*micros).is_err() => json!(micros),
        _ => json!(text()?),
    };
    Some(json.to_string())
}
