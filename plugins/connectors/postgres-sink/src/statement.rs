//! Writes the SQL for a run: consecutive changes that can be applied together. It does not talk to the server.
//!
//! Changes with keys become the rows `(place, is_deletion, c0, c1, …)` of texts, in a temporary table or, if they are few, in a
//! `VALUES` list. Every key that has a deletion is deleted. Then the last change of each key is applied, unless it is a deletion.

use crate::change::{Action, Cell, Change, Changes};
use crate::table::{Column, Table};
use postgres_client::sql::{identifier, identifiers, list, literal};

/// The number of changes from which the temporary table is faster than a `VALUES` list.
const FEWEST_STAGED: usize = 64;

pub struct Run<'r> {
    table: &'r Table,
    all: &'r Changes<'r>,
    pub changes: &'r [Change],
    /// The first change that is no deletion of a key, or else the first change. It has all columns of the run.
    model: &'r Change,
}

impl<'r> Run<'r> {
    /// Returns the longest run at the beginning of `changes`.
    pub fn first(table: &'r Table, all: &'r Changes<'r>, changes: &'r [Change]) -> Option<Self> {
        let mut model = changes.first()?;
        let columns = |change| all.cells(change).iter().map(|cell| cell.column);
        let joins = |next: &&'r Change| match (model.action, next.action) {
            (Action::Upsert | Action::DeleteKey, Action::DeleteKey) => true,
            (Action::DeleteKey, Action::Upsert) => {
                model = next;
                true
            }
            (Action::Insert | Action::Upsert | Action::Patch, action) => {
                action == model.action && columns(model).eq(columns(next))
            }
            _ => false,
        };
        let length = 1 + changes.iter().skip(1).take_while(joins).count();
        Some(Self { table, all, changes: changes.get(..length)?, model })
    }

    /// Returns the statements, and replaces `data` by that of their `COPY` if they have one, and otherwise by nothing.
    pub fn statements(&self, data: &mut Vec<u8>) -> String {
        data.clear();
        let table = &self.table.name;
        match self.model.action {
            Action::Truncate => format!("TRUNCATE {table}"),
            Action::DeleteEqual => self.delete_equal(),
            Action::Insert => {
                for change in self.changes {
                    write_line(self.texts(change), data);
                }
                format!("COPY {table} ({}) FROM STDIN", identifiers(self.columns().map(|(_, column, _)| &column.name)))
            }
            Action::Upsert | Action::Patch | Action::DeleteKey if self.changes.len() < FEWEST_STAGED => {
                self.apply(&self.values())
            }
            Action::Upsert | Action::Patch | Action::DeleteKey => self.stage(data),
        }
    }

    /// Returns the position in the run, the column, and whether it belongs to the key.
    fn columns(&self) -> impl Iterator<Item = (usize, &'r Column, bool)> + Clone {
        let column = |(place, cell): (usize, &Cell<'_>)| {
            Some((place, self.table.columns.get(cell.column)?, self.table.key.contains(&cell.column)))
        };
        self.all.cells(self.model).iter().enumerate().filter_map(column)
    }

    /// Returns a text for each column of the run.
    fn texts(&self, change: &Change) -> impl Iterator<Item = Option<&'r str>> {
        let mut cells = self.all.cells(change).iter().peekable();
        self.all
            .cells(self.model)
            .iter()
            .map(move |wanted| cells.next_if(|cell| cell.column == wanted.column)?.text.as_deref())
    }

    fn aliases(&self) -> String {
        list(self.columns().map(|(place, ..)| format!("c{place}")))
    }

    fn values(&self) -> String {
        let row = |(place, change): (usize, &Change)| {
            let texts = list(self.texts(change).map(|text| text.map_or_else(|| "NULL".to_owned(), literal)));
            format!("({place}, {}, {texts})", change.action == Action::DeleteKey)
        };
        format!(
            "(VALUES {}) s (place, is_deletion, {})",
            list(self.changes.iter().enumerate().map(row)),
            self.aliases()
        )
    }

    fn stage(&self, data: &mut Vec<u8>) -> String {
        let mut number = itoa::Buffer::new();
        for (place, change) in self.changes.iter().enumerate() {
            data.extend_from_slice(number.format(place).as_bytes());
            data.extend_from_slice(if change.action == Action::DeleteKey { b"\tt\t" } else { b"\tf\t" });
            write_line(self.texts(change), data);
        }
        let stage = format!("pg_temp.millrace_stage_{}", self.columns().count());
        let definitions = list(self.columns().map(|(place, ..)| format!("c{place} text")));
        format!(
            "CREATE TABLE IF NOT EXISTS {stage} (place int, is_deletion bool, {definitions}); COPY {stage} FROM STDIN; {}; TRUNCATE {stage}",
            self.apply(&format!("{stage} s"))
        )
    }

    /// Returns the statements that apply the rows of `source`, whose alias is `s`.
    fn apply(&self, source: &str) -> String {
        let table = &self.table.name;
        let typed = |(place, column, _): (usize, &Column, bool)| format!("s.c{place}::{}", column.base_type);
        let key = self.columns().filter(|(_, _, is_key)| *is_key);
        let (key_names, key_values) = (key.clone().map(|(_, column, _)| &column.name), list(key.map(typed)));
        let has_key =
            format!("({}) = ({key_values})", list(key_names.clone().map(|name| format!("t.{}", identifier(name)))));
        let latest = format!("(SELECT DISTINCT ON ({key_values}) * FROM {source} ORDER BY {key_values}, place DESC) s");
        let settable = self.columns().filter(|(_, column, is_key)| !is_key && !column.is_always_identity);
        let mut statements = Vec::new();
        if self.changes.iter().any(|change| change.action == Action::DeleteKey) {
            statements.push(format!("DELETE FROM {table} t USING {source} WHERE s.is_deletion AND {has_key}"));
        }
        if self.model.action == Action::Upsert {
            let set = list(settable.map(|(_, column, _)| format!("{0} = excluded.{0}", identifier(&column.name))));
            statements.push(format!(
                "INSERT INTO {table} AS t ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {latest} WHERE NOT s.is_deletion ON CONFLICT ({}) DO {}",
                identifiers(self.columns().map(|(_, column, _)| &column.name)),
                list(self.columns().map(typed)),
                identifiers(key_names),
                if set.is_empty() { "NOTHING".to_owned() } else { format!("UPDATE SET {set}") }
            ));
        } else if self.model.action == Action::Patch {
            let set = list(settable.map(|it| format!("{} = {}", identifier(&it.1.name), typed(it))));
            statements
                .extend((!set.is_empty()).then(|| format!("UPDATE {table} t SET {set} FROM {latest} WHERE {has_key}")));
        }
        statements.join("; ")
    }

    /// The values are compared as texts, because some types have no equality.
    fn delete_equal(&self) -> String {
        let equal = |((_, column, _), text): ((usize, &Column, bool), Option<&str>)| {
            let value =
                text.map_or_else(|| "NULL".to_owned(), |text| format!("{}::{}::text", literal(text), column.full_type));
            format!("{}::text IS NOT DISTINCT FROM {value}", identifier(&column.name))
        };
        let condition = self.columns().zip(self.texts(self.model)).map(equal).collect::<Vec<_>>().join(" AND ");
        format!(
            "DELETE FROM {0} WHERE (tableoid, ctid) = (SELECT tableoid, ctid FROM {0} WHERE {condition} LIMIT 1)",
            self.table.name
        )
    }
}

/// Appends a line in the text format of `COPY`.
fn write_line<'a>(texts: impl Iterator<Item = Option<&'a str>>, data: &mut Vec<u8>) {
    for (index, text) in texts.enumerate() {
        if index > 0 {
            data.push(b'\t');
        }
        let Some(mut rest) = text.map(str::as_bytes) else {
            data.extend_from_slice(b"\\N");
            continue;
        };
        while let Some(special) = rest.iter().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r'))
            && let (plain, [byte, later @ ..]) = rest.split_at(special)
        {
            data.extend_from_slice(plain);
            data.extend_from_slice(match byte {
                b'\t' => b"\\t",
                b'\n' => b"\\n",
                b'\r' => b"\\r",
                _ => b"\\\\",
            });
            rest = later;
        }
        data.extend_from_slice(rest);
    }
    data.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{InsertMode, ValueFormat};
    use crate::record::Parsed;

    #[test]
    fn a_text_cannot_end_its_field_its_line_or_the_data() {
        let mut data = Vec::new();
        write_line([Some("a\tb\r\n\\.\n"), None, Some("\\N"), Some("")].into_iter(), &mut data);
        assert_eq!(data, b"a\\tb\\r\\n\\\\.\\n\t\\N\t\\\\N\t\n");
    }

    #[test]
    fn a_run_ends_where_the_columns_or_the_kind_of_statement_change() {
        let column = |name: &str| Column {
            name: name.into(),
            base_type: "text".into(),
            full_type: "text".into(),
            is_array: false,
            is_generated: false,
            is_always_identity: false,
        };
        let table = Table { columns: vec![column("id"), column("a")], key: vec![0], ..Table::new("t".into()) };
        let patch = r#"{"id":1,"a":"__debezium_unavailable_value"}"#;
        let values = [None, Some(r#"{"id":1,"a":1}"#), None, Some(r#"{"a":2}"#), Some("{}"), Some(patch), None];
        let (mut all, mut parsed) = (Changes::default(), Parsed::default());
        for (index, value) in values.into_iter().enumerate() {
            let operation = parsed.parse(Some(b"1"), value.map(str::as_bytes), ValueFormat::Auto).unwrap();
            all.add(index, (operation, InsertMode::Upsert), &parsed, &table).unwrap();
        }
        let (mut rest, mut runs) = (all.list.as_slice(), Vec::new());
        while let Some(run) = Run::first(&table, &all, rest) {
            runs.push((run.model.action, run.changes.len()));
            rest = &rest[run.changes.len()..];
        }
        assert_eq!(runs, [(Action::Upsert, 4), (Action::Upsert, 1), (Action::Patch, 1), (Action::DeleteKey, 1)]);
    }
}
