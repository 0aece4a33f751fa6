//! Draws the statements that change tables and publications.
//!
//! The copy gets a new column or a wider type beforehand, as an operator would arrange it. All values must come from
//! the connectors.

use super::author::{Author, FILTERS, Kind};
use super::plan::{Publication, Step};
use super::session::{identifier, literal};
use super::table::{Column, Key, Layout, Role, Table};

impl Author {
    /// Runs `ALTER TABLE` with this action on the copy of a table.
    fn alter_copy(&mut self, table: &Table, action: &str) {
        let mut relations = table.relations(self.plan.via_root);
        relations.truncate(if table.layout == Layout::Inherited { 1 } else { relations.len() });
        if !self.plan.is_inferred {
            let statement = |name: &str| format!("ALTER TABLE {} {action}", identifier(name));
            self.push(Step::Copy(relations.iter().map(|relation| statement(&relation.name)).collect()));
        }
    }

    /// Replaces a table of the model, and runs the statements that do the same. Sometimes their transaction also
    /// changes rows.
    fn migrate(&mut self, index: usize, changed: Table, mut statements: Vec<String>) {
        let former = std::mem::replace(&mut self.tables[index], changed.clone());
        if self.dice.one_in(3) && self.kind == Kind::Ours {
            statements.insert(0, self.statement(&former));
            statements.push(self.statement(&changed));
        }
        self.push(Step::Original(statements));
    }

    fn alter_table(&mut self, index: usize, changed: Table, action: &str) {
        let statement = format!("ALTER TABLE {} {action}", self.tables[index].quoted());
        self.migrate(index, changed, vec![statement]);
    }

    /// Returns the statement that adds a table to the publication, if the test has to do that.
    fn publish(&self, table: &Table) -> Option<String> {
        let statement = format!("ALTER PUBLICATION {} ADD TABLE {}", self.plan.name, table.publication_entries());
        (self.plan.publication == Publication::Tables).then_some(statement)
    }

    fn add_column(&mut self, index: usize, has_default: bool) {
        // A new column and a new file look like a rewrite with a default. Our source then reads the table again, and
        // Debezium does not.
        self.may_truncate &= self.kind == Kind::Ours;
        // So it does if a column has come and gone unseen, because another new one may have its name.
        self.may_drop_column &= self.kind == Kind::Ours;
        let mut table = self.tables[index].clone();
        let mut column = Column { is_external: false, ..self.draw_column(None, &table.columns) };
        self.alter_copy(&table, &format!("ADD {}", column.definition()));
        column.default = has_default.then(|| self.dice.pick(&column.of.values));
        let action = format!("ADD {}", column.definition());
        table.columns.push(column);
        self.alter_table(index, table, &action);
    }

    /// Draws a change that the connectors must follow without a stop.
    pub fn alter(&mut self) {
        let Some(index) = self.dice.find(&self.tables, |table| !table.has_secret) else { return };
        let (mut table, is_ours) = (self.tables[index].clone(), self.kind == Kind::Ours);
        if !is_ours {
            // Debezium takes the present definition of a table for the changes that it is behind with.
            self.compare();
        }
        let droppable =
            self.dice.find(&table.columns, |column| column.role == Role::Nullable && column.default.is_none());
        match (self.dice.below(10), droppable) {
            (0..=1, Some(place)) if self.may_drop_column => {
                let action = format!("DROP {}", table.columns.remove(place).quoted());
                self.alter_table(index, table, &action);
            }
            (2, _) => self.original(format!("CREATE INDEX ON {} (n)", table.quoted())),
            (3, _)
                if is_ours && table.layout == Layout::Plain && table.key == Key::Primary && !table.has_generated() =>
            {
                table.is_full = !table.is_full;
                let action = if table.is_full { "REPLICA IDENTITY FULL" } else { "REPLICA IDENTITY DEFAULT" };
                self.alter_table(index, table, action);
            }
            (4, _) if is_ours => {
                let statement = format!("ALTER TYPE mood ADD VALUE {}", literal(&self.name("label")));
                self.push(Step::Copy(vec![statement.clone()]));
                self.original(statement);
            }
            (5, _) if is_ours => {
                let table = self.draw_table();
                let mut statements = self.create(&table);
                statements.extend(self.publish(&table));
                self.push(Step::Original(statements));
                self.tables.push(table);
            }
            (6, _) if is_ours && self.tables.len() > 1 => {
                self.tables.remove(index);
                self.original(format!("DROP TABLE {} CASCADE", table.quoted()));
            }
            (7, _) if is_ours && table.layout == Layout::Plain => {
                // The table gets a new file, and keeps its rows.
                let name = identifier(&self.name("cluster"));
                self.original(format!("CREATE INDEX {name} ON {0} (p); CLUSTER {0} USING {name}", table.quoted()));
            }
            _ => self.add_column(index, false),
        }
    }

    /// Draws a change for which the server sends no events, or misleading ones. A task may stop for only a few of them.
    pub fn endanger(&mut self) {
        let Some(index) = self.dice.find(&self.tables, |table| !table.has_secret) else { return };
        // Mostly the connectors have seen the table before.
        if !self.dice.one_in(4) {
            self.compare();
        }
        self.excuse_truncation("");
        match (self.dice.below(8), self.tables[index].layout) {
            (0..=3, Layout::Partitioned) if self.plan.via_root => self.endanger_partitions(index),
            (0..=1, Layout::Plain) => self.endanger_table(index),
            (6, _) => self.endanger_publication(index),
            (7, _) if self.plan.publication == Publication::Tables => self.endanger_publication(index),
            _ => self.endanger_column(index),
        }
    }

    fn endanger_column(&mut self, index: usize) {
        let mut table = self.tables[index].clone();
        let place = self.dice.find(&table.columns, |column| column.role == Role::Nullable && column.default.is_none());
        let Some(place) = place.filter(|_| !self.dice.one_in(5)) else {
            return self.add_column(index, true);
        };
        let (column, name) = (table.columns[place].clone(), table.columns[place].quoted());
        let action = match self.dice.below(5) {
            0 => {
                let value = self.dice.pick(&column.of.values);
                format!("ALTER {name} TYPE {}{} USING {value}", column.of.name, column.of.collation)
            }
            1 => {
                if self.plan.is_inferred {
                    self.excuse("a text for a column of an inferred type", &table.name, &["invalid input syntax"]);
                }
                table.columns[place].of = self.named_type("text");
                let action = format!("ALTER {name} TYPE text USING {name}::text");
                self.alter_copy(&table, &action);
                action
            }
            2 => {
                format!("DROP {name}, ADD {}", column.definition())
            }
            3 => {
                table.columns[place].name = self.name("renamed");
                self.alter_copy(&table, &format!("ADD {}", table.columns[place].definition()));
                format!("RENAME {name} TO {}", table.columns[place].quoted())
            }
            _ => return self.rename_label(),
        };
        self.alter_table(index, table, &action);
    }

    fn rename_label(&mut self) {
        let label = literal(&self.name("label"));
        self.push(Step::Copy(vec![format!("ALTER TYPE mood ADD VALUE {label}")]));
        self.original(format!(
            "DO $$ BEGIN EXECUTE format('ALTER TYPE mood RENAME VALUE %L TO %L', enum_first(NULL::mood), {label}); END $$"
        ));
    }

    fn endanger_table(&mut self, index: usize) {
        let mut table = self.tables[index].clone();
        let (name, text) =
            (table.quoted(), self.dice.find(&table.columns, |it| it.is_payload() && it.of.name == "text"));
        let identity = table.columns.iter().find(|column| column.role == Role::Identity).map(Column::quoted);
        match (self.dice.below(6), text, identity) {
            (0..=3, _, Some(column)) => {
                self.excuse("a new value in an identity column", &table.name, &["identity"]);
                self.original(format!("UPDATE {name} SET {column} = DEFAULT WHERE n < 5"));
            }
            (0..=1, Some(place), _) => {
                let column = table.columns[place].quoted();
                self.original(format!("UPDATE {name} SET {column} = '__debezium_unavailable_value' WHERE n < 5"));
            }
            (2..=3, ..) => {
                table.name = self.name("renamed");
                self.create_copy(&table);
                let action = format!("RENAME TO {}", table.quoted());
                self.alter_table(index, table, &action);
            }
            (4, ..) if table.key == Key::Primary => {
                self.excuse("a dropped key", &table.name, &["the key of"]);
                // The source may never have seen the key, which the copy still has.
                self.excuse("two rows with one former key", &table.name, &["duplicate key"]);
                self.push(Step::AllowRefusals);
                let statement = format!(
                    "DO $$ BEGIN EXECUTE (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I, REPLICA IDENTITY FULL', conrelid::regclass, \
                     conname) FROM pg_constraint WHERE conrelid = {}::regclass AND contype = 'p'); END $$",
                    literal(&name)
                );
                (table.key, table.is_full) = (Key::Absent, true);
                self.migrate(index, table, vec![statement]);
            }
            _ => {
                let mut statements =
                    [vec![format!("DROP TABLE {name}")], table.create_original(), self.fill(&table)].concat();
                statements.extend(self.publish(&table));
                self.migrate(index, table, statements);
            }
        }
    }

    fn endanger_partitions(&mut self, index: usize) {
        let table = self.tables[index].clone();
        let (name, high) = (table.quoted(), table.part("high"));
        let attach = format!("ALTER TABLE {name} ATTACH PARTITION {high} FOR VALUES FROM (3) TO (6)");
        let rows: Vec<_> = (0..3).map(|key| self.row(&table, &high, 100 + key, 3 + key)).collect();
        let (first, second) = match self.dice.below(3) {
            0 => (format!("TRUNCATE {high}"), rows),
            1 => (format!("ALTER TABLE {name} DETACH PARTITION {high}"), [rows, vec![attach]].concat()),
            _ => (format!("DROP TABLE {high}"), [table.create_detached(&high), rows, vec![attach]].concat()),
        };
        self.original(first);
        if self.dice.one_in(2) && self.plan.publication == Publication::Tables {
            self.compare();
        }
        self.push(Step::Original(second));
    }

    fn endanger_publication(&mut self, index: usize) {
        self.compare();
        let (name, mut table) = (self.plan.name.clone(), self.tables[index].clone());
        let subject = format!("publication {name}");
        let is_listed = self.plan.publication == Publication::Tables;
        let (first, second) = match self.dice.below(5) {
            0..=2 if is_listed && table.filter.is_some() => {
                table.filter = Some(self.dice.pick(&FILTERS));
                self.tables[index] = table;
                (format!("ALTER PUBLICATION {name} SET {}", self.publication_entries()), None)
            }
            0..=2 if is_listed => {
                (format!("ALTER PUBLICATION {name} DROP TABLE {}", table.quoted()), self.publish(&table))
            }
            0 | 1 => {
                self.excuse("a publication without all operations", &subject, &["does not publish"]);
                let publish = |operations| format!("ALTER PUBLICATION {name} SET (publish = '{operations}')");
                (publish("insert"), Some(publish("insert, update, delete, truncate")))
            }
            _ => {
                self.excuse("a dropped publication", &subject, &["does not exist", "dropped"]);
                let is_own = self.plan.publication != Publication::Managed;
                (format!("DROP PUBLICATION {name}"), is_own.then(|| self.create_publication()))
            }
        };
        self.original(first);
        self.change();
        self.change();
        second.into_iter().for_each(|statement| self.original(statement));
    }
}
