//! A table of the target: its columns, and their creation.

use crate::config::Config;
use crate::record::{Fields, Key, Parsed};
use crate::transaction::{Transaction, WriteError};
use millrace::connector::Error;
use postgres_client::{Row, sql};

#[derive(Debug)]
pub struct Column {
    pub name: String,
    /// The type to which a text is cast. It is no domain and has no length, because a cast would cut a text that is too long.
    pub base_type: String,
    /// The type as it is declared.
    pub full_type: String,
    pub is_array: bool,
    pub is_generated: bool,
    /// True if an `UPDATE` may not set it.
    pub is_always_identity: bool,
}

#[derive(Debug)]
pub struct Table {
    /// The quoted name.
    pub name: String,
    /// A column keeps its index for the life of the task.
    pub columns: Vec<Column>,
    /// The indexes of the columns of the key.
    pub key: Vec<usize>,
    pub exists: bool,
}

const COLUMNS: &str = "
    SELECT attname, format_type(base.oid, -1), format_type(atttypid, atttypmod), base.typcategory = 'A', attgenerated <> '',
        attidentity = 'a', attnum = ANY (SELECT unnest(conkey) FROM pg_constraint WHERE conrelid = attrelid AND contype = 'p')
    FROM pg_attribute, LATERAL (
        WITH RECURSIVE chain AS (
            SELECT oid, typbasetype, typcategory FROM pg_type WHERE oid = atttypid
            UNION ALL SELECT t.oid, t.typbasetype, t.typcategory FROM pg_type t JOIN chain ON t.oid = chain.typbasetype)
        SELECT * FROM chain WHERE typbasetype = 0) base
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

impl Table {
    pub const fn new(name: String) -> Self {
        Self { name, columns: Vec::new(), key: Vec::new(), exists: false }
    }

    /// Returns the index of a column. The search begins at `hint`, because fields usually have the order of the columns.
    pub fn find(&self, name: &str, hint: usize) -> Option<usize> {
        let is_hinted = self.columns.get(hint).is_some_and(|column| column.name == name);
        if is_hinted { Some(hint) } else { self.columns.iter().position(|column| column.name == name) }
    }

    /// Reads the catalog. New columns are appended.
    pub fn load(&mut self, config: &Config, transaction: &mut Transaction) -> Result<(), Error> {
        let rows = transaction.connection.query(COLUMNS, &[&self.name])?.rows;
        self.exists = !rows.is_empty();
        for row in &rows {
            let name: String = row.get(0)?;
            let (is_array, is_generated, is_always_identity) = (row.is_true(3), row.is_true(4), row.is_true(5));
            let (base_type, full_type) = (row.get(1)?, row.get(2)?);
            let column = Column { name, base_type, full_type, is_array, is_generated, is_always_identity };
            match self.columns.iter_mut().find(|known| known.name == column.name) {
                Some(known) => *known = column,
                None => self.columns.push(column),
            }
        }
        let primary = rows.iter().filter(|row| row.is_true(6)).filter_map(|row: &Row| row.text(0));
        let names: Vec<_> = match config.pk_fields.is_empty() || !self.exists {
            true => primary.collect(),
            false => config.pk_fields.iter().map(String::as_str).collect(),
        };
        let missing = |name| Error::fatal(format!("there is no column {name}; correct `pk.fields`"));
        self.key =
            names.into_iter().map(|name| self.find(name, 0).ok_or_else(|| missing(name))).collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Returns the fields that have a value and no column.
    fn unknown<'f, 'a>(&self, fields: &'f Fields<'a>) -> impl Iterator<Item = (&'f str, &'static str)> {
        let unknown = fields
            .iter()
            .enumerate()
            .filter(|(index, (name, value))| self.find(name, *index).is_none() && !value.is_null());
        unknown.map(|(_, (name, value))| (name.as_ref(), value.column_type()))
    }

    /// Makes the table have the columns of a new row, if the config allows that.
    pub fn fit(
        &mut self,
        record: &Parsed<'_>,
        config: &Config,
        transaction: &mut Transaction,
    ) -> Result<(), WriteError> {
        let fits = |table: &Self| table.exists && table.unknown(&record.after).next().is_none();
        if fits(self) {
            return Ok(());
        }
        if config.auto_create || config.auto_evolve {
            transaction.lock_name(&self.name)?;
            self.load(config, transaction)?;
        }
        if fits(self) {
            return Ok(());
        }
        let statement = if self.exists { self.alteration(record, config)? } else { self.creation(record, config)? };
        transaction.attempt(&statement, None)?;
        Ok(self.load(config, transaction)?)
    }

    fn alteration(&self, record: &Parsed<'_>, config: &Config) -> Result<String, WriteError> {
        let mut additions = Vec::new();
        for (name, column_type) in self.unknown(&record.after) {
            if !config.auto_evolve {
                return Err(WriteError::Rejected(format!(
                    "there is no column {name:.100}; add it, or set `auto.evolve`"
                )));
            }
            additions.push(format!("ADD COLUMN {}", definition(name, column_type)?));
        }
        Ok(format!("ALTER TABLE {} {}", self.name, sql::list(additions)))
    }

    fn creation(&self, record: &Parsed<'_>, config: &Config) -> Result<String, WriteError> {
        if !config.auto_create {
            return Err(Error::fatal("the table does not exist; create it, or set `auto.create`").into());
        }
        let key_fields = if let Key::Object(fields) = record.key() { fields } else { Fields::new() };
        let key: Vec<&str> = match config.pk_fields.is_empty() {
            true => key_fields.iter().map(|(name, _)| name.as_ref()).collect(),
            false => config.pk_fields.iter().map(String::as_str).collect(),
        };
        let mut columns: Vec<_> = self.unknown(&record.after).collect();
        for name in &key {
            if !columns.iter().any(|column| column.0 == *name) {
                let field = key_fields.iter().find(|field| field.0 == *name);
                columns.push((name, field.map_or("text", |field| field.1.column_type())));
            }
        }
        let definitions = columns.into_iter().map(|(name, column_type)| definition(name, column_type));
        let mut definitions = definitions.collect::<Result<Vec<_>, _>>()?;
        if definitions.is_empty() {
            return Err(WriteError::Rejected("the record has no value from which a table can be created".into()));
        }
        definitions.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", sql::identifiers(key))));
        Ok(format!("CREATE TABLE {} ({})", self.name, sql::list(definitions)))
    }
}

fn definition(name: &str, column_type: &str) -> Result<String, WriteError> {
    if !sql::is_valid_name(name) {
        return Err(WriteError::Rejected(format!(
            "the field `{:.100}` cannot be a column, whose name has 1 to 63 bytes",
            name.escape_debug().to_string()
        )));
    }
    Ok(format!("{} {column_type}", sql::identifier(name)))
}
