//! What a seed does, step by step. A plan depends on nothing but its seed and its kind.

use std::fmt;

use serde_json::{Value, json};

use super::session::settings;
use super::table::Relation;
use crate::postgres::server::Version;

/// A connector of a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Source,
    Sink,
}

/// Something for which a task may stop. The message must have the subject and one of the words, in any case.
#[derive(Clone, Debug)]
pub struct Excuse {
    pub cause: &'static str,
    pub subject: String,
    pub words: &'static [&'static str],
}

impl Excuse {
    pub fn is_named_in(&self, message: &str) -> bool {
        let message = message.to_lowercase().replace('"', "");
        message.contains(&self.subject.to_lowercase()) && self.words.iter().any(|word| message.contains(word))
    }
}

#[derive(Clone, Debug)]
pub enum Step {
    /// A transaction of the original. A statement that violates a constraint is undone alone.
    Original(Vec<String>),
    /// The same, with a rollback at its end.
    RolledBack(Vec<String>),
    /// A transaction of the copy. It makes room for values, and never writes any.
    Copy(Vec<String>),
    /// From here on, a task may stop for this cause.
    Excuse(Excuse),
    /// From here on, the server may refuse to change a table because of its replica identity.
    AllowRefusals,
    Deploy(End),
    /// An action of the REST API, such as `stop`.
    Order(End, &'static str),
    /// The server ends the connections of the replication slot.
    Disconnect,
    KillBroker,
    StopBroker,
    Sleep {
        milliseconds: usize,
    },
    /// Waits until the snapshot of this table has begun.
    AwaitSnapshot(String),
    /// Waits until the copy equals the original.
    Compare(Vec<Relation>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Publication {
    /// The source creates and keeps it.
    Managed,
    Tables,
    Schema,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub version: Version,
    /// The name of the schema, the publication, the slot, and the prefix of the topics.
    pub name: String,
    pub publication: Publication,
    pub via_root: bool,
    pub partitions: usize,
    /// Whether the sink creates the tables of the copy, with the types that it infers.
    pub is_inferred: bool,
    /// The role of the connectors.
    pub user: &'static str,
    /// Further settings of the source.
    pub source: Value,
    pub steps: Vec<Step>,
    /// The relations after the last step.
    pub relations: Vec<Relation>,
}

impl Plan {
    /// Returns the settings of a connector that do not depend on the server.
    pub fn settings(&self, end: End) -> Value {
        let name = &self.name;
        if end == End::Sink {
            let is_inferred = self.is_inferred.to_string();
            return json!({
                "connection.user": self.user, "topics.regex": format!("{name}[.].*"), "tasks.max": self.partitions.min(2).to_string(),
                "table.name.format": "${topic.schema}.${topic.table}", "offsets.table": "public.millrace_offsets",
                "auto.create": is_inferred, "auto.evolve": is_inferred,
            });
        }
        let mode = if self.publication == Publication::Managed { "filtered" } else { "disabled" };
        let settings = json!({
            "database.user": self.user, "topic.prefix": name, "slot.name": name, "schema.include.list": name,
            "publication.name": name, "publication.autocreate.mode": mode, "publish.via.partition.root": self.via_root.to_string(),
            "topic.creation.default.partitions": self.partitions.to_string(),
        });
        crate::postgres::with(settings, &self.source)
    }

    pub fn topic(&self, prefix: &str, relation: &Relation) -> String {
        format!("{prefix}.{}.{}", self.name, relation.name)
    }
}

/// A plan as a script for psql, up to a number of steps. The steps that are no SQL are comments.
pub struct Script<'a>(pub &'a Plan, pub usize);

impl fmt::Display for Script<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(plan, length) = self;
        writeln!(f, "-- seed {}, version {:?}\n\\set ON_ERROR_ROLLBACK on", plan.seed, plan.version)?;
        let mut connected = "";
        for step in plan.steps.iter().take(*length) {
            let (database, statements, end) = match step {
                Step::Original(statements) => ("a", statements, "COMMIT"),
                Step::RolledBack(statements) => ("a", statements, "ROLLBACK"),
                Step::Copy(statements) => ("b", statements, "COMMIT"),
                other => {
                    match other {
                        Step::Deploy(end) => writeln!(f, "-- Deploy({end:?}): {}", plan.settings(*end))?,
                        Step::Compare(_) => writeln!(f, "-- Compare")?,
                        _ => writeln!(f, "-- {other:?}")?,
                    }
                    continue;
                }
            };
            if std::mem::replace(&mut connected, database) != database {
                writeln!(f, "\\connect {database}\n{};", settings(&plan.name))?;
            }
            writeln!(f, "BEGIN;\n{};\n{end};", statements.join(";\n"))?;
        }
        Ok(())
    }
}
