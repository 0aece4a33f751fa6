//! Ad hoc queries: the body of `POST /v1/sql`, the events of its response, and the tables that it can name.

use crate::{ApplyRequest, ErrorAnswer};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a problem in the text of an ad hoc query has in place of a file.
pub const QUERY_PLACE: &str = "query";
/// The same for the columns of the request. The key of the problem is their topic.
pub const COLUMNS_PLACE: &str = "columns";

/// The body of `POST /v1/sql`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SqlRequest {
    /// The SQL. Without it, the query of the file in `bundle` runs, and leaves out faulty records unless that query halts.
    #[serde(default)]
    pub query: String,
    /// The columns of topics with plain JSON, such as `{"orders": "id BIGINT, total NUMERIC"}`.
    #[serde(default)]
    pub columns: BTreeMap<String, String>,
    /// One topic file, as a plan takes it. The query gets its columns, its functions, its zone and its grace period.
    pub bundle: Option<ApplyRequest>,
    /// The time zone of expressions and windows that name none. The default is UTC.
    pub zone: Option<String>,
    /// Leaves out the records of streams with earlier timestamps, in milliseconds since 1970.
    pub from: Option<i64>,
    /// Leaves out the records of streams with this timestamp or a later one.
    pub until: Option<i64>,
    /// Whether the query continues with new records.
    #[serde(default)]
    pub follow: bool,
    /// With `follow`, how long windows wait for records that are out of order. By default, results come at once, and are
    /// corrected.
    pub grace_ms: Option<u64>,
    /// What happens at a record that cannot be read or computed.
    #[serde(default)]
    pub on_fault: SqlFaultPolicy,
    /// The time after which the query fails: at most an hour. Without `follow`, the default is five minutes.
    pub timeout_ms: Option<u64>,
    /// Whether the query is only planned.
    #[serde(default)]
    pub explain: bool,
}

/// What an ad hoc query does at a record that it cannot read or compute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SqlFaultPolicy {
    /// It fails, and names the record.
    #[default]
    Halt,
    /// It leaves the record out, and counts it.
    Drop,
}

/// A server-sent event of an ad hoc query. The result is complete only if the last event is `end`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", content = "data", rename_all = "kebab-case")]
pub enum SqlEvent {
    /// The first event.
    Plan(SqlPlan),
    /// The next rows.
    Rows(Vec<SqlRow>),
    /// How far the query has got.
    Progress(SqlProgress),
    /// All rows were sent.
    End(SqlProgress),
    /// The query has failed.
    Error(ErrorAnswer),
}

/// What a query will do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlPlan {
    /// The columns of its rows.
    pub columns: Vec<SqlColumn>,
    /// Whether rows can have further columns, from `*` on a topic without declared ones.
    pub open: bool,
    /// Whether each row has a key, and replaces or deletes the earlier row of that key. This needs `follow`.
    pub updating: bool,
    /// Its steps.
    pub steps: Vec<crate::QueryStep>,
    /// What its author should know, although it is valid.
    pub warnings: Vec<String>,
}

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlColumn {
    /// Its name.
    pub name: String,
    /// Its type in SQL.
    #[serde(rename = "type")]
    pub sql_type: String,
}

/// A row of a result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlRow {
    /// The text of a JSON object on one line. As a text, it keeps all digits of its numbers in any client.
    pub value: String,
    /// What identifies the row in an updating result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// In an updating result: `insert`, `update` or `delete`. A deletion has the last value of its row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<SqlChange>,
}

/// What has happened to a row of an updating result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SqlChange {
    /// Its key is new.
    Insert,
    /// It replaces the row of its key.
    Update,
    /// It is no longer in the result.
    Delete,
}

impl SqlChange {
    /// Returns its name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// How far a query has got since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlProgress {
    /// The offsets that it has passed. Some offsets have no record.
    pub scanned: u64,
    /// These, and the offsets that are left.
    pub total: u64,
    /// The bytes that it has fetched.
    pub scanned_bytes: u64,
    /// The rows that it has sent.
    pub rows: u64,
    /// The bytes of its states, its tables and the rows that it keeps.
    pub memory_bytes: u64,
    /// The records that have arrived after their windows were closed, and so are left out.
    pub late: u64,
    /// The records that are left out under the fault policy `drop`.
    pub dropped: u64,
    /// The places of the first ten of those, with the reasons.
    pub faults: Vec<String>,
    /// With `follow`, the reasons for which rows fail at the moment. Those are left out until they are corrected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<String>,
    /// The names in the query that no record has had so far. They are null, and may be misspelt.
    pub absent_fields: Vec<String>,
    /// The topics in which a transaction has stayed open. All records after its first one in a partition are left out.
    pub held_topics: Vec<String>,
    /// Why it cannot read at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
}

/// A topic or a view that the caller may query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlTable {
    /// Its name.
    pub name: String,
    /// Its name as a query writes it, with quotes if it needs them.
    pub identifier: String,
    /// Where its records come from.
    pub kind: SqlTableKind,
    /// Whether it is compacted, so that a query reads one row for each key.
    pub compacted: bool,
}

/// Where the records of a table come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SqlTableKind {
    /// It is an ordinary topic.
    Topic,
    /// It is a view.
    View,
    /// A query defines it.
    Query,
}

/// The response to `GET /v1/sql/tables/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlTableColumns {
    /// The table.
    pub table: SqlTable,
    /// The columns of `*`. If it is open, they are the fields of its newest records.
    pub columns: Vec<SqlTableColumn>,
    /// Whether it has no declared columns, so that every name is a field of the type `ANY`.
    pub open: bool,
    /// The other parts of its records, such as `_key`.
    pub record_columns: Vec<SqlTableColumn>,
    /// Why columns are missing from the list, or cannot be read without a declaration.
    pub warnings: Vec<String>,
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SqlTableColumn {
    /// Its name.
    pub name: String,
    /// Its name as a query writes it, with quotes if it needs them.
    pub identifier: String,
    /// Its type in SQL.
    #[serde(rename = "type")]
    pub sql_type: String,
}
