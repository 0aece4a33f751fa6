//! The tables that a caller can name in a query, with their columns as the planner sees them.

use crate::SqlService;
use crate::plan::TopicColumns;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{
    Page, PageQuery, RecordOrder, RecordsQuery, SqlTable, SqlTableColumn, SqlTableColumns, SqlTableKind,
    is_topic_of_brokers,
};
use millrace_control::ControlError;
use millrace_control::requests::existing;
use millrace_metadata::{Image, Topic};
use millrace_sql::identifier;
use serde_json::Value;
use std::collections::BTreeSet;

/// The number of records in which the fields of plain JSON are looked for.
const SAMPLE_RECORDS: u32 = 20;
/// Maximum size of such a record's value.
const SAMPLE_BYTES: u32 = 32 << 10;
/// Maximum number of the fields that are listed of them.
const MAX_FIELDS: usize = 200;

impl SqlService {
    /// Returns a part of the topics and views that the caller may read, by name.
    pub(crate) fn tables(&self, caller: &Caller, page: &PageQuery) -> Result<Page<SqlTable>, ControlError> {
        self.guard.admit(caller)?;
        let image = self.metadata.image();
        let readable = image.topics().filter(|topic| {
            !is_topic_of_brokers(&topic.name) && self.guard.may(caller, Operation::Read, Resource::topic(&topic.name))
        });
        Ok(page.select(readable, |topic| &topic.name).map(|topic| table(&image, topic)))
    }

    /// Returns the columns of a topic or a view. It needs the same rights as a query.
    pub(crate) async fn table_columns(&self, caller: &Caller, name: &str) -> Result<SqlTableColumns, ControlError> {
        let image = self.metadata.image();
        let known = self.schemas.columns(caller, &image, name).await?;
        let mut warnings = known.obstacles();
        let columns = match &known.source.columns {
            Some(declared) => declared.iter().map(|it| column(&it.field.name, &it.field.shape.sql_type())).collect(),
            None if warnings.is_empty() => self.newest_fields(caller, name, &mut warnings).await,
            None => Vec::new(),
        };
        Ok(SqlTableColumns {
            table: table(&image, existing(&image, name)?),
            columns,
            open: known.source.columns.is_none(),
            record_columns: known.source.record_columns().iter().map(|(name, it)| column(name, it)).collect(),
            warnings,
        })
    }

    /// Returns the fields of the newest records of a topic, and adds a warning for each reason why some are missing.
    async fn newest_fields(&self, caller: &Caller, topic: &str, warnings: &mut Vec<String>) -> Vec<SqlTableColumn> {
        let query = RecordsQuery {
            order: RecordOrder::Newest,
            limit: Some(SAMPLE_RECORDS),
            max_bytes: Some(SAMPLE_BYTES),
            ..RecordsQuery::default()
        };
        let (records, failure) = match self.records.read_records(caller, topic, &query).await {
            Ok(answer) => (answer.records, answer.progress.unanswered.into_iter().next().map(|it| it.reason)),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        warnings
            .extend(failure.map(|reason| format!("fields can be missing, because records cannot be read: {reason}")));
        if records.iter().any(|record| record.value.truncated) {
            warnings.push(format!("the fields of values above {} KiB are left out", SAMPLE_BYTES >> 10));
        }
        let mut names = BTreeSet::new();
        for record in &records {
            if let Ok(Value::Object(fields)) = serde_json::from_str(&record.value.text) {
                names.extend(fields.into_iter().map(|(name, _)| name));
            }
        }
        if names.len() > MAX_FIELDS {
            warnings.push(format!("these are the first {MAX_FIELDS} of {} fields", names.len()));
        }
        names.iter().take(MAX_FIELDS).map(|name| column(name, &"ANY")).collect()
    }
}

fn table(image: &Image, topic: &Topic) -> SqlTable {
    let kind = match topic {
        _ if topic.view_of.is_some() => SqlTableKind::View,
        _ if topic.query().is_some() => SqlTableKind::Query,
        _ => SqlTableKind::Topic,
    };
    let compacted = TopicColumns::plain(&image.source(topic).config).source.is_table;
    SqlTable { name: topic.name.clone(), identifier: identifier(&topic.name), kind, compacted }
}

fn column(name: &str, sql_type: &dyn std::fmt::Display) -> SqlTableColumn {
    SqlTableColumn { name: name.to_owned(), identifier: identifier(name), sql_type: sql_type.to_string() }
}
