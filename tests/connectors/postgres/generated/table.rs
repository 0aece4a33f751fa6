//! A generated table, and the SQL that creates it in the original and in the copy.
//!
//! Each table has the integer `n`, by which statements choose rows, and the integer `p`, by which partitions and row
//! filters do.

use super::session::identifier;
use super::types::Type;

/// The rows from this `n` on only make a snapshot last. Few statements change them.
pub const BALLAST: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// A part of the key.
    Key,
    Nullable,
    Required,
    /// The server computes it, as this clause says.
    Generated(&'static str),
    Identity,
}

#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    pub of: Type,
    pub role: Role,
    pub default: Option<String>,
    /// Whether large values are stored out of line even if they can be compressed.
    pub is_external: bool,
}

impl Column {
    pub fn quoted(&self) -> String {
        identifier(&self.name)
    }

    pub fn definition(&self) -> String {
        let constraint = match self.role {
            Role::Key | Role::Required => " NOT NULL".to_owned(),
            Role::Nullable => String::new(),
            Role::Generated(clause) => format!(" GENERATED ALWAYS AS {clause}"),
            Role::Identity => " GENERATED ALWAYS AS IDENTITY".to_owned(),
        };
        let default = self.default.as_ref().map(|value| format!(" DEFAULT ({value})")).unwrap_or_default();
        format!("{} {}{}{constraint}{default}", self.quoted(), self.of.name, self.of.collation)
    }

    pub const fn is_generated(&self) -> bool {
        matches!(self.role, Role::Generated(_))
    }

    /// Returns true if statements give it any value of its type.
    pub const fn is_payload(&self) -> bool {
        matches!(self.role, Role::Nullable | Role::Required)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    Primary,
    Deferrable,
    /// A unique index, which is the replica identity.
    Index,
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    Plain,
    /// It has the partitions `NAME_low` and `NAME_high`.
    Partitioned,
    /// The table `NAME_child` inherits from it.
    Inherited,
}

#[derive(Clone, Debug)]
pub struct Table {
    pub name: String,
    /// The columns beside `n` and `p`.
    pub columns: Vec<Column>,
    pub key: Key,
    /// The quoted names of the columns of the key.
    pub key_columns: Vec<String>,
    /// Whether its replica identity is `FULL`.
    pub is_full: bool,
    pub layout: Layout,
    pub filter: Option<&'static str>,
    /// Whether the original has the further column `secret`, which the column list of the publication leaves out.
    pub has_secret: bool,
}

/// The rows of one topic, which the table of the same name in the copy must have.
#[derive(Clone, Debug)]
pub struct Relation {
    pub name: String,
    /// The name as `FROM` needs it: with the partitions, but without tables that inherit.
    pub from: String,
    pub filter: &'static str,
    pub columns: Vec<Column>,
}

impl Table {
    pub fn quoted(&self) -> String {
        identifier(&self.name)
    }

    /// Returns the quoted name of a partition or a child.
    pub fn part(&self, suffix: &str) -> String {
        identifier(&format!("{}_{suffix}", self.name))
    }

    pub fn has_generated(&self) -> bool {
        self.columns.iter().any(Column::is_generated)
    }

    pub fn relations(&self, via_root: bool) -> Vec<Relation> {
        let suffixes = match self.layout {
            Layout::Partitioned if !via_root => &["_low", "_high"][..],
            Layout::Inherited => &["", "_child"],
            Layout::Plain | Layout::Partitioned => &[""],
        };
        let only = if self.layout == Layout::Inherited { "ONLY " } else { "" };
        let relation = |suffix| {
            let name = format!("{}{suffix}", self.name);
            let from = format!("{only}{}", identifier(&name));
            Relation { name, from, filter: self.filter.unwrap_or("true"), columns: self.columns.clone() }
        };
        suffixes.iter().map(relation).collect()
    }

    /// Returns its entries in `CREATE PUBLICATION … FOR TABLE`.
    pub fn publication_entries(&self) -> String {
        let names: Vec<_> = self.columns.iter().map(Column::quoted).collect();
        let list = if self.has_secret { format!(" (n, p, {})", names.join(", ")) } else { String::new() };
        let filter = self.filter.map(|filter| format!(" WHERE ({filter})")).unwrap_or_default();
        let entry = |relation: &Relation| format!("ONLY {}{list}{filter}", identifier(&relation.name));
        self.relations(true).iter().map(entry).collect::<Vec<_>>().join(", ")
    }

    fn definitions(&self) -> Vec<String> {
        let own = ["n int NOT NULL".to_owned(), "p int NOT NULL".to_owned()];
        self.columns.iter().map(Column::definition).chain(own).collect()
    }

    fn constraint(&self, key: Key, table: &str) -> Option<String> {
        let columns = self.key_columns.join(", ");
        match key {
            Key::Primary => Some(format!("ALTER TABLE {table} ADD PRIMARY KEY ({columns})")),
            Key::Deferrable => Some(format!("ALTER TABLE {table} ADD PRIMARY KEY ({columns}) DEFERRABLE")),
            Key::Index => {
                let index = identifier(&format!("{}_identity", table.trim_matches('"')));
                Some(format!(
                    "CREATE UNIQUE INDEX {index} ON {table} ({columns}); ALTER TABLE {table} REPLICA IDENTITY USING INDEX {index}"
                ))
            }
            Key::Absent => None,
        }
    }

    /// Returns the statements that give one table of the original its storage and its replica identity.
    fn properties(&self, table: &str) -> Vec<String> {
        let external = self.columns.iter().filter(|column| column.is_external);
        let actions = external.map(|column| format!("ALTER {} SET STORAGE EXTERNAL", column.quoted()));
        let actions = actions.chain(self.is_full.then(|| "REPLICA IDENTITY FULL".to_owned()));
        actions.map(|action| format!("ALTER TABLE {table} {action}")).collect()
    }

    /// Returns the statements for a table that can become a partition. Its columns have another order.
    pub fn create_detached(&self, table: &str) -> Vec<String> {
        let reversed: Vec<_> = self.definitions().into_iter().rev().collect();
        [vec![format!("CREATE TABLE {table} ({})", reversed.join(", "))], self.properties(table)].concat()
    }

    pub fn create_original(&self) -> Vec<String> {
        let (table, mut definitions) = (self.quoted(), self.definitions());
        definitions.extend(self.has_secret.then(|| "secret text DEFAULT 'hidden'".to_owned()));
        let partitioning = if self.layout == Layout::Partitioned { " PARTITION BY RANGE (p)" } else { "" };
        let mut statements = vec![format!("CREATE TABLE {table} ({}){partitioning}", definitions.join(", "))];
        statements.extend(self.constraint(self.key, &table).into_iter().chain(self.properties(&table)));
        let [low, high, child] = ["low", "high", "child"].map(|suffix| self.part(suffix));
        match self.layout {
            Layout::Plain => {}
            Layout::Partitioned => {
                statements.push(format!("CREATE TABLE {low} PARTITION OF {table} FOR VALUES FROM (0) TO (3)"));
                statements.extend(self.properties(&low).into_iter().chain(self.create_detached(&high)));
                statements.push(format!("ALTER TABLE {table} ATTACH PARTITION {high} FOR VALUES FROM (3) TO (6)"));
            }
            Layout::Inherited => {
                statements.push(format!("CREATE TABLE {child} () INHERITS ({table})"));
                statements.extend(self.constraint(self.key, &child).into_iter().chain(self.properties(&child)));
            }
        }
        statements
    }

    /// Returns the statements for the copy, which gets the key `key`. A partitioned table has other partitions there.
    pub fn create_copy(&self, key: Key, via_root: bool) -> Vec<String> {
        let (table, definitions) = (self.quoted(), self.definitions().join(", "));
        let mut statements = Vec::new();
        for relation in self.relations(via_root) {
            let name = identifier(&relation.name);
            statements.push(match self.layout {
                Layout::Inherited if name != table => format!("CREATE TABLE {name} () INHERITS ({table})"),
                Layout::Partitioned if via_root => format!(
                    "CREATE TABLE {name} ({definitions}) PARTITION BY LIST (p); CREATE TABLE {} PARTITION OF {name} FOR VALUES IN (0, 4); \
                     CREATE TABLE {} PARTITION OF {name} DEFAULT",
                    self.part("some"),
                    self.part("other")
                ),
                _ => format!("CREATE TABLE {name} ({definitions})"),
            });
            statements.extend(self.constraint(key, &name));
        }
        statements
    }
}
