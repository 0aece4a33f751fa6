//! Derives the schema of the results of a query. Every field can be null, so adding or removing a column is compatible.

use super::tags::ColumnTags;
use millrace_schema::{Format, Schema};
use millrace_sql::Column;
use serde_json::{Value, json};
use sql_expr::Type;
use sql_expr::json::{Field, Shape};
use std::collections::BTreeSet;

/// Returns the full name of the record that the queries in the file of a topic derive.
pub(crate) fn record_name(topic: &str) -> String {
    let start = if topic.starts_with(|char: char| char.is_ascii_digit()) { "_" } else { "" };
    format!("millrace.sql.{start}{}.Row", topic.replace(['.', '-'], "_"))
}

/// Gives columns the forms that a derived schema has, in place of those of their sources. Returns their fields.
pub(super) fn set_forms(columns: &mut [Column]) -> Vec<Field> {
    columns.iter_mut().for_each(|column| column.field.shape = Shape::typed(&column.field.shape.sql_type()));
    columns.iter().map(|column| column.field.clone()).collect()
}

/// Returns the stored text of a record with these columns. They must have passed [`set_forms`].
pub(super) fn derive(name: &str, columns: &[Column]) -> Result<String, String> {
    let fields = columns.iter().map(|it| field(name, &it.field.name, &it.field.shape.sql_type(), &it.tags));
    let text = record(name, fields)?.to_string();
    let schema =
        Schema::parse(Format::Avro, &text, &[]).map_err(|error| format!("the derived schema is invalid: {error}"))?;
    Ok(schema.canonical())
}

fn record(name: &str, fields: impl Iterator<Item = Result<Value, String>>) -> Result<Value, String> {
    Ok(json!({"type": "record", "name": name, "fields": fields.collect::<Result<Vec<_>, _>>()?}))
}

fn field(record: &str, name: &str, of: &Type, tags: &ColumnTags) -> Result<Value, String> {
    let is_legal = |char: char| char.is_ascii_alphanumeric() || char == '_';
    if !name.starts_with(|char: char| !char.is_ascii_digit()) || !name.chars().all(is_legal) {
        return Err(format!(
            "{name:.100?} cannot be the name of a field in Avro; give it one of letters, digits and _ with AS"
        ));
    }
    // A record is named after its field, so it keeps its name when other columns change.
    let inner = format!("{}.{name}.Row", record.strip_suffix(".Row").unwrap_or(record));
    let mut field = json!({"name": name, "type": nullable(&inner, of, tags)?, "default": null});
    let own = tags.iter().filter(|(path, _)| path.first().is_none_or(|name| !has_field(of, name)));
    let own = BTreeSet::from_iter(own.flat_map(|(_, tags)| tags));
    if let Some(field) = field.as_object_mut().filter(|_| !own.is_empty()) {
        field.insert("confluent:tags".to_owned(), json!(own));
    }
    Ok(field)
}

fn has_field(of: &Type, name: &str) -> bool {
    match of {
        Type::Array(element) => has_field(element, name),
        Type::Row(fields) => fields.iter().any(|field| field.0 == name),
        _ => false,
    }
}

fn nullable(name: &str, of: &Type, tags: &ColumnTags) -> Result<Value, String> {
    let logical = |base: &str, name: &str| json!({"type": base, "logicalType": name});
    let schema = match of {
        Type::Boolean => json!("boolean"),
        Type::SmallInt | Type::Integer => json!("int"),
        Type::BigInt => json!("long"),
        Type::Numeric(Some((precision, scale))) => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision.max(scale), "scale": scale})
        }
        Type::Numeric(None) => logical("bytes", "big-decimal"),
        Type::Real => json!("float"),
        Type::Double => json!("double"),
        Type::Text | Type::Unknown | Type::Interval | Type::Json | Type::Any => json!("string"),
        Type::Bytes => json!("bytes"),
        Type::Date => logical("int", "date"),
        Type::Time => logical("long", "time-micros"),
        Type::Timestamp => logical("long", "local-timestamp-micros"),
        Type::TimestampTz => logical("long", "timestamp-micros"),
        Type::Array(element) => json!({"type": "array", "items": nullable(name, element, tags)?}),
        Type::Map(value) => json!({"type": "map", "values": nullable(name, value, &ColumnTags::new())?}),
        Type::Row(fields) => {
            record(name, fields.iter().map(|(inner, of)| field(name, inner, of, &below(tags, inner))))?
        }
    };
    Ok(json!(["null", schema]))
}

/// Returns the tags of a field among those of its row.
fn below(tags: &ColumnTags, name: &str) -> ColumnTags {
    let own = tags.iter().filter(|(path, _)| path.first().is_some_and(|first| first == name));
    own.map(|(path, tags)| (path.iter().skip(1).cloned().collect(), tags.clone())).collect()
}

/// Returns a warning if the field for a column may surprise its consumers.
pub(super) fn warning(Column { field, .. }: &Column) -> Option<String> {
    warning_at(&field.name, &field.shape.sql_type())
}

fn warning_at(path: &str, of: &Type) -> Option<String> {
    let (outcome, example) = match of {
        Type::Numeric(None) => ("has no precision, so it is a big-decimal, which needs Avro 1.12", "NUMERIC(18, 2)"),
        Type::Any | Type::Json => ("is a string with JSON in the schema", "TEXT"),
        Type::Array(inner) | Type::Map(inner) => return warning_at(&format!("{path}[…]"), inner),
        Type::Row(fields) => return fields.iter().find_map(|(name, of)| warning_at(&format!("{path}.{name}"), of)),
        _ => return None,
    };
    Some(format!("the column {path} {outcome}; to avoid that, cast it to a type such as {example}"))
}
