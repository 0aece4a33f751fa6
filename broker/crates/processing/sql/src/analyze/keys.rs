//! Primary keys. A query that groups by one can select the other columns of its topic.

use crate::columns::{Columns, Id};
use crate::{Planner, Source};
use sql_expr::json::Shape;
use sql_expr::plan::RecordPart;
use sqlparser::ast::Ident;

impl Planner<'_> {
    /// Notes the keys of the last scan: the declared one, and for a table the key of its records and the columns that
    /// repeat the fields of that.
    pub(super) fn add_primary_keys(&mut self, topic: &Ident, source: &Source, declared: &[Id], key_bytes: Id) {
        let column = |name: &String| declared.iter().copied().find(|id| self.columns[*id].name == *name);
        let mut keys: Vec<Option<Vec<Id>>> = vec![source.primary_key.iter().map(column).collect()];
        if source.is_table {
            keys.push(Some(vec![key_bytes]));
            if let Some(Shape::Row(fields)) = source.key.as_ref().map(|key| &key.field.shape) {
                keys.push(fields.iter().map(|field| column(&field.name)).collect());
            }
        }
        let keys = keys.into_iter().flatten().filter(|key| !key.is_empty());
        self.columns.primary_keys.extend(keys.map(|key| (self.scans, key)));
        if !source.primary_key.is_empty() && !source.is_table && !self.is_attached() {
            let advice = "so a record does not replace an earlier one with its primary key";
            self.warn(topic.span, format!("{} is not compacted, {advice}", topic.value));
        }
    }
}

fn scan_of(id: Id, columns: &Columns) -> Option<usize> {
    columns[id].source.as_ref().map(|(scan, _)| *scan)
}

/// Returns true if `keys` has a primary key of the topic that the column `id` is from.
pub(super) fn follows_from_primary_key(id: Id, keys: &[Id], columns: &Columns) -> bool {
    let mut all = columns.primary_keys.iter();
    all.any(|(scan, key)| Some(*scan) == scan_of(id, columns) && columns.determines(keys, key))
}

/// Returns the advice for a column that is not grouped, if a field of its topic is.
pub(super) fn primary_key_advice(id: Id, keys: &[Id], columns: &Columns) -> String {
    let is_sibling = |key: &&Id| matches!(&columns[**key].source, Some((scan, RecordPart::Field(_))) if Some(*scan) == scan_of(id, columns));
    let names: Vec<_> = keys.iter().filter(is_sibling).map(|key| columns[*key].name.as_str()).collect();
    if names.is_empty() {
        return String::new();
    }
    let names = names.join(", ");
    format!(
        ", unless the query groups by a primary key; if ({names}) is one, add PRIMARY KEY ({names}) to the declared columns"
    )
}
