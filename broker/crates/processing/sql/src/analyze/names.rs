//! The names of a relation's columns, and how a written name finds its column.

use crate::SqlError;
use crate::columns::Id;
use crate::error::suggestion;
use crate::syntax::{ROW_TIME, alias_parts, refers_to};
use sqlparser::ast::{Ident, TableAlias};
use sqlparser::tokenizer::Span;

/// The names of the parts of a record.
pub(super) const PSEUDO_COLUMNS: [&str; 6] = ["_key", "_value", "_headers", "_timestamp", "_partition", "_offset"];

/// The name of an entry for undeclared fields that the query can name.
pub(super) const ANY_FIELD: &str = "*";

/// The name of an entry for the fields of an undeclared column.
pub(super) const NESTED_FIELDS: &str = ".*";

/// The columns of a relation, in the order of `*`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    pub entries: Vec<Entry>,
    /// The bytes of the value of a scan that each row is from. That scan can read the caller.
    pub record: Option<Id>,
}

/// The name of one column.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The name of its relation in `FROM`.
    pub table: Option<String>,
    pub name: String,
    pub id: Id,
    pub role: Role,
    pub span: Span,
}

/// How a column got its name, which decides whether `*` has it and how it is written to a result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Role {
    Plain,
    /// It is a column of a topic, and only `*` has selected it.
    Declared,
    /// The last `SELECT` has named it with `AS`.
    Aliased,
    /// It is not in `*`, and another column with its name hides it.
    Pseudo,
    /// `USING` has replaced it, so it needs the name of its relation.
    Replaced,
    /// It stands for the undeclared fields of the JSON object in its column, except these.
    Undeclared(Vec<String>),
}

impl Entry {
    pub fn new(name: &str, id: Id, role: Role, span: Span) -> Self {
        Self { table: None, name: name.to_owned(), id, role, span }
    }

    pub fn is_undeclared(&self) -> bool {
        matches!(self.role, Role::Undeclared(_))
    }
}

impl Names {
    pub fn joined(&self, other: &Self) -> Self {
        Self { entries: [self.entries.as_slice(), &other.entries].concat(), record: self.record }
    }

    /// Returns the entries of one relation, or of all.
    pub fn entries_of<'a>(&'a self, table: Option<&'a Ident>) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(move |entry| match table {
            Some(table) => entry.table.as_ref().is_some_and(|name| refers_to(table, name)),
            None => entry.role != Role::Replaced,
        })
    }

    /// Returns the entries of `*`.
    pub fn visible(&self) -> impl Iterator<Item = &Entry> {
        self.entries_of(None).filter(|entry| entry.role != Role::Pseudo)
    }

    pub fn has_table(&self, table: &Ident) -> bool {
        self.entries_of(Some(table)).next().is_some()
    }

    /// Returns the first column with exactly this name.
    pub fn first(&self, name: &str) -> Option<Id> {
        self.entries_of(None).find(|entry| entry.name == name).map(|entry| entry.id)
    }

    /// Returns the column with this name, unless it is undeclared.
    pub fn find(&self, table: Option<&Ident>, name: &Ident) -> Result<Option<Entry>, SqlError> {
        let is_own = |entry: &Entry| entry.name == ROW_TIME || entry.is_undeclared() && name.quote_style.is_some();
        if name.value == ROW_TIME && !self.entries_of(table).any(is_own) {
            return self.find(table, &Ident::with_span(name.span, "_timestamp"));
        }
        let matches: Vec<_> =
            self.entries_of(table).filter(|entry| !entry.is_undeclared() && refers_to(name, &entry.name)).collect();
        // The exact spelling is better than another case, and a real column is better than a pseudo-column.
        let distance = |entry: &Entry| (entry.name != name.value, entry.role == Role::Pseudo);
        let Some(best) = matches.iter().copied().min_by_key(|entry| distance(entry)) else { return Ok(None) };
        // That preference holds only within one relation.
        let is_rival =
            |other: &&&Entry| other.id != best.id && (distance(other) == distance(best) || other.table != best.table);
        let Some(rival) = matches.iter().find(is_rival) else { return Ok(Some(best.clone())) };
        let advice = match (&best.table, &rival.table) {
            (Some(one), Some(other)) if one != other => {
                format!("write `{one}.{}` or `{other}.{}`", best.name, rival.name)
            }
            _ if best.name != rival.name => format!("write `{}` or `{}`", best.name, rival.name),
            _ => "give one of the columns another name with AS".to_owned(),
        };
        Err(SqlError::at(name.span, format!("the column `{}` is ambiguous; {advice}", name.value)))
    }

    /// Returns the objects that can have an undeclared field with this name.
    pub fn open_objects(&self, table: Option<&Ident>, name: &Ident) -> Vec<Entry> {
        let can_have = |entry: &&Entry| {
            entry.name == ANY_FIELD && matches!(&entry.role, Role::Undeclared(except) if !except.contains(&name.value))
        };
        self.entries_of(table)
            .filter(can_have)
            .filter(|_| !PSEUDO_COLUMNS.contains(&name.value.as_str()))
            .cloned()
            .collect()
    }

    /// Returns the error for a name that no column has, with the most specific advice that applies.
    pub fn unknown_column(&self, table: Option<&Ident>, name: &Ident) -> SqlError {
        if table.is_none() && self.has_table(name) {
            let problem =
                format!("`{}` is a topic or a subquery, and its whole row as a value is not supported", name.value);
            return SqlError::at(
                name.span,
                format!("{problem}; name its columns, as in ROW(a, b) or JSON_OBJECT('a' VALUE a)"),
            );
        }
        let mut advice = suggestion(&name.value, self.entries_of(table).map(|entry| entry.name.as_str()));
        if advice.is_empty() {
            let visible = self.entries_of(table).filter(|entry| entry.role != Role::Pseudo && !entry.is_undeclared());
            let names: Vec<_> = visible.map(|entry| entry.name.as_str()).collect();
            advice = match name.value.to_lowercase().as_str() {
                "rowtime" => "; the time of a record is _timestamp".to_owned(),
                "proctime" | "proc_time" => "; write PROCTIME()".to_owned(),
                "window_start" | "window_end" | "window_time" => {
                    "; it needs a window in FROM, such as TUMBLE".to_owned()
                }
                _ if name.quote_style == Some('"') => "; a text needs single quotes".to_owned(),
                _ if names.is_empty() => String::new(),
                _ => format!("; the columns are {}", names.join(", ")),
            };
        }
        let owner = table.map_or_else(|| "there is".to_owned(), |table| format!("`{}` has", table.value));
        SqlError::at(name.span, format!("{owner} no column `{}`{advice}", name.value))
    }

    pub fn unknown_table(&self, name: &Ident) -> SqlError {
        let known =
            self.entries.iter().flat_map(|entry| entry.table.as_deref().into_iter().chain([entry.name.as_str()]));
        SqlError::at(
            name.span,
            format!("nothing in FROM has the name `{}`{}", name.value, suggestion(&name.value, known)),
        )
    }

    /// Makes all columns those of one relation with this name.
    pub fn set_table(&mut self, table: &str) {
        self.entries.retain(|entry| entry.role != Role::Replaced);
        for entry in &mut self.entries {
            entry.table = Some(table.to_owned());
        }
    }

    /// Applies `AS name (columns)`.
    pub fn rename(&mut self, alias: Option<&TableAlias>) -> Result<(), SqlError> {
        let Some((name, columns)) = alias.map(alias_parts).transpose()? else { return Ok(()) };
        self.set_table(&name.value);
        let mut entries = self.entries.iter_mut().filter(|entry| entry.role != Role::Pseudo);
        for name in columns {
            let Some(entry) = entries.next().filter(|entry| !entry.is_undeclared()) else {
                return Err(SqlError::at(
                    name.span,
                    format!("no declared column is left for the name `{}`", name.value),
                ));
            };
            entry.name = name.value.clone();
            entry.role = Role::Plain;
        }
        Ok(())
    }
}
